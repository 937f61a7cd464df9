// Passes MQTT.js through the Event Grid simulator, with tokens from @azure/identity. Microsoft has no MQTT SDK for this service.
'use strict';
const assert = require('assert');
const { once } = require('events');
const fs = require('fs');
const { ClientSecretCredential } = require('@azure/identity');
const mqtt = require('mqtt');

const connect = (grid, options) =>
    mqtt.connectAsync(`mqtts://localhost:${grid.port}`, { protocolVersion: 5, reconnectPeriod: 0, ...options }, false);

async function echoes(client, topic) {
    await client.subscribeAsync(`${topic}/#`, { qos: 1 });
    const received = once(client, 'message');

    await client.publishAsync(`${topic}/1`, '21.5', { qos: 1, properties: { userProperties: { unit: 'C' } } });
    const [, payload, { properties }] = await received;

    assert.deepStrictEqual([String(payload), properties.userProperties.unit], ['21.5', 'C']);
}

async function withCertificate(grid, { certfile, keyfile, x509Name }) {
    const x509 = { cert: fs.readFileSync(certfile), key: fs.readFileSync(keyfile) };
    const client = await connect(grid, { ...x509, username: x509Name });

    await echoes(client, 'sdk/x509');
    const ended = once(client, 'disconnect');

    // MQTT.js obeys Retain Available, so the packet has to go past its check.
    await assert.rejects(client.publishAsync('sdk/retained', '', { retain: true }), /Retain Available is 0/);
    client._writePacket({ cmd: 'publish', topic: 'sdk/retained', payload: '', qos: 0, retain: true });
    assert.strictEqual((await ended)[0].reasonCode, 0x9a);
    await client.endAsync(true);
    await assert.rejects(connect(grid, { ...x509, username: 'another' }), { code: 0x87 });
}

async function withToken(grid, { tenant, clientId, secret, authorityHost }) {
    const credential = new ClientSecretCredential(tenant, clientId, secret, { authorityHost, disableInstanceDiscovery: true });
    const login = async audience =>
        ({ authenticationMethod: 'OAUTH2-JWT', authenticationData: Buffer.from((await credential.getToken(`${audience}/.default`)).token) });
    const properties = await login('https://eventgrid.azure.net');
    const client = await connect(grid, { properties });

    // MQTT.js has no public call for re-authentication.
    client._sendPacket({ cmd: 'auth', reasonCode: 0x19, properties });
    await echoes(client, 'sdk/entra');
    assert.strictEqual(grid.logins(clientId)[0].reauthentications, 1);
    await client.endAsync();
    await assert.rejects(connect(grid, { properties: await login('https://storage.azure.com') }), { code: 0x87 });
}

exports.pass = async (grid, options) => {
    await withCertificate(grid, options);
    await withToken(grid, options);
    return true;
};
