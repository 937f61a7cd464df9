// Event Hubs' Kafka endpoint: TLS, its two logins, its rights, limits and throttling, in front of librdkafka's mock cluster (kafka_server.c).
'use strict';
const net = require('net');
const tls = require('tls');
const { listen, tlsOptions } = require('./http_simulator');
const tokens = require('./tokens');

const [PRODUCE, FETCH, METADATA, OFFSET_COMMIT, JOIN_GROUP, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE] = [0, 1, 3, 8, 11, 17, 18, 36];
const [UNKNOWN_TOPIC, TOPIC_FORBIDDEN, UNSUPPORTED_MECHANISM, UNSUPPORTED_VERSION] = [3, 29, 33, 35];
const [UNSUPPORTED_FOR_FORMAT, POLICY_VIOLATION, LOGIN_FAILED, UNKNOWN_PRODUCER] = [43, 44, 58, 59];
const METADATA_VERSION = 4;        // the first in which a client says whether missing topics may be created
const FIND_COORDINATOR = 10;
// The newest versions that this file reads. Newer mock clusters also offer Kafka's compact encoding.
const NEWEST_VERSIONS = { [PRODUCE]: 7, [FETCH]: 11, [OFFSET_COMMIT]: 7, [FIND_COORDINATOR]: 2, [JOIN_GROUP]: 5 };
const COMMIT_MS = 500;             // the service allows two commits a second
const MOCK_SESSION_MS = 10000;     // the mock cluster takes a whole session timeout for each rebalance
const ALL_RIGHTS = ['send', 'listen', 'manage'];
const REQUEST_MAX_BYTES = 1046528;
const GZIP = 1;
const UNKNOWN_OFFSETS = Buffer.alloc(24, 0xff);    // the high watermark, last stable offset and log start of a failed fetch

const int16 = n => Buffer.from([n >> 8, n]);
const int32 = n => Buffer.concat([int16(n >> 16), int16(n)]);
const string = text => Buffer.concat([int16(Buffer.byteLength(text)), Buffer.from(text)]);
const skipString = (frame, at) => at + 2 + Math.max(frame.readInt16BE(at), 0);

const stringAt = (frame, at) => frame.toString('utf8', at + 2, skipString(frame, at));
const array = items => Buffer.concat([int32(items.length), ...items]);
const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

// Yields each frame without its length.
async function* framesOf(socket) {
    let chunks = [], bytes = 0, wanted = 4;

    for await (const chunk of socket) {
        chunks.push(chunk);
        for (bytes += chunk.length; bytes >= wanted;) {
            const all = chunks.length > 1 ? Buffer.concat(chunks) : chunks[0];

            chunks = [all];
            wanted = 4 + all.readInt32BE(0);
            if (bytes < wanted)
                break;
            yield all.subarray(4, wanted);
            [chunks, bytes, wanted] = [[all.subarray(wanted)], bytes - wanted, 4];
        }
    }
}

// Versions 3 to 7, with one partition of one topic, as librdkafka sends them.
function parseProduce(body) {
    const topicAt = skipString(body, 0) + 10, partitionAt = skipString(body, topicAt) + 4, batch = body.subarray(partitionAt + 8);

    return { topic: body.toString('utf8', topicAt + 2, partitionAt - 4), partition: body.readInt32BE(partitionAt),
             codec: batch.readInt16BE(21) & 7, isIdempotent: batch.readBigInt64BE(43) >= 0,
             producer: batch.toString('hex', 43, 53), timeout_ms: body.readInt32BE(topicAt - 8), sequence: batch.toString('hex', 43, 57),
             records: batch.readInt32BE(57) };
}

const produceError = ({ topic, partition }, version, error) => Buffer.concat(
    [int32(1), string(topic), int32(1), int32(partition), int16(error), Buffer.alloc(version >= 5 ? 24 : 16, 0xff), int32(0)]);

// Rebuilds a Fetch answer of version 11. errorOf(topic, partition) replaces a partition's records with its result, if any.
function withFetchErrors(answer, errorOf) {
    const parts = [answer.subarray(0, 14)];
    let at = 14;

    for (let topics = answer.readInt32BE(10); topics > 0; topics--) {
        const topic = stringAt(answer, at), countAt = skipString(answer, at);

        parts.push(answer.subarray(at, countAt + 4));
        at = countAt + 4;
        for (let partitions = answer.readInt32BE(countAt); partitions > 0; partitions--) {
            const recordsAt = at + 38, end = recordsAt + 4 + Math.max(answer.readInt32BE(recordsAt), 0);
            const error = errorOf(topic, answer.readInt32BE(at));

            parts.push(...error ? [answer.subarray(at, at + 4), int16(error), UNKNOWN_OFFSETS, answer.subarray(at + 30, recordsAt), int32(0)]
                : [answer.subarray(at, end)]);
            at = end;
        }
    }
    return Buffer.concat(parts);
}

// A namespace takes the events of one second at once. Returns how long it delays the answer to these.
function throttleTime(quota, records) {
    return quota ? Math.max(0, Math.round(Math.max(quota.usedUntil, Date.now() - 1000) + 1000 * records / quota.perSecond - Date.now())) : 0;
}

class Connection {
    constructor(hub, client) {
        this.hub = hub;
        this.client = client.setNoDelay().on('error', () => {});
        this.cluster = net.connect(hub.clusterPort, '127.0.0.1').setNoDelay().on('error', () => {});
        this.answers = framesOf(this.cluster);
        this.login = null;      // the connection string or the client ID
        this.isValid = null;    // after the login: whether its credential still holds
    }

    // Returns the body of the cluster's answer.
    async forward(frame) {
        this.cluster.write(Buffer.concat([int32(frame.length), frame]));
        return (await this.answers.next()).value.subarray(4);
    }

    async apiVersions(frame, version) {
        if (version > 0)
            return Buffer.concat([int16(UNSUPPORTED_VERSION), int32(1), int16(API_VERSIONS), int16(0), int16(0)]);
        const answer = await this.forward(frame);

        for (let at = 6; at < 6 + 6 * answer.readInt32BE(2); at += 6) {
            const key = answer.readInt16BE(at), offered = answer.readInt16BE(at + 4);

            answer.writeInt16BE(key === METADATA ? METADATA_VERSION : Math.min(offered, NEWEST_VERSIONS[key] ?? offered), at + 4);
        }
        return Buffer.concat([int16(0), int32(answer.readInt32BE(2) + 2), answer.subarray(6, 6 + 6 * answer.readInt32BE(2)),
                              ...[SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 0, 1].map(int16)]);
    }

    handshake(body) {
        this.mechanism = body.toString('utf8', 2);
        return Buffer.concat([int16(['PLAIN', 'OAUTHBEARER'].includes(this.mechanism) ? 0 : UNSUPPORTED_MECHANISM), int32(2),
                              string('PLAIN'), string('OAUTHBEARER')]);
    }

    authenticate(body, version) {
        const message = body.toString('utf8', 4), [, user, password] = message.split('\0');
        const token = message.split('\x01').find(part => part.startsWith('auth='))?.slice('auth='.length);
        const findProblem = this.mechanism === 'PLAIN'
            ? () => !(user === '$ConnectionString' && this.hub.connectionStrings.has(password)) && 'the connection string is invalid'
            : () => tokens.check(token, this.hub.audience).problem;
        const problem = findProblem();

        this.isValid = problem ? null : () => !findProblem();
        this.clientId = token && tokens.check(token, this.hub.audience).clientId;
        this.login = this.clientId || password;
        return Buffer.concat([int16(problem ? LOGIN_FAILED : 0), problem ? string(problem) : int16(-1), int32(0), Buffer.alloc(version ? 8 : 0)]);
    }

    rightsOn(topic) {
        const rights = this.hub.rights.get(this.login);

        return rights ? rights[topic] ?? [] : ALL_RIGHTS;
    }

    describeTopic(topic, mayCreate) {
        const rights = this.rightsOn(topic), one = int32(1);

        if (mayCreate && rights.includes('manage') && !this.hub.partitions.has(topic))
            this.hub.partitions.set(topic, 1);
        const error = rights.length === 0 ? TOPIC_FORBIDDEN : this.hub.partitions.has(topic) ? 0 : UNKNOWN_TOPIC;
        const partitions = Array.from({ length: error ? 0 : this.hub.partitions.get(topic) },
                                      (_, n) => Buffer.concat([int16(0), int32(n), one, array([one]), array([one])]));

        return Buffer.concat([int16(error), string(topic), Buffer.alloc(1), array(partitions)]);
    }

    // Versions 1 to 4.
    metadata(body, version) {
        const asksAll = body.readInt32BE(0) < 0, topics = asksAll ? [...this.hub.partitions.keys()] : [];
        let at = 4;

        for (let left = body.readInt32BE(0); left > 0; left--, at = skipString(body, at))
            topics.push(stringAt(body, at));
        return Buffer.concat([Buffer.alloc(version >= 3 ? 4 : 0), array([Buffer.concat([int32(1), this.hub.address, int16(-1)])]),
                              version >= 2 ? string('namespace') : Buffer.alloc(0), int32(1),
                              array(topics.map(topic => this.describeTopic(topic, version < 4 || body[at] !== 0)))]);
    }

    // A fault is {fetch (a topic), partition, error, times}.
    async fetch(frame) {
        const answer = await this.forward(frame);
        const errorOf = (topic, partition) => {
            const fault = this.hub.faults.find(f => f.times !== 0 && f.fetch === topic && f.partition === partition);

            if (fault) {
                fault.times--;
                this.hub.disturbed++;
            }
            return fault?.error ?? (!this.rightsOn(topic).includes('listen') && TOPIC_FORBIDDEN);
        };

        return this.hub.rights.has(this.login) || this.hub.faults.some(f => f.fetch) ? withFetchErrors(answer, errorOf) : answer;
    }

    // A fault is {commit (a group), hold: true}: its commits wait until clearFaults(group).
    async commit(frame, body) {
        const group = stringAt(body, 0);

        this.hub.commits.push(group);
        await sleep(COMMIT_MS);
        while (this.hub.faults.some(f => f.commit === group))
            await sleep(10);
        return this.forward(frame);
    }

    joinGroup(frame, body) {
        const timeoutAt = skipString(body, 0);

        this.hub.joins.push({ group: stringAt(body, 0), session_ms: body.readInt32BE(timeoutAt) });
        body.writeInt32BE(MOCK_SESSION_MS, timeoutAt);
        return this.forward(frame);
    }

    refusalOf(request, delay) {
        if (!this.rightsOn(request.topic).includes('send'))
            return TOPIC_FORBIDDEN;
        if (request.isIdempotent && this.hub.formerProducers.has(request.producer) && !request.sequence.endsWith('00000000'))
            return UNKNOWN_PRODUCER;
        if (delay > request.timeout_ms)
            return POLICY_VIOLATION;
        return request.codec > (this.hub.premiumHubs.has(request.topic) ? GZIP : 0) && UNSUPPORTED_FOR_FORMAT;
    }

    async awaitRelease(fault) {
        while (fault.hold && this.hub.faults.includes(fault))
            await sleep(10);
    }

    // A fault is {topic, partition and producer (default: any), times} with one of: error (Kafka's code), throttle_ms, delay_ms,
    // cut ('before' or 'after'), hang ('after'). With hold, the answer comes no earlier than clearFaults(topic).
    async produce(frame, body, version) {
        const request = parseProduce(body), key = `${request.topic}/${request.partition}/${request.sequence}`;
        const fault = this.hub.faults.find(f => f.times !== 0 && f.topic === request.topic && (f.partition ?? request.partition) === request.partition &&
            request.producer.startsWith(f.producer ?? '')) ?? {};
        const quota = this.hub.quotas.get(request.topic), delay = throttleTime(quota, request.records);
        const error = fault.error ?? this.refusalOf(request, delay);
        const entry = { ...request, bytes: frame.length, time_ms: Date.now(), isStored: false };

        fault.times--;
        this.hub.produced.push(entry);
        if (error) {
            await this.awaitRelease(fault);
            return produceError(request, version, error);
        }
        this.hub.throttled += delay > 0;
        if (quota)
            quota.usedUntil = Math.max(quota.usedUntil, Date.now() - 1000) + 1000 * request.records / quota.perSecond;
        if (fault.cut === 'before')
            return null;
        // The mock cluster does not recognize the repeated batch of an idempotent producer.
        entry.isStored = !request.isIdempotent || !this.hub.acknowledged.has(key);
        if (entry.isStored)
            this.hub.acknowledged.set(key, this.forward(frame));
        const answer = Buffer.from(await this.hub.acknowledged.get(key));

        answer.writeInt32BE(fault.throttle_ms ?? delay, answer.length - 4);
        if (fault.delay_ms ?? delay)
            await sleep(fault.delay_ms ?? delay);
        await this.awaitRelease(fault);
        if (fault.hang)
            await new Promise(() => {});
        return fault.cut ? null : answer;
    }

    // A fault is {request (Kafka's API key), times} with one of: expire (the client's tokens), outage (until endOutage()), delay_ms.
    async disturb(key) {
        const fault = this.hub.faults.find(f => f.times !== 0 && f.request === key);

        if (!fault)
            return;
        fault.times--;
        this.hub.disturbed++;
        if (fault.expire)
            tokens.expire(this.clientId);
        if (fault.outage)
            this.hub.isDown = true;
        if (fault.delay_ms)
            await sleep(fault.delay_ms);
    }

    // Returns the body of the answer; null closes the connection.
    async answer(frame) {
        const key = frame.readInt16BE(0), version = frame.readInt16BE(2), body = frame.subarray(skipString(frame, 8));

        await this.disturb(key);
        if (this.hub.isDown)
            return null;
        if (key === API_VERSIONS)
            return this.apiVersions(frame, version);
        if (key === SASL_HANDSHAKE)
            return this.handshake(body);
        if (key === SASL_AUTHENTICATE)
            return this.authenticate(body, version);
        if (!this.isValid?.() || frame.length > REQUEST_MAX_BYTES)
            return null;
        switch (key) {
        case PRODUCE: return this.produce(frame, body, version);
        case FETCH: return this.fetch(frame);
        case METADATA: return this.metadata(body, version);
        case OFFSET_COMMIT: return this.commit(frame, body);
        case JOIN_GROUP: return this.joinGroup(frame, body);
        default: return this.withOwnAddress(await this.forward(frame));
        }
    }

    withOwnAddress(answer) {
        const theirs = Buffer.concat([string('127.0.0.1'), int32(this.hub.clusterPort)]), at = answer.indexOf(theirs);

        return at < 0 ? answer : Buffer.concat([answer.subarray(0, at), this.hub.address, answer.subarray(at + theirs.length)]);
    }

    async run() {
        this.hub.connections.add(this);
        try {
            for await (const frame of framesOf(this.client)) {
                const body = await this.answer(frame);

                if (!body)
                    break;
                this.client.write(Buffer.concat([int32(body.length + 4), frame.subarray(4, 8), body]));
            }
        } catch {
            // one of the two peers has gone
        }
        this.client.destroy();
        this.cluster.destroy();
        this.hub.connections.delete(this);
    }
}

exports.start = async ({ clusterPort }) => {
    const hub = { clusterPort, audience: 'https://localhost', connectionStrings: new Set(), premiumHubs: new Set(), faults: [],
                  disturbed: 0, throttled: 0, isDown: false, produced: [], acknowledged: new Map(), connections: new Set(),
                  partitions: new Map(), rights: new Map(), quotas: new Map(), commits: [], joins: [], formerProducers: new Set() };
    const port = await listen(tls.createServer(tlsOptions(), client => new Connection(hub, client).run()));
    const advertise = (host, publicPort) => void (hub.address = Buffer.concat([string(host), int32(publicPort)]));

    // The alias now leads to the paired namespace, which has the same hubs but no events, and knows no producer.
    function failOver(secondClusterPort) {
        hub.clusterPort = secondClusterPort;
        hub.acknowledged.clear();
        hub.produced.forEach(entry => hub.formerProducers.add(entry.producer));
        hub.connections.forEach(connection => connection.client.destroy());
    }

    advertise('localhost', port);
    return {
        port,
        audience: hub.audience,
        allow: text => void hub.connectionStrings.add(text),
        revoke: text => void hub.connectionStrings.delete(text),
        addHub: (topic, partitions) => void hub.partitions.set(topic, partitions),
        hasHub: topic => hub.partitions.has(topic),
        // `login` is a connection string or a client ID, and `rights` is {HUB: ['send', 'listen', 'manage']}. Without this it has all.
        // A namespace of the Basic tier answers as if nobody had any.
        setRights: (login, rights) => void hub.rights.set(login, rights),
        // One throughput unit takes 1,000 events a second. Without this there is no limit, as on a dedicated cluster.
        limit: (topic, perSecond) => void hub.quotas.set(topic, { perSecond, usedUntil: 0 }),
        throttled: () => hub.throttled,
        advertise,
        failOver,
        commits: group => hub.commits.filter(one => one === group).length,
        joins: group => hub.joins.filter(join => join.group === group),
        makePremium: topic => void hub.premiumHubs.add(topic),
        inject: (...faults) => void hub.faults.push(...faults.map(fault => ({ times: 1, ...fault }))),
        clearFaults: name => void (hub.faults = hub.faults.filter(fault => (fault.topic ?? fault.fetch ?? fault.commit) !== name)),
        disturbed: () => hub.disturbed,
        endOutage: () => void (hub.isDown = false),
        produced: topic => hub.produced.filter(entry => entry.topic === topic),
        stored: topic => hub.produced.reduce((sum, entry) => sum + (entry.isStored && entry.topic === topic ? entry.records : 0), 0),
    };
};
