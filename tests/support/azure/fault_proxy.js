// A reverse proxy with the faults and the transcript of http_simulator.js, for servers that are not ours, such as Azurite.
'use strict';
const { serve } = require('./http_simulator');

// upstream: 'http(s)://127.0.0.1:PORT'. The Host header passes unchanged.
exports.start = ({ upstream, tls = true }) => {
    const client = require(upstream.startsWith('https') ? 'https' : 'http');
    const { hostname, port } = new URL(upstream);

    return serve(({ method, url, headers, body }) => new Promise((resolve, reject) => {
        const onAnswer = answer => {
            const chunks = [];

            delete answer.headers.connection;
            delete answer.headers['keep-alive'];
            answer.on('data', chunk => chunks.push(chunk)).on('error', reject);
            answer.on('end', () => resolve({ status: answer.statusCode, headers: answer.headers, body: Buffer.concat(chunks) }));
        };

        client.request({ hostname, port, method, path: url, headers, servername: 'localhost', agent: false }, onAnswer)
            .on('error', reject).end(body);
    }), { tls });
};
