// mqtt.js - a client for trying things: MQTT 3.1.1 over WebSocket, QoS 0 to 2.

const bytes = new TextEncoder();
const texts = new TextDecoder();

function string(s) {
    const b = bytes.encode(s);

    return [b.length >> 8, b.length & 255, ...b];
}

function packet(first, body) {
    const length = [];
    let n = body.length;

    do {
        length.push((n % 128) | (n > 127 ? 128 : 0));
        n = Math.floor(n / 128);
    } while (n > 0);
    return Uint8Array.from([first, ...length, ...body]);
}

// on: { open, message(topic, payload, qos, retain), close(reason), refused(reason), acknowledged() }
export class MqttClient {
    constructor(url, { clientid, username, password }, on) {
        this.on = on;
        this.left = new Uint8Array();
        this.nextId = 1;
        this.released = new Set();
        this.socket = new WebSocket(url, "mqtt");
        this.socket.binaryType = "arraybuffer";
        this.socket.onopen = () => {
            const flags = 2 | (username ? 128 : 0) | (password ? 64 : 0);

            this.send(0x10, [...string("MQTT"), 4, flags, 0, 60, ...string(clientid), ...(username ? string(username) : []),
                ...(password ? string(password) : [])]);
        };
        this.socket.onmessage = ({ data }) => this.receive(new Uint8Array(data));
        this.socket.onclose = () => this.end("the connection was closed");
    }

    send(first, body) { this.socket.send(packet(first, body)); }

    id() {
        const id = this.nextId;

        this.nextId = id % 65535 + 1;
        return id;
    }

    subscribe(filter, qos) {
        const id = this.id();

        this.send(0x82, [id >> 8, id & 255, ...string(filter), qos]);
    }

    publish(topic, payload, qos, retain) {
        const id = qos ? this.id() : 0;

        this.send(0x30 | qos << 1 | (retain ? 1 : 0), [...string(topic), ...(qos ? [id >> 8, id & 255] : []), ...bytes.encode(payload)]);
    }

    close() {
        if (this.socket.readyState === WebSocket.OPEN) this.send(0xe0, []);
        this.socket.close();
    }

    end(reason) {
        clearInterval(this.pings);
        if (!this.ended) this.on.close(reason);
        this.ended = true;
    }

    receive(more) {
        let all = new Uint8Array(this.left.length + more.length);

        all.set(this.left);
        all.set(more, this.left.length);
        for (;;) {
            let length = 0, at = 1, shift = 0;

            do {
                if (at >= all.length) { this.left = all; return; }
                length += (all[at] & 127) * 2 ** shift;
                shift += 7;
            } while (all[at++] & 128);
            if (all.length < at + length) { this.left = all; return; }
            this.handle(all[0], all.subarray(at, at + length));
            all = all.slice(at + length);
        }
    }

    handle(first, body) {
        const id = () => [body[0], body[1]];

        switch (first >> 4) {
        case 2:
            if (body[1]) {
                this.end(["", "protocol version refused", "identifier refused", "server unavailable", "wrong user name or password", "not authorized"][body[1]]);
                this.socket.close();
                return;
            }
            this.pings = setInterval(() => this.send(0xc0, []), 30000);
            this.on.open();
            break;
        case 3: this.delivered(first, body); break;
        case 4: case 7: this.on.acknowledged(); break;    // PUBACK, PUBCOMP
        case 5: this.send(0x62, id()); break;    // PUBREC: PUBREL
        case 6:
            this.released.delete(body[0] << 8 | body[1]);
            this.send(0x70, id());
            break;
        case 9: if (body[2] === 128) this.on.refused("the subscription was refused"); break;
        }
    }

    delivered(first, body) {
        const qos = first >> 1 & 3;
        const end = 2 + (body[0] << 8 | body[1]);
        const id = qos ? body[end] << 8 | body[end + 1] : 0;

        if (qos) this.send(qos === 1 ? 0x40 : 0x50, [id >> 8, id & 255]);
        if (qos === 2 && this.released.has(id)) return;
        if (qos === 2) this.released.add(id);
        this.on.message(texts.decode(body.subarray(2, end)), texts.decode(body.subarray(end + (qos ? 2 : 0))), qos, (first & 1) === 1);
    }
}
