// What the simulators of IoT Hub, DPS and Event Grid share: a TLS port that speaks MQTT, also over WebSocket, and scripted faults.
'use strict';
const fs = require('fs');
const tls = require('tls');
const mqttPacket = require('mqtt-packet');
const { WebSocketServer, createWebSocketStream } = require('ws');

const upgrades = new Map();    // by port

// Calls then(stream) with the socket itself, or with the WebSocket that its first bytes ask for.
function upgradeIfAsked(socket, path, then) {
    socket.once('data', first => {
        const [line, ...fields] = first.toString().trim().split('\r\n');
        const headers = Object.fromEntries(fields.map(field => field.split(': ')).map(([name, value]) => [name.toLowerCase(), value]));

        if (!line.startsWith('GET ')) {
            socket.pause().unshift(first);
            return then(socket);
        }
        if (line.split(/[ ?]/)[1] !== path || headers['sec-websocket-protocol'] !== 'mqtt')
            return socket.end('HTTP/1.1 404 Not Found\r\n\r\n');
        upgrades.set(socket.localPort, (upgrades.get(socket.localPort) ?? 0) + 1);
        new WebSocketServer({ noServer: true }).handleUpgrade({ method: 'GET', headers, socket }, socket, Buffer.alloc(0),
                                                              ws => then(createWebSocketStream(ws)));
    });
}

// Calls handle(connection, packet) for each packet, and closed(connection) at the end. Returns the port.
// A client certificate is requested; `connection.certificateName` is its CN if one of the CA files `cas` has signed it.
async function listen({ handle, closed = () => {}, cas = [], path = '/$iothub/websocket' }) {
    const options = {
        cert: fs.readFileSync(process.env.SIMULATOR_CERT), key: fs.readFileSync(process.env.SIMULATOR_KEY), requestCert: true,
        rejectUnauthorized: false, ca: [process.env.NODE_EXTRA_CA_CERTS, ...cas].map(file => fs.readFileSync(file)),
    };
    const server = tls.createServer(options, socket => {
        const parser = mqttPacket.parser();
        let stream = socket;
        const connection = {
            certificateName: socket.authorized ? socket.getPeerCertificate().subject?.CN : undefined,
            ending: undefined,    // why the connection ended
            farewell: undefined,    // the client's DISCONNECT
            send: packet => connection.ending || stream.write(mqttPacket.generate(packet, { protocolVersion: connection.version })),
            end(reason) {
                connection.ending ??= reason;
                stream.end(() => socket.destroy());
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
                Object.assign(connection, { farewell: packet }).end('disconnect');
            else
                handle(connection, packet);
        });
        parser.on('error', () => connection.end('malformed'));
        upgradeIfAsked(socket, path, carrier => {
            stream = carrier;
            stream.on('data', bytes => parser.parse(bytes)).on('error', () => {}).resume();
        });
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

module.exports = { faultScript, listen, record, upgradesAt: port => upgrades.get(port) ?? 0 };
