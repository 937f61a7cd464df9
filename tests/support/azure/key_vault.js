// Key Vault's secrets: versions, the authentication challenge, and access by client. The vault's name may prefix the path.
'use strict';
const { serve } = require('./http_simulator');
const tokens = require('./tokens');

const AUDIENCE = 'https://vault.azure.net';
const failure = (status, code, message, headers) => ({ status, headers, body: { error: { code, message } } });

exports.start = async ({ authority, tenant }) => {
    const secrets = new Map();
    const denied = new Set();

    function handle({ method, path, query, headers }) {
        const [, name, version] = path.match(/^(?:\/[\w-]+)?\/secrets\/([\w-]+)\/?(\w*)$/) ?? [];
        const { clientId, problem } = tokens.check(headers.authorization, AUDIENCE);
        const versions = secrets.get(name) ?? [];
        const found = version ? versions.find(one => one.version === version) : versions.at(-1);

        if (problem)
            return failure(401, 'Unauthorized', problem, { 'www-authenticate': `Bearer authorization="${authority}/${tenant}", resource="${AUDIENCE}"` });
        if (method !== 'GET' || !name || !query['api-version'])
            return failure(400, 'BadParameter', 'The method, path or api-version is wrong.');
        if (denied.has(clientId))
            return failure(403, 'Forbidden', 'Caller is not authorized to perform action on resource.\r\nCaller: appid=...');
        if (!found)
            return failure(404, 'SecretNotFound', `A secret with (name/id) ${name} was not found in this key vault.`);
        return { status: 200, body: { value: found.value, contentType: found.contentType, attributes: { enabled: true },
                                      id: `https://${headers.host}/secrets/${name}/${found.version}` } };
    }

    // Adds a version, and returns its name.
    function setSecret(name, value, contentType) {
        const versions = secrets.get(name) ?? [];
        const version = String(versions.length + 1).padStart(32, '0');

        secrets.set(name, [...versions, { version, value, contentType }]);
        return version;
    }

    return { ...await serve(handle), setSecret, deny: clientId => void denied.add(clientId) };
};
