// The MQTT broker of an Event Grid namespace: X.509 or Entra logins, re-authentication, and the service's limits.
//
// A persistent session keeps its messages, counts against its client's limit, and lasts until expireSessions().
// A client is named by its certificate's CN or its Entra client ID. Topics with a level that contains ":" are outside its
// topic spaces. Faults, by client: busy (CONNACK), quota and unspecified (PUBACK), cut_before and cut_after (storing a message).
'use strict';
const { faultScript, listen, record, upgradesAt } = require('./mqtt_endpoint');
const tokens = require('./tokens');

const AUDIENCE = 'https://eventgrid.azure.net/';
const METHOD = 'OAUTH2-JWT';
const PACKET_MAX = 512 * 1024, TOPIC_MAX = 256, LEVELS_MAX = 8, SESSION_RATE = 1000;
const CODE = { protocolError: 0x82, notAuthorized: 0x87, busy: 0x89, takenOver: 0x8e, invalidTopic: 0x90, tooLarge: 0x95,
               quota: 0x97, unspecified: 0x80, noRetain: 0x9a, noQos: 0x9b, reauthenticate: 0x19 };

const matches = (filter, topic) => new RegExp(`^${filter.replace(/\+/g, '[^/]*').replace(/#$/, '.*')}$`).test(topic);

exports.start = async ({ cas }) => {
    const sessions = new Map(), sessionLimits = new Map(), rates = new Map();
    const messages = new Map(), logins = new Map();
    const faults = faultScript();
    let lastId = 0;

    function disconnect(connection, reason) {
        if (connection.version === 5)
            connection.send({ cmd: 'disconnect', reasonCode: CODE[reason] });
        connection.end(reason);
    }

    const clientOfToken = ({ authenticationMethod, authenticationData } = {}) =>
        authenticationMethod === METHOD && tokens.check(authenticationData, AUDIENCE).clientId;

    function refusalOf(client, { clientId, keepalive, properties }) {
        const others = [...sessions].filter(([id, one]) => id !== clientId && one.client === client);

        if (!client)
            return 'notAuthorized';
        if (properties?.userProperties || keepalive > 1160)
            return 'protocolError';
        return faults.take(client, 'busy') ? 'busy' : others.length >= sessionLimits.get(client) ? 'quota' : undefined;
    }

    function onConnect(connection, packet) {
        const byToken = packet.properties?.authenticationMethod !== undefined;
        const client = byToken ? clientOfToken(packet.properties) : packet.username === connection.certificateName && packet.username;
        const refusal = refusalOf(client, packet), before = sessions.get(packet.clientId);
        const resumed = !refusal && !packet.clean && before?.isPersistent ? before : undefined;
        const properties = { maximumQoS: 1, retainAvailable: false, maximumPacketSize: PACKET_MAX, topicAliasMaximum: 10,
                             subscriptionIdentifiersAvailable: false, ...byToken && { authenticationMethod: METHOD } };

        connection.login = { refusal, version: connection.version, reauthentications: 0 };
        record(logins, client || packet.username, connection.login);
        connection.send({ cmd: 'connack', reasonCode: CODE[refusal] ?? 0, returnCode: refusal ? 5 : 0, properties,
                          sessionPresent: resumed !== undefined });
        if (refusal)
            return connection.end('refused');
        if (before && !before.ending)
            disconnect(before, 'takenOver');
        sessions.set(packet.clientId, Object.assign(connection, {
            client, id: packet.clientId, filters: resumed?.filters ?? [], unacknowledged: resumed?.unacknowledged ?? new Map(),
            isPersistent: connection.version === 5 ? packet.properties?.sessionExpiryInterval > 0 : !packet.clean,
            token: packet.properties?.authenticationData }));
        connection.unacknowledged.forEach(message => connection.send(message));
    }

    function onAuth(connection, { reasonCode, properties }) {
        if (reasonCode !== CODE.reauthenticate || clientOfToken(properties) !== connection.client)
            return disconnect(connection, 'notAuthorized');
        connection.token = properties.authenticationData;
        connection.login.reauthentications++;
        connection.send({ cmd: 'auth', reasonCode: 0, properties: { authenticationMethod: METHOD } });
    }

    function route(topic, payload, properties) {
        for (const session of sessions.values()) {
            if (!session.filters.some(filter => matches(filter, topic)))
                continue;
            const message = { cmd: 'publish', topic, payload, properties, qos: 1, messageId: ++lastId % 65535 + 1 };

            session.unacknowledged.set(message.messageId, message);
            session.send(message);
        }
    }

    // Counts the messages of a session in each second.
    function exceedsRate(connection) {
        if (!(Date.now() < connection.secondEnds))
            Object.assign(connection, { secondEnds: Date.now() + 1000, published: 0 });
        return ++connection.published > (rates.get(connection.client) ?? SESSION_RATE);
    }

    function onPublish(connection, { topic, payload, qos, retain, messageId, properties, length }) {
        const acknowledge = reason => qos === 1 && connection.send({ cmd: 'puback', messageId, reasonCode: CODE[reason] ?? 0 });
        const violation = qos === 2 ? 'noQos' : retain ? 'noRetain' : length > PACKET_MAX ? 'tooLarge'
            : Buffer.byteLength(topic) > TOPIC_MAX || topic.split('/').length > LEVELS_MAX ? 'invalidTopic' : undefined;

        if (violation)
            return disconnect(connection, violation);
        if (topic.includes(':'))
            return connection.version === 5 ? acknowledge('notAuthorized') : disconnect(connection, 'notAuthorized');
        if (faults.take(connection.client, 'quota'))
            return acknowledge('quota');
        if (faults.take(connection.client, 'unspecified'))
            return acknowledge('unspecified');
        if (exceedsRate(connection))
            return connection.version === 5 ? acknowledge('quota') : disconnect(connection, 'quota');
        if (faults.take(connection.client, 'cut_before'))
            return connection.end('cut');
        record(messages, topic, { payload: payload.toString('base64'), qos, userProperties: properties?.userProperties });
        route(topic, payload, properties);
        return faults.take(connection.client, 'cut_after') ? connection.end('cut') : acknowledge();
    }

    function onSubscribe(connection, { messageId, subscriptions, properties }) {
        if (properties?.userProperties || properties?.subscriptionIdentifier || subscriptions.some(({ qos }) => qos === 2))
            return disconnect(connection, 'protocolError');
        connection.filters = [...new Set([...connection.filters, ...subscriptions.map(({ topic }) => topic)])];
        connection.send({ cmd: 'suback', messageId, granted: subscriptions.map(({ qos }) => qos) });
    }

    function handle(connection, packet) {
        if (!connection.client)
            return packet.cmd === 'connect' ? onConnect(connection, packet) : connection.end('no CONNECT');
        if (packet.cmd === 'auth')
            onAuth(connection, packet);
        else if (connection.token && tokens.check(connection.token, AUDIENCE).problem)
            disconnect(connection, 'notAuthorized');
        else if (packet.cmd === 'publish')
            onPublish(connection, packet);
        else if (packet.cmd === 'subscribe')
            onSubscribe(connection, packet);
        else if (packet.cmd !== 'puback' || packet.reasonCode)
            disconnect(connection, 'protocolError');
        else
            connection.unacknowledged.delete(packet.messageId);
    }

    function closed(connection) {
        if (connection.login)
            connection.login.ending = connection.ending;
        const isKept = connection.isPersistent && connection.farewell?.properties?.sessionExpiryInterval !== 0;

        if (sessions.get(connection.id) === connection && !isKept)
            sessions.delete(connection.id);
    }

    const grid = {
        port: await listen({ handle, closed, cas, path: '/mqtt' }),
        upgradesAt,
        inject: faults.inject,
        heal: faults.heal,
        limitSessions: (client, count) => void sessionLimits.set(client, count),
        expireSessions: client => sessions.forEach((one, id) => one.client === client && sessions.delete(id)),
        limitRate: (client, perSecond) => void rates.set(client, perSecond),
        // [{payload (Base64), qos, userProperties}]
        messages: topic => messages.get(topic) ?? [],
        // [{refusal, version, reauthentications, ending}]
        logins: client => logins.get(client) ?? [],
        // [{id, filters, isConnected}]
        sessionsOf: client => [...sessions.values()].filter(one => one.client === client)
            .map(({ id, filters, ending }) => ({ id, filters, isConnected: !ending })),
        filters: () => [...sessions.values()].flatMap(session => session.filters),
        publish: (topic, payload) => route(topic, Buffer.from(payload)),
        passSdk: options => require('./sdk_event_grid').pass(grid, options),
    };

    return grid;
};
