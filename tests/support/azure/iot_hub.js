// IoT Hub's MQTT endpoint for devices, and the service side as methods. One port serves any number of hubs.
//
// An identity is "DEVICE" or "DEVICE/MODULE". Like the real hub, this one closes the connection at any violation.
// Faults: unavailable (CONNACK 3); cut_before, cut_after (storing a message) and no_ack; twin {status, retryAfter}.
'use strict';
const { startDps } = require('./iot_dps');
const sas = require('./iot_sas');
const { faultScript, listen, record } = require('./mqtt_endpoint');

const MESSAGE_MAX = 256 * 1024;
const FILTERS = ['$iothub/methods/POST/#', '$iothub/twin/res/#', '$iothub/twin/PATCH/properties/desired/#'];

const pathOf = name => `devices/${name.replace('/', '/modules/')}`;
const readBag = bag => Object.fromEntries(bag.split('&').filter(Boolean).map(pair => pair.split('=').map(decodeURIComponent)));
const writeBag = properties => Object.entries(properties).map(pair => pair.map(encodeURIComponent).join('=')).join('&');
const isObject = value => value !== null && typeof value === 'object' && !Array.isArray(value);

function merge(target, patch) {
    for (const [key, value] of Object.entries(patch)) {
        if (value === null)
            delete target[key];
        else
            target[key] = isObject(value) ? merge(isObject(target[key]) ? target[key] : {}, value) : value;
    }
    return target;
}

function parseObject(payload) {
    try {
        const value = JSON.parse(payload);

        return isObject(value) ? value : undefined;
    } catch {
        return undefined;
    }
}

exports.start = async ({ hostname, policy, policyKey, cas }) => {
    const identities = new Map();
    const messages = new Map(), logins = new Map(), responses = new Map();
    const faults = faultScript();
    let lastId = 0;

    // how: {key} or {x509: true}, and optionally {hub, disabled}. Setting it again keeps the twin and the session.
    function setIdentity(name, how) {
        const identity = identities.get(name) ??
            { name, filters: new Set(), queue: [], clockOffset: 0, twin: { desired: { $version: 1 }, reported: { $version: 1 } } };

        identities.set(name, Object.assign(identity, { hub: hostname, key: undefined, x509: false, disabled: false }, how));
    }

    const hasExpired = (identity, expiry) => expiry <= Date.now() / 1000 + identity.clockOffset;
    const send = (identity, topic, payload, filter) =>
        identity.filters.has(filter) && identity.connection?.send({ cmd: 'publish', topic, payload });

    function deliverQueue(identity) {
        const { connection, name } = identity;

        if (!connection || !identity.filters.has(`${pathOf(name)}/messages/devicebound/#`))
            return;
        for (const message of identity.queue.filter(one => one.connection !== connection)) {
            Object.assign(message, { connection, messageId: ++lastId % 65535 + 1 });
            connection.send({ cmd: 'publish', qos: 1, messageId: message.messageId, payload: message.payload,
                              topic: `${pathOf(name)}/messages/devicebound/${message.bag}` });
        }
    }

    // Returns the token's expiry, Infinity for X.509, or undefined.
    function authenticate(connection, { clientId, username = '', password }, identity) {
        if (!identity || identity.disabled || !username.startsWith(`${identity.hub}/${clientId}/?api-version=`))
            return undefined;
        if (!password?.length)
            return identity.x509 && connection.certificateName === clientId ? Infinity : undefined;
        const expiry = sas.verify(password, `${identity.hub}/${pathOf(clientId)}`,
                                  skn => (skn ? skn === policy && policyKey : identity.key));

        return expiry && !hasExpired(identity, expiry) ? expiry : undefined;
    }

    function onConnect(connection, packet) {
        const identity = identities.get(packet.clientId);
        const expiry = authenticate(connection, packet, identity);
        const code = packet.protocolVersion !== 4 || packet.bridgeMode ? 1 : faults.take(packet.clientId, 'unavailable') ? 3 : expiry ? 0 : 5;

        connection.login = { code, expiry, at: Date.now(), hub: packet.username?.split('/')[0], clean: packet.clean,
                             keepalive: packet.keepalive, pings: 0 };
        record(logins, packet.clientId, connection.login);
        connection.send({ cmd: 'connack', returnCode: code, sessionPresent: code === 0 && !packet.clean && identity.filters.size > 0 });
        if (code !== 0)
            return connection.end('refused');
        identity.connection?.end('taken over');
        Object.assign(connection, { identity, expiry, lastRid: 0 });
        identity.connection = connection;
        if (packet.clean)
            Object.assign(identity, { filters: new Set(), queue: [] });
        deliverQueue(identity);
    }

    function onSubscribe(connection, { messageId, subscriptions }) {
        const { identity } = connection;
        const allowed = identity.name.includes('/') ? FILTERS : [...FILTERS, `${pathOf(identity.name)}/messages/devicebound/#`];

        if (subscriptions.some(({ topic }) => !allowed.includes(topic)))
            return connection.end('invalid filter');
        subscriptions.forEach(({ topic }) => identity.filters.add(topic));
        connection.send({ cmd: 'suback', messageId, granted: subscriptions.map(({ qos }) => Math.min(qos, 1)) });
        deliverQueue(identity);
    }

    // Returns whether the message is acknowledged.
    function onTelemetry(connection, bag, { payload, qos, retain }) {
        const { name, hub } = connection.identity;

        if (payload.length + bag.length > MESSAGE_MAX)
            return connection.end('too large');
        if (faults.take(name, 'cut_before'))
            return connection.end('cut');
        record(messages, name, { payload: payload.toString('base64'), properties: readBag(bag), qos, retain, hub, at: Date.now() });
        return faults.take(name, 'cut_after') ? connection.end('cut') : !faults.take(name, 'no_ack');
    }

    function onTwinRequest({ identity }, isPatch, rid, payload) {
        const answer = (status, body, more = '') => send(identity, `$iothub/twin/res/${status}/?$rid=${rid}${more}`, body, FILTERS[1]);
        const fault = faults.take(identity.name, 'twin');
        const patch = isPatch && parseObject(payload);

        if (fault)
            answer(fault.status, '{"Message":"Throttled"}', fault.retryAfter ? `&retry-after=${fault.retryAfter}` : '');
        else if (!isPatch)
            answer(200, JSON.stringify(identity.twin));
        else if (!patch || Object.keys(patch).some(key => /[.$ ]/.test(key)))
            answer(400, '{"Message":"ErrorCode:ArgumentInvalid"}');
        else
            answer(204, '', `&$version=${++merge(identity.twin.reported, patch).$version}`);
    }

    function onPublish(connection, packet) {
        const events = `${pathOf(connection.identity.name)}/messages/events/`;
        const twin = /^\$iothub\/twin\/(GET|PATCH\/properties\/reported)\/\?\$rid=([^&]+)$/.exec(packet.topic);
        const response = /^\$iothub\/methods\/res\/(\d+)\/\?\$rid=(.+)$/.exec(packet.topic);

        if (packet.qos === 2)
            return connection.end('QoS 2');
        if (twin)
            onTwinRequest(connection, twin[1] !== 'GET', twin[2], packet.payload);
        else if (response)
            record(responses, connection.identity.name, { rid: response[2], status: Number(response[1]), payload: String(packet.payload) });
        else if (!packet.topic.startsWith(events))
            return connection.end('invalid topic');
        else if (!onTelemetry(connection, packet.topic.slice(events.length), packet))
            return;
        if (packet.qos === 1)
            connection.send({ cmd: 'puback', messageId: packet.messageId });
    }

    function handle(connection, packet) {
        const { identity } = connection;

        if (!identity)
            return packet.cmd === 'connect' ? onConnect(connection, packet) : connection.end('no CONNECT');
        if (hasExpired(identity, connection.expiry))
            connection.end('expired');
        else if (packet.cmd === 'publish')
            onPublish(connection, packet);
        else if (packet.cmd === 'subscribe')
            onSubscribe(connection, packet);
        else if (packet.cmd === 'puback')
            identity.queue = identity.queue.filter(one => one.connection !== connection || one.messageId !== packet.messageId);
        else if (packet.cmd === 'unsubscribe')
            connection.send({ cmd: 'unsuback', messageId: packet.messageId });
        else
            connection.end(`unexpected ${packet.cmd}`);
    }

    function closed(connection) {
        if (connection.login)
            connection.login.ending = connection.ending;
        if (connection.identity?.connection === connection)
            connection.identity.connection = undefined;
    }

    const ofPrefix = (map, prefix) => Object.fromEntries([...map].filter(([name]) => name.startsWith(prefix)));

    const hub = {
        hostname,
        port: await listen({ handle, closed, cas }),
        ...await startDps({ hostname, setIdentity, faults, cas }),
        setIdentity,
        setIdentities: (names, how) => names.forEach(name => setIdentity(name, how)),
        now: Date.now,
        inject: faults.inject,
        heal: faults.heal,
        // [{payload (Base64), properties, qos, retain, hub, at}]
        messages: name => messages.get(name) ?? [],
        messageCount: prefix => Object.values(ofPrefix(messages, prefix)).reduce((sum, list) => sum + list.length, 0),
        allMessages: prefix => ofPrefix(messages, prefix),
        // [{code, expiry, at, hub, clean, keepalive, pings, ending}]
        logins: name => logins.get(name) ?? [],
        allLogins: prefix => ofPrefix(logins, prefix),
        connected: prefix => Object.values(ofPrefix(identities, prefix)).filter(one => one.connection).map(one => one.name),
        cut: name => identities.get(name).connection?.end('cut'),
        // Moves the hub's clock for one identity. Its token is checked again at its next packet.
        advanceClock: (name, seconds) => void (identities.get(name).clockOffset += seconds),
        sendToDevice(name, payload, properties = {}) {
            const identity = identities.get(name);
            const bag = writeBag({ '$.to': `/${pathOf(name)}/messages/devicebound`, ...properties });

            identity.queue.push({ payload: Buffer.from(payload), bag });
            deliverQueue(identity);
        },
        subscriptions: name => [...identities.get(name).filters],
        unacknowledged: name => identities.get(name).queue.length,
        // Request IDs start at 1 on each connection, as the hub's do. A device that is not connected gets no call.
        callMethod(name, method, payload) {
            const identity = identities.get(name);
            const rid = identity.connection && (++identity.connection.lastRid).toString(16);

            send(identity, `$iothub/methods/POST/${method}/?$rid=${rid}`, JSON.stringify(payload), FILTERS[0]);
            return rid;
        },
        // [{rid, status, payload}]
        responses: name => responses.get(name) ?? [],
        patchDesired(name, patch) {
            const identity = identities.get(name);
            const $version = ++merge(identity.twin.desired, patch).$version;

            send(identity, `$iothub/twin/PATCH/properties/desired/?$version=${$version}`, JSON.stringify({ ...patch, $version }), FILTERS[2]);
        },
        twin: name => identities.get(name).twin,
        passSdk: options => require('./sdk_iot').pass(hub, options),
    };

    return hub;
};
