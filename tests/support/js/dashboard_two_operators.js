// dashboard_two_operators.js GIVEN - two operators work on different nodes of a cluster; see test_dashboard_health.py.
// GIVEN is { urls, password, users, folder } as JSON. Prints the faults of the pages as JSON. Screenshots go to the folder, unless it is empty.
'use strict'
const assert = require('assert/strict')
const fs = require('fs')
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const given = JSON.parse(process.argv[2])
let page, errors

const row = (text) => page.getByRole('row').filter({ hasText: text })
const press = (name) => page.getByRole('button', { name, exact: true }).click()
const cells = (label) => page.locator(`td[data-label="${label}"]`)
const showsRows = (label, count) => page.waitForFunction(([l, n]) => document.querySelectorAll(`td[data-label="${l}"]`).length === n, [label, count])

async function logIn(url, user, password) {
  await page.goto(url)
  await page.evaluate(() => sessionStorage.clear())
  await page.reload()
  await page.getByLabel('User name').fill(user)
  await page.getByLabel('Password').fill(password)
  await page.keyboard.press('Enter')
  await page.locator('main#content').waitFor()
}

async function visit(path) {
  await page.evaluate((hash) => {
    document.querySelector('main').remove()
    if (location.hash === hash) dispatchEvent(new Event('hashchange'))
    else location.hash = hash
  }, `#/${path}`)
  await page.locator('main:not([aria-busy])').waitFor()
}

// The second operator, through the API of another node.
async function colleague(method, path, body) {
  const ask = (verb, to, json, token) => fetch(`${given.urls[2]}api/v5${to}`,
    { method: verb, body: json && JSON.stringify(json), headers: { 'Content-Type': 'application/json', ...token && { Authorization: `Bearer ${token}` } } })
  colleague.token ??= (await (await ask('POST', '/login', { username: 'admin', password: 'public' })).json()).token
  const answer = await ask(method, path, body, colleague.token)
  const text = await answer.text()

  assert(answer.ok, text)
  return text && JSON.parse(text)
}

async function look(name) {
  errors.push(...[...await accessibility(page), ...await layout(page)].map((fault) => `${name}: ${fault}`))
  for (const [width, colorScheme] of given.folder ? [[390, 'light'], [390, 'dark'], [1366, 'dark'], [1366, 'light']] : []) {
    await page.setViewportSize({ width, height: width < 500 ? 1500 : 1000 })
    await page.emulateMedia({ colorScheme })
    await page.screenshot({ path: `${given.folder}/${name}-${width}-${colorScheme}.png` })
  }
}

async function downloaded(name) {
  const [file] = await Promise.all([page.waitForEvent('download'), press(name)])

  return fs.readFileSync(await file.path(), 'utf8').trim().split('\n')
}

async function seeOneState() {
  const asked = new Set()
  const note = (request) => request.url().includes('/api/v5/') && asked.add(new URL(request.url()).pathname)
  const finding = page.locator('.attention a', { hasText: 'The rule joins is failing: there is no lookup table machines.' })

  page.on('request', note)
  await visit('overview')
  await finding.waitFor()
  await page.locator('.part.bad[data-key="rule/joins"]').waitFor()
  await page.locator('.part.warn[data-key="rule/mes"]').waitFor()
  await page.locator('.part.bad[data-key="action/http:mes"]', { hasText: 'disconnected, 0/s, 2 waiting' }).waitFor()
  await page.locator('.part.good[data-key="device/press"]').waitFor()
  page.off('request', note)
  assert.deepEqual([...asked].filter((path) => /\/(rules|actions)\//.test(path)), [])
  await look('overview')
  await visit('rules?search=joins')
  await row('joins').locator('.pill.bad', { hasText: 'failing' }).waitFor()
  await visit('rules?page=2')
  assert.equal(await row('parse').locator('td[data-label="Dead letters"]').textContent(), '60')
  await look('rules')
  await visit('connectors')
  await look('connectors')
  await visit('listeners')
  await look('listeners')
  await visit('overview')
  await finding.waitFor()
  await colleague('PUT', '/lookup_tables/machines', { key: 'id', rows: [{ id: 'a', most: 1 }] })
  await finding.waitFor({ state: 'detached' })
  assert.deepEqual(await page.evaluate(async () => {
    const { chart } = await import('./chart.js')
    const cutOff = chart('Backlog', ['Up', 'Down'])

    cutOff.show([[1000, 0, 0], [2000, NaN, 12]], 60000)
    return [...cutOff.querySelectorAll('.legend b')].map((latest) => latest.textContent)
  }), ['unknown', '12'])
}

async function search(label, words) {
  await page.getByLabel(label).fill(words)
  await page.getByLabel(label).press('Enter')
}

async function useLongLists() {
  await visit('rules/parse')
  await page.getByRole('link', { name: 'Search or download all 60' }).click()
  await showsRows('Attempts', 50)
  assert.equal(new Set((await downloaded('Download all')).map((line) => /letter-[\d-]+/.exec(line)[0])).size, 60)
  await press('Next')
  await showsRows('Attempts', 10)
  await look('dead-letters')
  await search('Words of the reason or record', 'letter-1-29.')
  await showsRows('Attempts', 1)
  await press('Purge')
  await page.getByText('No dead letters were found.').waitFor()
  await visit('roles')
  await showsRows('Role', 50)
  await search('Name, condition or topic', 'l/54')
  await showsRows('Role', 1)
  await look('roles')
  await visit('access?page=2')
  await showsRows('Permission', 5)
  await search('Search the rules', 'u/7/')
  await showsRows('Permission', 1)
  assert.equal(await cells('Applies to').textContent(), 'user user7')
  await look('access')
  await visit(`retained?topic=${encodeURIComponent('cfg/#/x')}`)
  await page.getByRole('alert').getByText('is no topic filter').waitFor()
}

async function findPart() {
  await colleague('PUT', '/streams/config', { enable: true })
  await visit('streams')
  await page.getByLabel('Name').fill('curves')
  await page.getByLabel('Topic filter').fill('curves/#')
  await page.getByLabel('Key').fill('payload.serial')
  await press('Create')
  await row('curves/#').waitFor()
  await look('streams')
  await colleague('POST', '/publish', { topic: 'curves/press', qos: 1, payload: JSON.stringify({ serial: 4712, torque: ['8.5', '24.5', '52.5'] }) })
  await visit('parts')
  assert.deepEqual(await Promise.all(['Station', 'Parts', 'Uncertain', 'Missed'].map((label) => cells(label).textContent())), ['plant/press/records/part', '3', '0', '0'])
  await look('stations')
  await search('Serial number', '4712 ')
  await page.getByText('1 record from 1 station.').waitFor()
  assert.deepEqual((await row('serial').locator('td').allTextContents()), ['serial', '4712', '–', 'good'])
  await page.locator('.chart .legend', { hasText: 'peak 52.5' }).waitFor()
  assert.equal((await downloaded('Download CSV')).length, 1 + 1 + 3)
  await look('part')
  await search('Serial number', '1')
  await page.getByText('There is no record of the part 1.').waitFor()
}

async function editTag(change) {
  await visit('devices/press/edit')
  await change(page.locator('[data-name=tags] .row').filter({ has: page.locator('input[value=temperature]') }))
  await press('Save')
  await page.waitForURL('**/#/devices/press')
  const { press: device } = await colleague('GET', '/configs/devices')

  return { ...device.tags.temperature, writers: device.writers }
}

async function setAndEmptyKeys() {
  const writers = page.locator('[data-name=writers] textarea')
  const set = await editTag(async (tag) => {
    await writers.fill('mes')
    await tag.getByLabel('Writable').check()
    await tag.getByLabel('Max', { exact: true }).fill('90')
    await tag.getByLabel('Byte order').selectOption('BADC')
    await look('device-form')
  })

  assert.deepEqual([set.writable, set.max, set.byte_order, set.writers], [true, 90, 'BADC', ['mes']])
  const emptied = await editTag(async (tag) => {
    await writers.fill('')
    await tag.getByLabel('Max', { exact: true }).fill('')
    await tag.getByLabel('Byte order').selectOption('')
  })

  assert.deepEqual([emptied.writable, emptied.max, emptied.byte_order, emptied.writers], [true, undefined, undefined, undefined])
}

async function chooseValues() {
  await visit('listeners/')
  await page.getByLabel('Type').first().selectOption('ssl')
  assert(await page.getByLabel('Bundle name').evaluate((input) => input.checkVisibility() && Boolean(input.list)))
  await look('bundle')
  await visit('clients/plc9')
  await page.getByLabel('Length of the ban').selectOption('for 1 day')
  await look('ban')
  await press('Ban')
  await row('plc9').waitFor()
  const hours = (new Date((await colleague('GET', '/banned')).data[0].until) - Date.now()) / 3600e3

  assert(hours > 23 && hours < 24.1, `the ban lasts ${hours} h`)
}

// No page of the menu may ask for what its user may not read, and a viewer gets no button that saves.
async function seeOnlyOwnRights(user) {
  const refused = (answer) => answer.status() === 403 && errors.push(`${user} is refused ${answer.request().method()} ${new URL(answer.url()).pathname} on ${new URL(page.url()).hash}`)

  await logIn(given.urls[1], user, given.password)
  page.on('response', refused)
  const paths = await page.locator('nav a.item').evaluateAll((links) => links.map((link) => link.hash.slice(2)))
  const details = { streams: 'streams/curves', rules: 'rules/parse', connectors: 'connectors/actions/http:mes', devices: 'devices/press', roles: 'roles/line1', listeners: 'listeners/tcp:default' }

  for (const path of paths.flatMap((listed) => [listed, details[listed] ?? []].flat())) {
    await visit(path)
    if (path === 'overview') await page.locator('.health .tile').first().waitFor()
    const buttons = user === 'viewer' ? await page.locator('main button:visible:enabled').allTextContents() : []

    errors.push(...buttons.filter((text) => /^(Save|Apply|Create|Add|Delete|Import|Upload|Turn on|Enable|Disable)\b/.test(text)).map((text) => `a viewer gets ${text} on ${path}`))
  }
  page.off('response', refused)
}

run(async () => {
  let browser

  ({ browser, page, errors } = await open())
  await logIn(given.urls[0], 'admin', 'public')
  for (const step of [seeOneState, useLongLists, findPart, setAndEmptyKeys, chooseValues]) await step()
  for (const user of given.users) await seeOnlyOwnRights(user)
  console.log(JSON.stringify([...new Set(errors)]))
  await browser.close()
})
