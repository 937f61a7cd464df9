// dashboard_job.js PLAN - sets up a plant in the dashboard without typing JSON or HOCON, then checks every page.
// PLAN is JSON from test_dashboard_job.py. The script prints "do STEP" and waits for a line when the test has to act.
// Its last line is what it saw, as JSON.
'use strict'
const readline = require('readline')
const { go: follow, open, plotted, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const plan = JSON.parse(process.argv[2])
const input = readline.createInterface({ input: process.stdin })
const answers = input[Symbol.asyncIterator]()
const seen = { findings: [], otherHosts: [] }
let page

const ask = (step) => { console.log(`do ${step}`); return answers.next() }
const go = (title) => follow(page, title)
const field = (label) => page.getByLabel(label, { exact: true }).locator('visible=true')
const press = (name) => page.getByRole('button', { name, exact: true }).click()
const link = (name) => page.locator('main').getByRole('link', { name, exact: true })
const text = (what) => page.locator('main').getByText(what).first().waitFor()
const shot = (name, fullPage = true) => plan.screenshots && page.screenshot({ path: `${plan.screenshots}/${name}.png`, fullPage })

async function fill(values) {
  for (const [label, value] of Object.entries(values)) await field(label).fill(value)
}

// Checks the page as it is now, at desktop width in the light theme and at phone width in the dark theme.
async function check(name, { dark = false } = {}) {
  const note = (findings) => seen.findings.push(...findings.map((finding) => `${name}: ${finding}`))

  note([...await layout(page), ...await accessibility(page)])
  await shot(`desktop-${name}`)
  await page.setViewportSize({ width: 390, height: 800 })
  await page.emulateMedia({ colorScheme: 'dark' })
  note([...await layout(page), ...dark ? await accessibility(page) : []])
  await shot(`phone-${name}`)
  await page.setViewportSize({ width: 1366, height: 800 })
  await page.emulateMedia({ colorScheme: 'light' })
}

async function logIn(user, password) {
  await fill({ 'User name': user, Password: password })
  await press('Log in')
  await page.locator('nav').waitFor()
}

async function addListener() {
  await go('Listeners')
  await link('Create listener').click()
  await field('Type').selectOption('TLS')
  await fill({ Name: 'devices', 'Address and port': '127.0.0.1:0', 'Max connections': 'many' })
  for (const [label, file] of [['Certificate', plan.certificate], ['Private key', plan.key], ['CA certificate', plan.ca]]) {
    await field(`Upload ${label}`).setInputFiles(file)
    await field(label).and(page.getByPlaceholder('Uploaded')).waitFor()
  }
  await field('Verify the peer').selectOption('verify_peer')
  await field('Require a client certificate').check()
  await press('Create')
  seen.fieldError = await page.locator('.setting:has([aria-invalid])').evaluate((e) => [e.dataset.name, e.querySelector('.error').textContent])
  await shot('desktop-listener-form')
  await fill({ 'Max connections': '100' })
  await press('Create')
  await link('ssl:devices').waitFor()
}

async function addRole() {
  await go('Roles')
  await link('Create role').click()
  await fill({ Name: 'devices', Key: 'listener', Value: 'ssl:devices', 'Topic filter': 'plant/${cert_common_name}/#' })
  await press('Add rule')
  await field('Permission').last().selectOption('deny')
  await field('Topic filter').last().fill('#')
  await check('role-form')
  await press('Create')
  await link('devices').waitFor()
  await link('Create role').click()
  await fill({ Name: 'mistake', Key: 'username', Value: 'nobody', 'Topic filter': '#' })
  await press('Create')
  await page.getByRole('row', { name: 'mistake' }).getByRole('button', { name: 'Delete' }).click()
  await page.locator('tbody tr:only-child').waitFor()

  await go('Authorization')
  await field('Client certificate').setInputFiles(plan.device)
  await page.locator('select[name=listener]').selectOption('ssl:devices')
  for (const [topic, verdict] of [['plant/oven1/temp', 'allowed'], ['plant/oven2/temp', 'denied']]) {
    await fill({ Topic: topic })
    await press('Explain')
    await page.getByRole('status').getByText(verdict, { exact: true }).waitFor()
  }
}

async function addConnectorAndAction() {
  await go('Connectors')
  await link('Create connector').click()
  seen.fieldCounts = await field('Type').evaluate((select) => [...select.options].slice(1).map(({ value }) => {
    select.value = value
    select.dispatchEvent(new Event('change'))
    return document.querySelectorAll('.setting').length
  }))
  await field('Type').selectOption('pgsql')
  await fill({ Name: 'history', Server: plan.server, Database: plan.database, Username: plan.user, Password: 'wrong' })
  seen.passwordType = await field('Password').getAttribute('type')
  await press('Test')
  seen.wrongPassword = await page.getByRole('alert').textContent()
  await fill({ Password: plan.password })
  await press('Test')
  await text('The test succeeded.')
  await check('connector-form')
  await press('Create')

  await link('pgsql:history').click()
  await text('Connector pgsql:history')
  seen.storedPassword = await field('Password').inputValue()
  await press('Test')
  await text('The test succeeded.')
  await press('Save')
  await text('Saved.')

  await go('Connectors')
  await link('Create action').click()
  await fill({ Name: 'store', SQL: 'INSERT INTO readings (device, temp) VALUES (${clientid}, ${temp})' })
  await press('Create')
  await link('pgsql:store').waitFor()
}

// Nested free-form settings and fallback actions through the form, and a new object through HOCON.
async function addOtherConnectors() {
  const unfold = (title) => page.locator('summary', { hasText: title }).locator('visible=true').first().click()

  await go('Connectors')
  await link('Create connector').click()
  await field('Type').selectOption('mqtt')
  await fill({ Name: 'nested', Server: '127.0.0.1:1' })
  await press('Add node')
  await press('Add ID')
  await field('Format of Item').selectOption('Keys and values')
  await press('Add entry')
  await fill({ Key: 'clientid', Value: 'gateway' })
  await check('nested-form')
  await unfold('More settings')
  await field('Enable').first().uncheck()
  await press('Create')

  await link('pgsql:store').click()
  await unfold('More settings')
  await press('Add fallback action')
  await fill({ Topic: 'refused/${clientid}' })
  await check('fallback-form')
  await press('Save')
  await text('Saved.')

  await go('Connectors')
  await link('Create connector').click()
  await field('Type').selectOption('redis')
  await fill({ Name: 'typed', Password: 'from the form' })
  await press('JSON or HOCON')
  await fill({ 'Settings as text': 'enable = false\nparameters { server = "127.0.0.1:1", database = 3 }' })
  await press('Create')
  await link('redis:typed').waitFor()
}

async function addRule() {
  await go('Rules')
  await link('Create rule').click()
  await fill({ 'Rule ID': 'temperatures' })
  await page.locator('.CodeMirror').click()
  await page.keyboard.press('Control+A')
  await page.keyboard.insertText('SELECT payload.temp AS temp, ')
  await page.keyboard.type('clienti')
  await page.locator('.CodeMirror-hint-active').getByText('clientid', { exact: true }).waitFor()
  await page.keyboard.press('Enter')
  await page.keyboard.insertText(' FROM "plant/+/temp" ')
  await page.locator('.cm-keyword', { hasText: 'FROM' }).waitFor()
  seen.sampleTopic = await field('Sample Topic').inputValue()
  await page.getByLabel('pgsql:store').check()
  await press('Test with the sample')
  await page.getByRole('status').getByText('"temp": 21.5').waitFor()
  await Promise.all([page.waitForResponse(/topic_explorer/), press('Test with a live message')])
  await ask('publish')
  await page.getByRole('status').getByText('"temp": 180').waitFor()
  await check('rule-editor', { dark: true })
  await press('Save')
  await link('temperatures').waitFor()
}

async function handleDeadLetters() {
  const buttons = (name) => page.getByRole('button', { name, exact: true })

  await ask('rows')
  await go('Overview')
  await link('Dead letters of pgsql:store: 2.').click()
  await buttons('Purge').nth(1).waitFor()
  await check('action')
  await buttons('Purge').last().click()
  await buttons('Purge').nth(1).waitFor({ state: 'detached' })
  await ask('repair')
  await press('Retry')
  await ask('retried')
}

async function findOutage() {
  await ask('outage')
  await go('Overview')
  await page.locator('.health').getByRole('link', { name: /^resource down: .*connector:pgsql:history/ }).first().waitFor()
  await page.locator('.health').getByRole('link', { name: /^Backlog of pgsql:store: 3 queued/ }).waitFor()
  await check('overview', { dark: true })
  await shot('readme', false)
  await page.locator('[data-key^="rule/"]', { hasText: 'store' }).first().dispatchEvent('click')
  await page.locator('.flow').getByText(/3 queued/).waitFor()
}

async function plotValue() {
  await Promise.all([page.waitForResponse(/topic_explorer/), go('Topic explorer')])
  await ask('publish')
  await page.getByTitle('plant/oven1/temp').click()
  await field('Plot field').selectOption('motor.rpm')
  await ask('publish')
  await plotted(page)
  seen.plotted = await page.locator('.chart .legend b').textContent()
  seen.hostileTopic = await page.getByTitle(`plant/${plan.hostile}`).textContent()
  await check('explorer', { dark: true })
  await press('Keep plot')
  await page.getByTitle(`plant/${plan.hostile}`).click()
  await ask('publish')
  await page.locator('.kept .chart', { hasText: 'plant/oven1/temp: motor.rpm' }).getByText('1,510', { exact: true }).waitFor()
  await field('Search').fill('IMG')
  await page.getByTitle('plant/oven1/temp').waitFor({ state: 'hidden' })
}

async function inspectClients() {
  await go('Clients')
  await link(plan.hostile).click()
  await text('Message queue')
  seen.certificate = await page.locator('.card', { hasText: 'TLS and certificate' }).innerText()
  await check('client-details')
  await go('Clients')
  await link('offline').click()
  await text('Queued: 1.')
  await page.getByRole('cell', { name: plan.hostile }).waitFor()
  await go('Clients')
  await link('..').click()
  await text('MQTT 5.0')
}

async function useOtherEditors() {
  await go('Authentication')
  await link('Create authenticator').click()
  await field('Type').selectOption('jwt')
  await field('Algorithm').selectOption('hmac-based')
  await fill({ Secret: 'a secret that is long enough for HS256' })
  await check('authenticator-form')
  await press('Create')
  await link('jwt').click()
  await field('Field with the token').selectOption('username')
  await press('Save')
  await link('jwt').waitFor()
  await go('Authorization')
  await link('Create source').click()
  await press('Create')
  await link('built_in_database').waitFor()

  await go('Topic rewrite')
  await press('Add rewrite rule')
  await fill({ 'Source topic': 'old/#', 'Regular expression': '^old/(.+)$', 'Destination topic': 'new/$1' })
  await press('Save')
  await text('Saved.')
  await go('Schemas')
  await link('Create schema').click()
  await field('Type').selectOption('protobuf')
  await fill({ Name: 'reading', Source: 'syntax = "proto3"; message Reading { double temp = 1; }' })
  await press('Create')
  await link('reading').waitFor()
  await go('Delayed messages')
  await link('later').click()
  await text(plan.hostile)
}

// Every page of the menu that has not been checked on the way.
async function checkRemainingPages() {
  const paths = await page.locator('nav a.item').evaluateAll((links) => links.map((a) => a.hash.slice(2)))

  for (const path of paths.filter((p) => !['overview', 'explorer'].includes(p))) {
    await page.evaluate((hash) => { location.hash = hash }, `#/${path}`)
    await page.locator(`nav a[aria-current][href="#/${path}"]`).waitFor()
    await page.locator('main:not([aria-busy]) :is(table, form, .flow, .empty, .tree, .leaf, .level, .card)').first().waitFor({ state: 'attached' })
    await check(path)
  }
  seen.pages = paths.length
}

async function manageData() {
  await go('Export and import')
  await press('Create export')
  const [file] = await Promise.all([page.waitForEvent('download'), press('Download')])

  seen.backup = file.suggestedFilename()
  await press('Import')
  await text(/^Imported/)
  await go('Node drain')
  await field('Redirect to').fill('127.0.0.1:1')
  await press('Start drain')
  await press('Stop drain')
  await page.getByRole('cell', { name: 'running' }).waitFor()
  await go('Import from EMQX')
  await field('EMQX export').setInputFiles(plan.emqxExport)
  await press('Check')
  await text(/^Export of EMQX 5/)
  await check('import-report')
  await press('Import')
  await text(/^Imported \S+gz/)
}

async function visitAsViewer() {
  await press('Log out')
  await logIn('watcher', 'Watch-123')
  seen.viewerMenu = await page.locator('nav a.item').allTextContents()
  seen.viewerButtons = []
  for (const path of ['listeners', 'listeners/ssl:devices', 'rules', 'rules/temperatures', 'connectors', 'access', 'users', 'keys', 'clients/offline']) {
    await page.evaluate((hash) => { document.querySelector('main').remove(); location.hash = hash }, `#/${path}`)
    await page.locator('main:not([aria-busy])').waitFor()
    seen.viewerButtons.push(...await page.locator('main :is(button:enabled, a.button, .problem):visible').allTextContents())
  }
  await go('Change password')
  await fill({ 'Current password': 'Watch-123', 'New password': 'Watch-456', 'Repeat new password': 'Watch-456' })
  await press('Change password')
  await logIn('watcher', 'Watch-456')
}

run(async () => {
  const opened = await open()

  page = opened.page
  seen.errors = opened.errors
  page.on('request', (r) => r.url().startsWith(plan.url) || r.url().startsWith('blob:') || seen.otherHosts.push(r.url()))
  await page.goto(plan.url)
  await check('login')
  await logIn('admin', 'public')
  await page.locator('.health .tile', { hasText: 'Oldest backlog' }).getByText('none').waitFor()
  for (const step of [addListener, addRole, () => ask('connect'), addConnectorAndAction, addRule, handleDeadLetters, findOutage, plotValue,
    inspectClients, addOtherConnectors, useOtherEditors, checkRemainingPages, visitAsViewer, () => press('Log out'), () => logIn('admin', 'public'), manageData]) {
    try {
      await step()
    } catch (error) {
      throw new Error(`${step.name}: ${error.message}\n${JSON.stringify(seen)}\n${await page.locator('main').innerText()}`, { cause: error })
    }
  }
  await opened.browser.close()
  input.close()
  console.log(JSON.stringify(seen))
})
