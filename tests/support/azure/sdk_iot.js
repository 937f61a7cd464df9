// Passes Microsoft's device and provisioning SDKs through the simulators of IoT Hub and DPS. Throws where they disagree.
'use strict';
const assert = require('assert');
const { once } = require('events');
const fs = require('fs');
const { promisify } = require('util');
const { NoRetry } = require('azure-iot-common');
const { Client, Message, ModuleClient, X509AuthenticationProvider } = require('azure-iot-device');
const { Mqtt } = require('azure-iot-device-mqtt');
const { ProvisioningDeviceClient } = require('azure-iot-provisioning-device');
const { Mqtt: DpsMqtt } = require('azure-iot-provisioning-device-mqtt');
const { SymmetricKeySecurityClient } = require('azure-iot-security-symmetric-key');
const { X509Security } = require('azure-iot-security-x509');
const sas = require('./iot_sas');

const KEY = Buffer.from('the key of the SDK').toString('base64');

async function until(condition) {
    while (!condition())
        await new Promise(resolve => setTimeout(resolve, 5));
}

const byKey = (hub, credential, type = Client) =>
    type.fromConnectionString(`HostName=${hub.hostname};${credential};GatewayHostName=localhost:${hub.port}`, Mqtt);

// With x509=true in a connection string, the SDK ignores GatewayHostName and dials the hub's name.
const byCertificate = (hub, deviceId, x509) => Client.fromAuthenticationProvider(
    new X509AuthenticationProvider({ host: hub.hostname, gatewayHostName: `localhost:${hub.port}`, deviceId, x509 }), Mqtt);

async function withClient(client, use) {
    client.setRetryPolicy(new NoRetry());
    try {
        await client.open();
        await use(client);
    } finally {
        await client.close();
    }
}

async function sendsTelemetry(hub, name, client) {
    const message = Object.assign(new Message('21.5'), { messageId: 'm1', contentType: 'application/json', contentEncoding: 'utf-8' });

    message.properties.add('a&b', 'c=d/é');
    await client.sendEvent(message);
    const { payload, properties } = hub.messages(name).at(-1);

    assert.deepStrictEqual({ payload: atob(payload), properties },
                           { payload: '21.5', properties: { '$.mid': 'm1', '$.ct': 'application/json', '$.ce': 'utf-8', 'a&b': 'c=d/é' } });
}

async function receivesMessages(hub, name, client) {
    const received = once(client, 'message');

    hub.sendToDevice(name, 'open', { '$.mid': 'c1', 'a&b': 'c d' });
    const [message] = await received;

    assert.deepStrictEqual([String(message.data), message.messageId, message.properties.getValue('a&b')], ['open', 'c1', 'c d']);
    await until(() => hub.unacknowledged(name) === 0);
}

async function usesTwin(hub, name, client) {
    hub.patchDesired(name, { speed: 1 });
    const twin = await client.getTwin();

    assert.strictEqual(twin.properties.desired.speed, 1);
    twin.on('properties.desired', () => {});
    await until(() => hub.subscriptions(name).includes('$iothub/twin/PATCH/properties/desired/#'));
    hub.patchDesired(name, { speed: 2 });
    await until(() => twin.properties.desired.speed === 2);
    await promisify(twin.properties.reported.update)({ firmware: '1.2' });
    assert.strictEqual(hub.twin(name).reported.firmware, '1.2');
}

async function answersMethods(hub, name, client) {
    client.onDeviceMethod('double', (request, response) => response.send(201, request.payload * 2));
    await until(() => hub.subscriptions(name).includes('$iothub/methods/POST/#'));
    const rid = hub.callMethod(name, 'double', 21);

    await until(() => hub.responses(name).length > 0);
    assert.deepStrictEqual(hub.responses(name), [{ rid, status: 201, payload: '42' }]);
}

async function isProvisioned(hub, id, security) {
    const transport = new DpsMqtt();

    transport.setTransportOptions({ pollingInterval: 1 });
    const client = ProvisioningDeviceClient.create(`localhost:${hub.dpsPort}`, hub.idScope, transport, security);
    const { assignedHub, deviceId } = await client.register();

    assert.deepStrictEqual([assignedHub, deviceId], [hub.hostname, id]);
}

// The certificate's CN is `x509Name`.
exports.pass = async (hub, { certfile, keyfile, x509Name, policy, policyKey }) => {
    const x509 = { cert: fs.readFileSync(certfile, 'utf8'), key: fs.readFileSync(keyfile, 'utf8') };
    const derived = sas.sign(KEY, 'sdk-member');

    hub.setIdentities(['sdk-device', 'sdk-device/filter'], { key: KEY });
    await withClient(byKey(hub, `DeviceId=sdk-device;SharedAccessKey=${KEY}`), async client => {
        for (const step of [sendsTelemetry, receivesMessages, usesTwin, answersMethods])
            await step(hub, 'sdk-device', client);
    });
    await withClient(byKey(hub, `DeviceId=sdk-device;ModuleId=filter;SharedAccessKey=${KEY}`, ModuleClient),
                     client => sendsTelemetry(hub, 'sdk-device/filter', client));
    await withClient(byKey(hub, `DeviceId=sdk-device;SharedAccessKeyName=${policy};SharedAccessKey=${policyKey}`),
                     client => sendsTelemetry(hub, 'sdk-device', client));
    await assert.rejects(withClient(byKey(hub, `DeviceId=sdk-device;SharedAccessKey=${derived}`), () => {}), { name: 'UnauthorizedError' });
    assert.strictEqual(hub.logins('sdk-device').at(-1).code, 5);

    hub.enrollGroup('sdk-member', KEY);
    await isProvisioned(hub, 'sdk-member', new SymmetricKeySecurityClient('sdk-member', derived));
    await withClient(byKey(hub, `DeviceId=sdk-member;SharedAccessKey=${derived}`), client => sendsTelemetry(hub, 'sdk-member', client));
    hub.enroll(x509Name, { x509: true });
    await isProvisioned(hub, x509Name, new X509Security(x509Name, x509));
    await withClient(byCertificate(hub, x509Name, x509), client => sendsTelemetry(hub, x509Name, client));
    return true;
};
