// The Device Provisioning Service's MQTT endpoint. It creates the identities that it assigns in iot_hub.js.
//
// Fault, under the registration ID: dps {status, retryAfter}, or dps {cut: 'before' | 'after'} the device is created.
'use strict';
const sas = require('./iot_sas');
const { listen, record } = require('./mqtt_endpoint');

const ID_SCOPE = '0ne0SIMULATED';
const POLLS = 2;    // until a registration is assigned

exports.startDps = async ({ hostname, setIdentity, faults, cas }) => {
    const enrollments = new Map(), groups = new Map(), registrations = new Map();

    function enrollmentOf(id) {
        const [, groupKey] = [...groups].find(([prefix]) => id.startsWith(prefix)) ?? [];

        return enrollments.get(id) ?? (groupKey && { key: sas.sign(groupKey, id) });
    }

    function onConnect(connection, { clientId, username = '', password }) {
        const resource = `${ID_SCOPE}/registrations/${clientId}`;
        const enrollment = enrollmentOf(clientId);
        const proven = enrollment?.x509 ? !password?.length && connection.certificateName === clientId
            : sas.verify(password, resource, skn => skn === 'registration' && enrollment?.key) > Date.now() / 1000;
        const ok = proven && username.startsWith(`${resource}/api-version=2019-03-31`);

        connection.send({ cmd: 'connack', returnCode: ok ? 0 : 5 });
        if (ok)
            Object.assign(connection, { id: clientId, enrollment, polls: 0 });
        else
            connection.end('refused');
    }

    function result({ id, enrollment: { key, x509, disabled, hub = hostname, deviceId = id } }) {
        if (disabled)
            return { status: 'disabled', registrationState: { registrationId: id, status: 'disabled' } };
        setIdentity(deviceId, { key, x509, hub });
        return { status: 'assigned', registrationState: { registrationId: id, assignedHub: hub, deviceId, status: 'assigned' } };
    }

    function onRequest(connection, { topic, payload }) {
        const [path, query] = topic.split('/?');
        const { $rid, operationId } = Object.fromEntries(new URLSearchParams(query));
        const operation = `5.${connection.id}`;
        const answer = (status, body, retryAfter) => connection.subscribed && connection.send({
            cmd: 'publish', payload: JSON.stringify(body),
            topic: `$dps/registrations/res/${status}/?$rid=${$rid}${retryAfter === undefined ? '' : `&retry-after=${retryAfter}`}` });

        if (path === '$dps/registrations/PUT/iotdps-register' && JSON.parse(payload).registrationId === connection.id) {
            const fault = faults.take(connection.id, 'dps');

            record(registrations, connection.id, { at: Date.now(), body: JSON.parse(payload), status: fault?.status ?? 202 });
            if (fault?.cut === 'after')
                result(connection);
            if (fault?.cut)
                return connection.end('cut');
            if (fault)
                return answer(fault.status, { errorCode: fault.status * 1000 + 1, message: 'Operations are being throttled' }, fault.retryAfter);
        } else if (path !== '$dps/registrations/GET/iotdps-get-operationstatus' || operationId !== operation) {
            return connection.end('invalid request');
        }
        if (connection.polls++ < POLLS)
            answer(202, { operationId: operation, status: 'assigning' }, 0);
        else
            answer(200, { operationId: operation, ...result(connection) });
    }

    function handle(connection, packet) {
        if (!connection.id)
            return packet.cmd === 'connect' ? onConnect(connection, packet) : connection.end('no CONNECT');
        if (packet.cmd === 'subscribe') {
            connection.subscribed = packet.subscriptions[0].topic === '$dps/registrations/res/#';
            connection.send({ cmd: 'suback', messageId: packet.messageId, granted: [connection.subscribed ? 1 : 128] });
        } else if (packet.cmd === 'unsubscribe') {
            connection.send({ cmd: 'unsuback', messageId: packet.messageId });
        } else if (packet.cmd === 'publish') {
            if (packet.qos === 1)
                connection.send({ cmd: 'puback', messageId: packet.messageId });
            onRequest(connection, packet);
        }
    }

    return {
        idScope: ID_SCOPE,
        dpsPort: await listen({ handle, cas }),
        // how: {key} or {x509: true}, and optionally {hub, deviceId, disabled}.
        enroll: (id, how) => void enrollments.set(id, how),
        // The real service finds the group by trying each key; here it is found by the start of the ID.
        enrollGroup: (prefix, key) => void groups.set(prefix, key),
        // [{at, body, status}]
        registrations: id => registrations.get(id) ?? [],
    };
};
