// What the simulators of IoT Hub, DPS and Event Grid share: a TLS port that speaks MQTT, and scripted faults.
'use strict';
const fs = require('fs');
const tls = require('tls');
const mqttPacket = require('mqtt-packet');

// Calls handle(connection, packet) for each packet, and closed(connection) at the end. Returns the port.
// A client certificate is requested; `connection.certificateName` is its CN if one of the CA files `cas` has signed it.
async function listen({ handle, closed = () => {}, cas = [] }) {
    const options = {
        cert: fs.readFileSync(process.env.SIMULATOR_CERT), key: fs.readFileSync(process.env.SIMULATOR_KEY), requestCert: true,
        rejectUnauthorized: false, ca: [process.env.NODE_EXTRA_CA_CERTS, ...cas].map(file => fs.readFileSync(file)),
    };
    const server = tls.createServer(options, socket => {
        const parser = mqttPacket.parser();
        const connection = {
            certificateName: socket.authorized ? socket.getPeerCertificate().subject?.CN : undefined,
            ending: undefined,    // why the connection ended
            send: packet => connection.ending || socket.write(mqttPacket.generate(packet, { protocolVersion: connection.version })),
            end(reason) {
                connection.ending ??= reason;
                socket.end(() => socket.destroy());
            },
        };

        socket.setNoDelay();
        parser.on('packet', packet => {
            connection.version ??= packet.protocolVersion;
            if (connection.ending)
                return;
            if (packet.cmd === 'pingreq' && connection.login?.pings !== undefined)
                connection.login.pings++;
            if (packet.cmd === 'pingreq')
                connection.send({ cmd: 'pingresp' });
            else if (packet.cmd === 'disconnect')
                connection.end('disconnect');
            else
                handle(connection, packet);
        });
        parser.on('error', () => connection.end('malformed'));
        socket.on('data', bytes => parser.parse(bytes));
        socket.on('error', () => {});
        socket.on('close', () => {
            connection.ending ??= 'lost';
            closed(connection);
        });
    });

    await new Promise(resolve => server.listen(0, '127.0.0.1', 2048, resolve));
    return server.address().port;
}

// Faults by client. A fault is {kind, times, skip, ...}; without `times` it lasts until heal(who[, kind]).
function faultScript() {
    const faults = new Map();

    return {
        inject: (who, fault) => void faults.set(who, [...faults.get(who) ?? [], { times: Infinity, skip: 0, ...fault }]),
        heal: (who, kind) => void faults.set(who, faults.get(who)?.filter(one => kind && one.kind !== kind)),
        take(who, kind) {
            const fault = faults.get(who)?.find(one => one.kind === kind && one.times > 0);

            if (!fault || fault.skip-- > 0)
                return undefined;
            fault.times--;
            return fault;
        },
    };
}

// Appends to the list that a Map has under a key.
function record(map, key, item) {
    if (!map.has(key))
        map.set(key, []);
    map.get(key).push(item);
}

module.exports = { faultScript, listen, record };
