// roamer.js CLIENTID FILTER PORT... - subscribes, and whenever its broker is gone goes to the next of the list, as MQTT.js does
// by itself. Prints "at PORT SESSION_PRESENT" for each connection and "got PAYLOAD" for each message, until its input ends.
'use strict'
const mqtt = require('mqtt')

const [, , clientId, filter, ...ports] = process.argv
const client = mqtt.connect({
  servers: ports.map((port) => ({ host: '127.0.0.1', port: Number(port), protocol: 'mqtt' })),
  clientId,
  clean: false,
  protocolVersion: 5,
  properties: { sessionExpiryInterval: 3600 },
  reconnectPeriod: 200,
  connectTimeout: 30000
})
client.on('error', () => {}) // it tries the next
client.on('connect', (connack) => {
  const at = client.stream.remotePort
  if (connack.sessionPresent) console.log(`at ${at} true`)
  else client.subscribe(filter, { qos: 1 }, () => console.log(`at ${at} false`))
})
client.on('message', (topic, payload) => console.log(`got ${payload}`))
process.stdin.resume().on('end', () => process.exit(0))
