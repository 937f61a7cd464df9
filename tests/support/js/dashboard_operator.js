// dashboard_operator.js PLAN - runs the scenario PLAN.scenario of test_dashboard_operator.py, with a colleague who uses the API.
// It prints "do STEP" and waits for a line when the test has to act. A failed assertion ends it with 1.
'use strict'
const assert = require('assert')
const readline = require('readline')
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const plan = JSON.parse(process.argv[2])
const input = readline.createInterface({ input: process.stdin })
const answers = input[Symbol.asyncIterator]()
const RULES = '/authorization/sources/built_in_database/rules'
const questions = []
let page, findings
let agrees = true

const ask = (step) => { console.log(`do ${step}`); return answers.next() }
const main = () => page.locator('main')
const field = (label) => page.getByLabel(label, { exact: true }).locator('visible=true').first()
const press = (name, within = page) => within.getByRole('button', { name, exact: true }).first().click()
const row = (name) => page.getByRole('row', { name })
const text = (what) => main().getByText(what).first().waitFor()
const rule = (permission, topic) => ({ permission, action: 'all', topic })

async function colleague(method, path, data) {
  const answer = await page.request.fetch(`${plan.url}api/v5${path}`, { method, data, headers: { authorization: plan.authorization } })

  assert(answer.ok(), await answer.text())
  return method === 'GET' ? answer.json() : undefined
}

async function visit(path) {
  await page.evaluate((hash) => {
    document.querySelector('main').remove()
    if (location.hash === hash) dispatchEvent(new Event('hashchange'))
    else location.hash = hash
  }, `#/${path}`)
  await page.locator('main:not([aria-busy])').waitFor()
}

async function fill(values) {
  for (const [label, value] of Object.entries(values)) await field(label).fill(value)
}

async function logIn(user = 'admin') {
  await page.locator('.login [name=username]').fill(user)
  await page.locator('.login [name=password]').fill(plan.password)
  await press('Log in')
  await page.locator('.login').waitFor({ state: 'detached' })
  await page.locator('nav').waitFor()
}

// Presses the button, declines its question, and returns that.
async function questionOf(name, within) {
  agrees = false
  await Promise.all([page.waitForEvent('dialog'), press(name, within)])
  agrees = true
  await page.locator('[aria-disabled=true]').waitFor({ state: 'detached' })
  return questions.at(-1)
}

async function refusedAtOnce(name, refusal, within) {
  const asked = questions.length

  await press(name, within)
  await text(refusal)
  assert.equal(questions.length, asked)
}

async function look(name, { showsError = false } = {}) {
  for (const [width, colorScheme] of [...plan.screenshots ? [[390, 'light'], [1366, 'dark']] : [], [390, 'dark'], [1366, 'light']]) {
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ colorScheme })
    findings.push(...(await layout(page)).filter((finding) => !showsError || !finding.startsWith('error:')).map((finding) => `${name}: ${finding}`))
    if (plan.screenshots) await page.screenshot({ path: `${plan.screenshots}/${name}-${width}-${colorScheme}.png` })
  }
  findings.push(...await accessibility(page))
}

async function refreshing() {
  await visit('banned')
  await text(/^As of /)
  await colleague('POST', '/banned', { as: 'clientid', who: 'first' })
  await row('first').waitFor()
  await fill({ Reason: 'half typed' })
  await press('Delete', row('first'))
  await text('Nobody is banned.')
  assert.equal(await field('Reason').inputValue(), 'half typed')

  await visit('keys')
  for (const name of ['one', 'two']) {
    await fill({ Name: name })
    await press('Create')
    await row(new RegExp(`^${name} `)).waitFor()
  }
  await press('Delete', row(/^one /))
  await row(/^one /).waitFor({ state: 'detached' })
  assert.equal(await page.getByText('Copy the secret now').count(), 2)
  await look('keys')

  await colleague('POST', '/connectors', { type: 'mqtt', name: 'self', server: plan.mqtt, username: 'plc', password: plan.password })
  await visit('connectors/connectors/mqtt:self')
  await main().getByText('connected', { exact: true }).waitFor()
  await fill({ Password: 'wrong' })
  await press('Save')
  await main().getByText('disconnected', { exact: true }).waitFor()
  assert.equal(await page.locator('[data-name=max_buffer_records], [data-name=overflow]').count(), 0)
  await look('connector')

  await visit('connectors/connectors/')
  await field('Type').selectOption('http')
  await fill({ Name: 'web', URL: plan.web })
  await press('Test')
  await text(/^The server answered HEAD with HTTP 401. Check the credentials/)
  await look('http-test')
  await press('Create')
  await row(/^http:web/).waitFor()
  await colleague('POST', '/actions', { type: 'http', name: 'in', connector: 'web', parameters: { path: 'in' } })
  await colleague('POST', '/rules', { id: 'in', sql: 'SELECT payload FROM "in"', actions: ['http:in'] })
  await colleague('POST', '/publish', { topic: 'in', payload: '1', qos: 1 })
  await visit('connectors/actions/http:in')
  await row(/no such machine/).waitFor()
  const letters = async () => (await colleague('GET', '/actions/http:in/failed')).data
  const [first] = await letters()

  await Promise.all([page.waitForResponse(/failed\/retry/), press('Retry')])
  while (!(await letters()).some(({ id }) => id !== first.id)) await page.waitForResponse(/failed\?limit/)
  await row(/no such machine/).waitFor()
  await look('dead-letter')
  await visit('connectors/connectors/http:web')
  await refusedAtOnce('Delete', 'Remove it from these first: action in.')
  await colleague('DELETE', '/rules/in')
}

async function plotting() {
  const publish = (values) => colleague('POST', '/publish/bulk', values.map((value) => ({ topic: 'oven', payload: String(value), qos: 1 })))

  await Promise.all([page.waitForResponse(/topic_explorer/), visit('explorer')])
  await publish([20])
  await main().getByTitle('oven').click()
  await text(/^peak 20$/)
  await publish([20, 99, 20, 20])
  await text(/^peak 99$/)
  await look('plot')
}

async function asking() {
  await visit('banned')
  await fill({ Value: 'historian' })
  assert.match(await questionOf('Ban'), /session is deleted, with 3 waiting messages/)
  for (const who of ['..', 'stays']) await colleague('POST', '/banned', { as: 'clientid', who })
  await visit('clients/gone')
  await look('gone-client')
  await press('Ban')
  await row('clientid gone').waitFor()
  await press('Delete', row('clientid ..'))
  await row('clientid ..').waitFor({ state: 'detached' })
  assert.deepEqual((await colleague('GET', '/banned')).data.map((ban) => ban.who).sort(), ['gone', 'stays'])
  await visit('clients/historian')
  assert.match(await questionOf('Unsubscribe'), /are deleted. The session has 3 waiting messages/)
  await visit('authentication')
  assert.match(await questionOf('Delete'), /deletes 2 logins.*connect without a login/s)
  await visit('export')
  await press('Create export')
  await text(/^Created mainspring-export/)
  await press('Import')
  await text(/^Imported /)
  assert.match(questions.at(-1), /Dry run: nothing was imported/)
  assert.match(await page.locator('.notices pre').textContent(), /unchanged/)
  await look('export')
  await visit('users/admin/local')
  await field('Role').selectOption('viewer')
  await press('Save')
  await text('This is the last administrator')
  await visit('users')
  await refusedAtOnce('Delete', 'admin is the last administrator', row(/^admin /))
  await visit('roles/client_historian')
  await fill({ 'Topic filter': 'other/#' })
  assert.match(await questionOf('Save'), /suspended[^]*historian has 3 waiting messages/)

  await visit('access')
  await fill({ Name: 'plc', 'Topic filter': 'plant/plc/cmd' })
  await field('Permission').selectOption('deny')
  await press('Add')
  await row(/plant\/plc\/cmd.*never applies.*role client_plc/).waitFor()
  assert.match(questions.at(-2), /never applies, because "allow all plant\/plc\/#" of the role client_plc/)
  assert.match(questions.at(-1), /hidden from plc, which may still publish to plant\/plc\/cmd by role client_plc/)
  await look('role-first')
  await colleague('PUT', `${RULES}/users/plc`, { rules: [rule('deny', 'lab/secret'), rule('allow', 'lab/#')] })
  await visit('access')
  assert.match(await questionOf('Delete', row('lab/secret')), /This opens lab\/secret/)
  await colleague('DELETE', `${RULES}/users/plc`)
}

async function saving() {
  const topics = async () => (await colleague('GET', `${RULES}/users/hmi`)).rules.map((r) => r.topic)

  await colleague('PUT', `${RULES}/users/hmi`, { rules: [rule('allow', 'a'), rule('allow', 'b')] })
  await visit('access')
  await fill({ Name: 'typing keeps the page as it is' })
  await colleague('PUT', `${RULES}/users/hmi`, { rules: [rule('deny', 'secret'), rule('allow', 'a'), rule('allow', 'b')] })
  await press('Delete', row('user hmi allow all b'))
  await row('user hmi deny all secret').waitFor()
  assert.deepEqual(await topics(), ['secret', 'a'])

  await visit('access/rules/user/hmi')
  await fill({ 'Topic filter': 'mine' })
  await colleague('PUT', `${RULES}/users/hmi`, { rules: [rule('deny', 'theirs')] })
  await press('Save')
  await text(/Somebody else has changed this[^]*deny all theirs/)
  assert.deepEqual([await topics(), await field('Topic filter').inputValue()], [['theirs'], 'mine'])
  await look('conflict', { showsError: true })

  await page.route('**/rules/users/hmi', async (route) => {    // a change between the page's read and its write
    if (route.request().method() === 'PUT') await colleague('PUT', `${RULES}/users/hmi`, { rules: [rule('deny', 'late')] })
    await route.continue()
  })
  await press('Save my version')
  await text('has just changed this')
  assert.deepEqual(await topics(), ['late'])
  await page.unroute('**/rules/users/hmi')

  await colleague('POST', '/rules', { id: 'r', sql: 'SELECT * FROM t' })
  await visit('rules/r')
  await fill({ Description: 'mine' })
  await colleague('DELETE', '/rules/r')
  await press('Save')
  await text('has deleted the rule r')
  assert.deepEqual((await colleague('GET', '/rules')).data, [])

  await visit('settings/mqtt')
  await fill({ 'Max topic levels': '77' })
  await page.evaluate(() => sessionStorage.setItem('token', 'expired'))
  await press('Save')
  await page.getByText('Log in again to go on').waitFor()
  await look('expired', { showsError: true })
  await logIn()
  await press('Save')
  await text('Saved.')
  assert.equal((await colleague('GET', '/configs/mqtt')).max_topic_levels, 77)
}

async function ordering() {
  await colleague('POST', `${RULES}/all`, { rules: [{ ...rule('allow', 'x'), qos: [1] }] })
  await colleague('PUT', `${RULES}/clients/panel`, { rules: [rule('allow', 'plant/#'), rule('deny', 'plant/secret')] })
  await colleague('POST', '/users', { username: 'guard', password: plan.password, role: 'administrator', scopes: ['access_control'] })
  await press('Log out')
  await logIn('guard')
  await visit('access')
  assert.deepEqual(await page.locator('td[data-label="Applies to"]').allTextContents(), ['client panel', 'client panel', 'user hmi', 'everybody '])
  await row(/plant\/secret.*never applies/).waitFor()
  await row(/everybody.*qos 1/).waitFor()
  await look('rules')
  assert.match(await questionOf('Delete', row(/^built_in_database/)), /those of 1 client ID, of 1 user/)
  await row(/never applies/).getByRole('link', { name: 'Edit' }).click()
  await page.getByRole('button', { name: 'Move up' }).last().click()
  await press('Save')
  await row('client panel deny').waitFor()
  assert.equal(await page.getByText('never applies').count(), 0)
  await visit('roles/client_plc')
  await press('Add rule')
  await page.getByLabel('Topic filter').last().fill('more/#')
  await press('Save')
  await text('allow all more/#')
  const firstRole = async () => (await colleague('GET', '/authorization/roles'))[0].name
  const [first, second] = (await colleague('GET', '/authorization/roles')).map((role) => role.name)

  await press('Down', row(new RegExp(`^${first} `)))
  await row(new RegExp(`^${second} .* 1 Down`)).waitFor()
  assert.equal(await firstRole(), second)
  await look('roles')
  assert.match(await questionOf('Delete', row(/^client_historian/)), /the sources then decide/)
  await press('Delete', row(/^client_historian/))
  await row(/^client_historian/).waitFor({ state: 'detached' })

  await visit('access/sources/')
  await field('Type').selectOption('file')
  await fill({ Rules: '{allow, {user, "a"}, all, ["a/#"]}.\n\n{allow, everybody}.\n{deny, all}.' })
  await press('Create')
  await text(/^Line 3: /)
  assert.equal(await page.locator('.numbered pre').textContent(), '1\n2\n3\n4')
  await look('acl-file', { showsError: true })
  await press('Log out')
  await logIn()
}

async function units() {
  await visit('settings/mqtt')
  await fill({ 'Max packet size': '10' })
  await press('Save')
  await text('Saved.')
  assert.equal((await colleague('GET', '/configs/mqtt')).max_packet_size, '10MB')
  await field('Unit of Max packet size').selectOption('B')
  await press('Save')
  await text('no CONNECT fits')
  await look('units', { showsError: true })

  await colleague('PUT', '/queues/config', { enable: true })
  await visit('queues')
  await fill({ Name: 'jobs', 'Topic filter': 'jobs/#', Retention: '3' })
  assert(await field('Unit of retention').evaluate((select) => select.validity.valueMissing))
  await field('Unit of retention').selectOption('d')
  await press('Create')
  await main().getByRole('link', { name: 'jobs' }).click()
  await text('3 d')
  await fill({ 'New retention': '1,5' })
  assert(await field('Unit of retention').isVisible())
  assert.match(await field('New retention').evaluate((input) => input.validationMessage), /without a comma/)
  await fill({ 'New retention': '5ms' })
  await refusedAtOnce('Change retention', /^Retention: must be at least 1s/)
  await fill({ 'New retention': '4h' })
  await colleague('PUT', '/queue/jobs', { ...await colleague('GET', '/queue/jobs'), data_retention_period: '7d' })
  await refusedAtOnce('Change retention', /Somebody else has changed this[^]*Retention[^]*7 d/)
  await press('Save my version')
  await text('4 h')
  assert.match(questions.at(-1), /from 7 d to 4h\? Older messages are deleted: now 0 of 0/)
  await look('queue')
}

async function finishing() {
  await visit('certificates')
  await fill({ 'Name (bundle_name)': 'plant' })
  await press('Upload')
  await text('Choose a certificate chain')
  await field('Certificate chain').setInputFiles(plan.pfx)
  await press('Upload')
  await row(/bundle plant/).first().waitFor()
  await fill({ 'Name (bundle_name)': 'plant' })
  await field('Certificate chain').setInputFiles(plan.pfx)
  assert.match(await questionOf('Upload'), /replaces it for good/)

  await visit('tables')
  await fill({ Name: 'limits', 'Key column': 'device', 'Columns with numbers': 'most' })
  await field('CSV file').setInputFiles({ name: 'limits.csv', mimeType: 'text/csv', buffer: Buffer.from('device,name,most\nplc01,Press,5\nplc02,Saw,6\n') })
  await press('Upload')
  await row(/^limits/).waitFor()
  await look('tables')
  await main().getByRole('link', { name: 'limits' }).click()
  await row('plc01 Press').getByRole('link', { name: 'Edit' }).click()
  await fill({ most: '7.5' })
  await look('row-form')
  await press('Save')
  await row('plc01 Press 7.5').waitFor()
  await main().getByRole('link', { name: 'Add row' }).click()
  await fill({ device: 'plc02', name: 'Oven', most: '9' })
  await press('Save')
  await text('has a row plc02 already')
  await fill({ device: 'plc03' })
  await press('Save')
  await press('Delete', row('plc02 Saw'))
  await row('plc02 Saw').waitFor({ state: 'detached' })
  assert.deepEqual((await colleague('GET', '/lookup_tables/limits/rows')).data, [{ device: 'plc01', name: 'Press', most: 7.5 }, { device: 'plc03', name: 'Oven', most: 9 }])
  await look('rows')
  await visit('tables')
  await fill({ Name: 'limits', 'Key column': 'device' })
  await field('CSV file').setInputFiles({ name: 'limits.csv', mimeType: 'text/csv', buffer: Buffer.from('device;most\nplc01;1,250\n') })
  await press('Upload')
  await text('the comma is read as a decimal mark')
  await visit('tables/limits')
  await text('most (number)')

  await colleague('POST', '/rules', { id: 'broken', sql: 'SELECT payload.t AS t FROM "broken"', actions: [] })
  await colleague('POST', '/publish', { topic: 'broken', payload: '{', qos: 1 })
  await visit('rules/broken')
  await page.getByRole('heading', { name: 'Dead letters' }).waitFor()
  await look('rule-dead-letters')
  await colleague('PUT', '/rules/broken', { sql: 'SELECT payload FROM "broken"' })
  await press('Retry all')
  await page.getByRole('heading', { name: 'Dead letters' }).waitFor({ state: 'detached' })
  assert.equal((await colleague('GET', '/rules/broken/metrics')).metrics.passed, 1)
  await colleague('DELETE', '/rules/broken')

  await visit('rules/')
  await field('Start from an example').selectOption('Readings with their asset')
  await look('example')
  await press('Create the table')
  await text('It is created')
  for (const [example, result] of [['A threshold', '"temp": 95'], ['An average per minute', '"temp": 75'], ['Readings with their asset', '"asset": "Press 1"'], ['OEE per line and shift', '"parts": 1']]) {
    await field('Start from an example').selectOption(example)
    await press('Test with the sample')
    await page.getByRole('status').getByText(result).waitFor()
  }

  for (const topic of ['hall/b/oven', 'hall/a/oven', 'hall/a/press']) await colleague('POST', '/publish', { topic, payload: '1', qos: 1, retain: true })
  await visit('retained?topic=oven')
  assert.deepEqual(await page.locator('td[data-label=Topic]').allTextContents(), ['hall/a/oven', 'hall/b/oven'])
  await look('retained')
  await press('Delete all that were found')
  await text('No retained messages found.')
  assert.deepEqual((await colleague('GET', '/mqtt/retainer/messages?topic=hall/%23')).data.map((m) => m.topic), ['hall/a/press'])

  await visit('users')
  await fill({ 'User name': 'guard', Password: 'Other-456' })
  assert.equal(await field('Role').inputValue(), 'viewer')
  await press('Add')
  await text('This name is taken.')
  await visit('users/guard/local')
  await field('Role').selectOption('viewer')
  await main().getByRole('checkbox', { name: 'Limit to scopes' }).uncheck()
  await colleague('PUT', '/users/guard', { scopes: ['audit'] })
  await refusedAtOnce('Save', /Somebody else has changed this[^]*audit/)
  await fill({ 'New password': 'Other-456' })
  await press('Set password')
  await text('guard has a new password')

  await visit('audit?source=guard&http_method=put&like_operation_id=roles')
  await row(/guard.*client_plc/).waitFor()
  assert.deepEqual([...new Set(await page.locator('td[data-label=User]').allTextContents())], ['guard'])
  await look('audit')
  for (const path of plan.screenshots ? ['admit', 'authentication', 'banned', 'certificates', 'clients/historian', 'devices/', 'drain', 'alarms', 'rules', 'users', 'users/guard/local'] : []) {
    await visit(path)
    await look(`page-${path.replaceAll('/', '-')}`)
  }
}

async function losingNodes() {
  await visit('drain')
  assert.doesNotMatch(await questionOf('Start drain'), /last node/)
  for (const node of plan.nodes.slice(1)) await colleague('POST', `/load_rebalance/${node}/evacuation/start`, {})
  await field('Node').selectOption(plan.nodes[0])
  assert.match(await questionOf('Start drain'), /last node in service/)
  await visit('overview')
  await text('3 of 3 running, 2 draining')
  await look('draining')
  await page.setViewportSize({ width: 390, height: 800 })
  assert((await page.getByRole('heading', { name: 'Needs attention' }).boundingBox()).y < 300)
  await page.setViewportSize({ width: 1366, height: 800 })
  await visit('nodes')
  await ask('stop')
  await row(/^n3@\S+ stopped/).waitFor()
  await look('nodes')
  await visit('overview')
  await page.locator('.missing').waitFor()
  await ask('start')
  await page.locator('.missing').waitFor({ state: 'detached' })
}

async function connecting() {
  for (const [type, values] of Object.entries(plan.connectors)) {
    await visit('connectors/connectors/')
    await field('Type').selectOption(type)
    await page.locator('main details').evaluateAll((folds) => folds.forEach((fold) => { fold.open = true }))
    await fill({ Name: 'typed', ...values })
    await press('Test')
    await text(/^The test succeeded\. .* not checked/)
    if (plan.screenshots) await look(type)
    await press('Create')
    await row(new RegExp(`^${type}:typed connected`)).waitFor()
  }
  await visit('authentication/')
  await field('Type').selectOption('password_based:ldap')
  await fill(plan.ldap)
  await press('Create')
  await row(/^password_based:ldap.* connected/).waitFor()
}

const SCENARIOS = { single: [refreshing, plotting, asking, saving, ordering, units, finishing], cluster: [losingNodes], servers: [connecting] }

run(async () => {
  const opened = await open()

  page = opened.page
  findings = opened.errors
  page.removeAllListeners('dialog')
  page.on('dialog', (dialog) => {
    questions.push(dialog.message())
    return agrees ? dialog.accept() : dialog.dismiss()
  })
  await page.goto(plan.url)
  await logIn()
  for (const step of SCENARIOS[plan.scenario]) {
    await step().catch(async (error) => { throw new Error(`${step.name}: ${error.stack}\n${findings}\n${await page.locator('body').innerText()}`) })
  }
  assert.equal(findings.join('\n'), '')
  await opened.browser.close()
  input.close()
})
