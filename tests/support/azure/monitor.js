// Azure Monitor's Logs Ingestion API. A stream exists if its name begins with Custom-.
'use strict';
const zlib = require('zlib');
const { serve } = require('./http_simulator');
const tokens = require('./tokens');

const failure = (status, code, message) => ({ status, body: { error: { code, message } } });

exports.start = async ({ limit = 1048576 }) => {
    const uploads = [];
    const denied = new Set();

    function handle({ method, path, query, headers, body }) {
        const [, rule, stream] = path.match(/^\/dataCollectionRules\/([\w-]+)\/streams\/([\w-]+)$/) ?? [];
        const { clientId, problem } = tokens.check(headers.authorization, 'https://monitor.azure.com');

        if (method !== 'POST' || !rule?.startsWith('dcr-') || query['api-version'] !== '2023-01-01')
            return failure(404, 'NotFound', 'No such data collection rule.');
        if (problem)
            return failure(401, 'InvalidToken', problem);
        if (denied.has(clientId))
            return failure(403, 'OperationFailed', 'The token does not have access to ingest data for the data collection rule.');
        if (!stream.startsWith('Custom-'))
            return failure(400, 'InvalidStream', `The stream ${stream} was not configured in the data collection rule.`);
        const text = (headers['content-encoding'] === 'gzip' ? zlib.gunzipSync(body) : body).toString();

        if (Buffer.byteLength(text) > limit)
            return failure(413, 'ContentLengthLimitExceeded', 'Maximum allowed content length exceeded.');
        if (!headers['content-type'].startsWith('application/json') || !JSON.parse(text).every(row => Date.parse(row.TimeGenerated)))
            return failure(400, 'InvalidTransformOutput', 'TimeGenerated is missing or is not a datetime.');
        uploads.push({ stream, text });
        return { status: 204 };
    }

    return {
        ...await serve(handle),
        setAccess: (clientId, isAllowed) => void (isAllowed ? denied.delete(clientId) : denied.add(clientId)),
        // As text: JavaScript would round long integers.
        uploads: stream => uploads.filter(upload => upload.stream === stream).map(upload => upload.text),
    };
};
