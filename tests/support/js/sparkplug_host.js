// sparkplug_host.js PORT [USER PASSWORD] - the primary host application `scada` of the edge node plant/line1, on Eclipse Tahu's
// sparkplug-payload. It prints each message as a line of JSON, with `faults` for what breaks Sparkplug 3.0.
// A line of its input is { online, timestamp } for a STATE, or { topic, qos, retain, timestamp, metrics } for a command.
// With `stops`, the process stops itself after that line, until it gets SIGCONT.
'use strict'
const readline = require('readline')
const mqtt = require('mqtt')
const codec = require('sparkplug-payload').get('spBv1.0')

const [port, username, password] = process.argv.slice(2)
const client = mqtt.connect(`mqtt://127.0.0.1:${port}`, { username, password, protocolVersion: 5, reconnectPeriod: 100 })
const devices = new Map()    // those that are born: their metrics by alias
const usedAliases = new Set()    // Tahu's Java host keeps them until the next NBIRTH, and rejects a DBIRTH that has one again
let bdSeq = null             // null: the edge node is dead
let deadBdSeq = null
let seq

// A Long becomes a number, or its digits if that would round it.
function plain(value) {
  if (value === null || typeof value !== 'object') return value
  return Number.isSafeInteger(value.toNumber()) ? value.toNumber() : value.toString()
}

function followNode(verb, payload, expect) {
  const own = Object.fromEntries(payload.metrics.map((metric) => [metric.name, metric]))

  expect(own.bdSeq.type === 'Int64', 'bdSeq is an Int64')
  if (verb === 'NBIRTH') {
    const rebirth = own['Node Control/Rebirth']

    expect(rebirth.value === false && rebirth.alias === undefined, 'Rebirth is false, and has no alias')
    expect(bdSeq === null || bdSeq === plain(own.bdSeq.value), 'a new session follows a death')
    bdSeq = plain(own.bdSeq.value)
    expect(bdSeq !== deadBdSeq, 'a new session has a new bdSeq')
    seq = 0
    devices.clear()
    usedAliases.clear()
  } else {
    expect(payload.seq === undefined && payload.metrics.length === 1, 'NDEATH has only bdSeq')
    if (bdSeq === plain(own.bdSeq.value)) [deadBdSeq, bdSeq] = [bdSeq, null]
  }
}

function followDevice(verb, device, metrics, expect) {
  const live = metrics.filter((metric) => !metric.isHistorical).map((metric) => plain(metric.timestamp))

  expect(bdSeq !== null, 'the edge node is born')
  expect(live.every((time, i) => i === 0 || live[i - 1] <= time), 'metrics are in the order of time')
  if (verb === 'DBIRTH') {
    devices.set(device, new Map(metrics.map((metric) => [plain(metric.alias), metric])))
    for (const alias of metrics.map((metric) => plain(metric.alias))) {
      expect(Number.isSafeInteger(alias) && !usedAliases.has(alias), 'aliases are unique since the NBIRTH')
      usedAliases.add(alias)
    }
    return
  }
  expect(devices.has(device), 'the device is born')
  for (const metric of metrics) {
    const known = devices.get(device)?.get(plain(metric.alias))

    expect(metric.name === undefined && known?.type === metric.type, 'data has only the alias and the type of the birth')
    metric.name = known?.name
  }
  if (verb === 'DDEATH') devices.delete(device)
}

client.on('message', (topic, bytes, packet) => {
  const [, , verb, , device] = topic.split('/')
  const faults = []
  const expect = (holds, rule) => holds || faults.push(rule)

  if (verb.endsWith('CMD')) return
  const payload = codec.decodePayload(bytes)
  const metrics = payload.metrics ?? []

  if (device) followDevice(verb, device, metrics, expect)
  else followNode(verb, payload, expect)
  expect(!packet.retain && (packet.qos === 0 || verb === 'NDEATH'), 'QoS and retain')
  if (verb !== 'NDEATH') {
    expect(plain(payload.seq) === seq, `seq is ${seq}`)
    expect([payload, ...metrics].every((part) => part.timestamp !== undefined), 'all has a timestamp')
    seq = (plain(payload.seq) + 1) % 256
  }
  console.log(JSON.stringify({
    verb,
    device,
    faults,
    qos: packet.qos,
    metrics: metrics.map((metric) => ({
      name: metric.name,
      alias: plain(metric.alias),
      type: metric.type,
      value: plain(metric.value),
      timestamp: plain(metric.timestamp),
      historical: Boolean(metric.isHistorical),
      ...Object.fromEntries(Object.entries(metric.properties ?? {}).map(([key, property]) => [key, property.value]))
    }))
  }))
})

client.on('error', () => {})
client.on('close', () => { bdSeq = null })
client.once('connect', () => client.subscribe('spBv1.0/plant/+/line1/#', { qos: 1, rap: true }, () => console.log('{}')))

readline.createInterface({ input: process.stdin }).on('close', () => process.exit(0)).on('line', (line) => {
  const { topic, qos = 0, retain = false, stops, ...content } = JSON.parse(line)

  if (topic) client.publish(topic, Buffer.from(codec.encodePayload({ timestamp: Date.now(), ...content })), { qos, retain })
  else client.publish('spBv1.0/STATE/scada', JSON.stringify(content), { qos: 1, retain: true })
  if (stops) setImmediate(() => process.kill(process.pid, 'SIGSTOP'))
})
