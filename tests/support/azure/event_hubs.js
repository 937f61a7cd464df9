// Event Hubs' Kafka endpoint: TLS, its two logins and its limits, in front of librdkafka's mock cluster (kafka_server.c).
'use strict';
const net = require('net');
const tls = require('tls');
const { listen, tlsOptions } = require('./http_simulator');
const tokens = require('./tokens');

const [PRODUCE, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE] = [0, 17, 18, 36];
const [UNSUPPORTED_MECHANISM, UNSUPPORTED_VERSION, UNSUPPORTED_FOR_FORMAT, LOGIN_FAILED] = [33, 35, 43, 58];
const REQUEST_MAX_BYTES = 1046528;
const GZIP = 1;

const int16 = n => Buffer.from([n >> 8, n]);
const int32 = n => Buffer.concat([int16(n >> 16), int16(n)]);
const string = text => Buffer.concat([int16(Buffer.byteLength(text)), Buffer.from(text)]);
const skipString = (frame, at) => at + 2 + Math.max(frame.readInt16BE(at), 0);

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
             sequence: batch.toString('hex', 43, 57), records: batch.readInt32BE(57) };
}

const produceError = ({ topic, partition }, version, error) => Buffer.concat(
    [int32(1), string(topic), int32(1), int32(partition), int16(error), Buffer.alloc(version >= 5 ? 24 : 16, 0xff), int32(0)]);

class Connection {
    constructor(hub, client) {
        this.hub = hub;
        this.client = client.setNoDelay().on('error', () => {});
        this.cluster = net.connect(hub.clusterPort, '127.0.0.1').setNoDelay().on('error', () => {});
        this.answers = framesOf(this.cluster);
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
        return Buffer.concat([int16(problem ? LOGIN_FAILED : 0), problem ? string(problem) : int16(-1), int32(0), Buffer.alloc(version ? 8 : 0)]);
    }

    // A fault is {topic, times} with one of: error (Kafka's code), throttle_ms, cut ('before' or 'after'), hang ('after').
    async produce(frame, body, version) {
        const request = parseProduce(body), key = `${request.topic}/${request.partition}/${request.sequence}`;
        const fault = this.hub.faults.find(f => f.times !== 0 && f.topic === request.topic) ?? {};
        const error = fault.error ?? (request.codec > (this.hub.premiumHubs.has(request.topic) ? GZIP : 0) && UNSUPPORTED_FOR_FORMAT);
        const entry = { ...request, bytes: frame.length, time_ms: Date.now(), isStored: false };

        fault.times--;
        this.hub.produced.push(entry);
        if (error)
            return produceError(request, version, error);
        if (fault.cut === 'before')
            return null;
        // The mock cluster does not recognize the repeated batch of an idempotent producer.
        entry.isStored = !request.isIdempotent || !this.hub.acknowledged.has(key);
        if (entry.isStored)
            this.hub.acknowledged.set(key, this.forward(frame));
        const answer = Buffer.from(await this.hub.acknowledged.get(key));

        answer.writeInt32BE(fault.throttle_ms ?? 0, answer.length - 4);
        if (fault.hang)
            await new Promise(() => {});
        return fault.cut ? null : answer;
    }

    // A fault is {request (Kafka's API key), times} with one of: expire (the client's tokens), outage (until endOutage()).
    disturb(key) {
        const fault = this.hub.faults.find(f => f.times !== 0 && f.request === key);

        if (!fault)
            return;
        fault.times--;
        this.hub.disturbed++;
        if (fault.expire)
            tokens.expire(this.clientId);
        if (fault.outage)
            this.hub.isDown = true;
    }

    // Returns the body of the answer; null closes the connection.
    async answer(frame) {
        const key = frame.readInt16BE(0), version = frame.readInt16BE(2), body = frame.subarray(skipString(frame, 8));

        this.disturb(key);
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
        return key === PRODUCE ? this.produce(frame, body, version) : this.hub.withOwnAddress(await this.forward(frame));
    }

    async run() {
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
    }
}

exports.start = async ({ clusterPort }) => {
    const hub = { clusterPort, audience: 'https://localhost', connectionStrings: new Set(), premiumHubs: new Set(), faults: [],
                  disturbed: 0, isDown: false, produced: [], acknowledged: new Map() };
    const port = await listen(tls.createServer(tlsOptions(), client => new Connection(hub, client).run()));
    const [theirs, ours] = [['127.0.0.1', clusterPort], ['localhost', port]].map(([host, p]) => Buffer.concat([string(host), int32(p)]));

    hub.withOwnAddress = answer => {
        for (let at = answer.indexOf(theirs); at >= 0; at = answer.indexOf(theirs, at + 1))
            ours.copy(answer, at);
        return answer;
    };
    return {
        port,
        audience: hub.audience,
        allow: text => void hub.connectionStrings.add(text),
        revoke: text => void hub.connectionStrings.delete(text),
        makePremium: topic => void hub.premiumHubs.add(topic),
        inject: (...faults) => void hub.faults.push(...faults.map(fault => ({ times: 1, ...fault }))),
        clearFaults: topic => void (hub.faults = hub.faults.filter(fault => fault.topic !== topic)),
        disturbed: () => hub.disturbed,
        endOutage: () => void (hub.isDown = false),
        produced: topic => hub.produced.filter(entry => entry.topic === topic),
        stored: topic => hub.produced.reduce((sum, entry) => sum + (entry.isStored && entry.topic === topic ? entry.records : 0), 0),
    };
};
