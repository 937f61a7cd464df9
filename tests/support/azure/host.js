// One Node process for all simulators and SDK checks of a test run; node_host.py drives it with lines of JSON.
//
// {module, options} calls start(options) of that module and keeps the object that it returns.
// {object, method, args} calls one of its methods. Requests are handled one after the other.
'use strict';
const net = require('net');
const path = require('path');
const readline = require('readline');

// Where there is no network namespace, this keeps an SDK with a missing override away from the real service.
function allowOnlyLoopback() {
    const connect = net.Socket.prototype.connect;

    net.Socket.prototype.connect = function (...args) {
        const [first, second] = Array.isArray(args[0]) ? args[0] : args;
        const host = typeof first === 'object' ? first.host : typeof second === 'string' ? second : undefined;

        if (host && !/^(localhost|127\.\d+\.\d+\.\d+|::1)$/.test(host)) {
            process.nextTick(() => this.destroy(new Error(`${host} is not a loopback address`)));
            return this;
        }
        return connect.apply(this, args);
    };
}

const objects = [];

async function handle(request) {
    if (!request.module)
        return objects[request.object][request.method](...request.args);
    const started = await require(path.resolve(__dirname, request.module)).start(request.options);
    const fields = Object.entries(started).filter(([, value]) => ['string', 'number'].includes(typeof value));

    return { object: objects.push(started) - 1, fields: Object.fromEntries(fields) };
}

async function main() {
    allowOnlyLoopback();
    require('dns').setDefaultResultOrder('ipv4first');
    console.log = console.info = console.error;    // standard output carries the answers
    for await (const line of readline.createInterface({ input: process.stdin })) {
        let answer;

        try {
            answer = { result: await handle(JSON.parse(line)) };
        } catch (error) {
            answer = { error: String(error?.stack ?? error) };
        }
        process.stdout.write(JSON.stringify(answer, (_, v) => (typeof v === 'bigint' ? Number(v) : v)) + '\n');
    }
    process.exit(0);
}

main();
