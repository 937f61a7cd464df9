// MQTT.js clients under the command of clients.py: a JSON object a line in, replies and events out. `client` says whose;
// all of them live here, because a Node takes a second of CPU to start.
'use strict'

const fs = require('fs')
const readline = require('readline')
const mqtt = require('mqtt')

const SCHEMES = { tcp: 'mqtt', ssl: 'mqtts', ws: 'ws', wss: 'wss' }
const clients = new Map()

function say(number, line) {
    process.stdout.write(JSON.stringify({ client: number, ...line }) + '\n')
}

function fullUrl(c) {
    const path = c.transport.startsWith('ws') ? '/mqtt' : ''
    return `${SCHEMES[c.transport]}://127.0.0.1:${c.port}${path}`
}

function options(c) {
    if (c.version === 0) return { username: c.username, password: c.password }    // DEFAULTS of clients.py
    const five = c.version === 5
    const o = {
        clientId: c.client_id,
        protocolId: c.version === 3 ? 'MQIsdp' : 'MQTT',
        protocolVersion: c.version,
        clean: c.clean,
        keepalive: c.keepalive,
        reconnectPeriod: 0,
        connectTimeout: 30000
    }
    if (c.username) Object.assign(o, { username: c.username, password: c.password })
    if (c.will) o.will = c.will
    if (c.ca) o.ca = fs.readFileSync(c.ca)
    if (c.cert) Object.assign(o, { cert: fs.readFileSync(c.cert), key: fs.readFileSync(c.key) })
    if (five && c.expiry) o.properties = { sessionExpiryInterval: c.expiry }
    return o
}

function userProperties(properties) {
    const pairs = []
    for (const [key, value] of Object.entries((properties || {}).userProperties || {})) {
        for (const v of [].concat(value)) pairs.push([key, v])
    }
    return pairs
}

function onMessage(number, topic, payload, packet) {
    const properties = packet.properties || {}
    say(number, {
        event: 'message',
        topic,
        payload: payload.toString(),
        qos: packet.qos,
        retain: packet.retain,
        user_properties: userProperties(properties),
        expiry: properties.messageExpiryInterval
    })
}

function connect(c) {
    return new Promise((resolve, reject) => {
        let code = null
        const client = mqtt.connect(fullUrl(c), options(c))
        clients.set(c.client, client)
        client.once('connect', (connack) => resolve({ session_present: connack.sessionPresent }))
        client.on('message', (...message) => onMessage(c.client, ...message))
        client.on('disconnect', (packet) => { code = packet.reasonCode })
        client.on('error', reject)
        client.on('close', () => {
            say(c.client, { event: 'ended', code })
            reject(new Error('closed'))
        })
    })
}

function publish(c) {
    const o = { qos: c.qos, retain: c.retain }
    const properties = {}
    for (const [key, value] of c.user_properties || []) {
        properties.userProperties = properties.userProperties || {}
        properties.userProperties[key] = (properties.userProperties[key] || []).concat(value)
    }
    if (c.expiry) properties.messageExpiryInterval = c.expiry
    if (Object.keys(properties).length > 0) o.properties = properties
    return clients.get(c.client).publishAsync(c.topic, c.payload, o)
}

async function obey(c) {
    const client = clients.get(c.client)
    if (c.op === 'connect') return connect(c)
    if (c.op === 'subscribe') {
        const granted = await client.subscribeAsync(c.filter, { qos: c.qos })
        return { code: granted.length > 0 ? granted[0].qos : c.qos }
    }
    if (c.op === 'publish') return publish(c).then(() => ({}))
    if (c.op === 'disconnect') return client.endAsync().then(() => ({}))
    if (c.op === 'close') {    // as if it had died: no DISCONNECT
        client.end(true)
        clients.delete(c.client)
        return {}
    }
    throw new Error(`unknown command ${c.op}`)
}

async function answer(command) {
    try {
        say(command.client, { reply: command.op, ...await obey(command) })
    } catch (e) {
        say(command.client, { reply: command.op, error: String(e.message || e) })
    }
}

// One client's commands wait for each other because clients.py does; nobody waits for another client.
readline.createInterface({ input: process.stdin }).on('line', (line) => answer(JSON.parse(line)))
    .on('close', () => process.exit(0))
