// dashboard_saving.js PLAN - saves through the dashboard of one node, while a second operator uses the API of another.
'use strict'
const assert = require('assert')
const { open, run } = require('./browser')
const { layout } = require('./page_checks')

const plan = JSON.parse(process.argv[2])
const questions = []
let page
let agrees = false

const field = (label) => page.getByLabel(label, { exact: true }).locator('visible=true').first()
const press = (name) => page.getByRole('button', { name, exact: true }).first().click()
const idle = () => page.locator('[aria-disabled=true]').waitFor({ state: 'detached' })
const rule = (permission, topic) => ({ permission, action: 'all', topic })

async function colleague(method, path, data) {
  const answer = await page.request.fetch(`${plan.other}api/v5${path}`, { method, data, headers: { authorization: plan.authorization } })

  assert(answer.ok(), await answer.text())
  return method === 'GET' ? answer.json() : undefined
}

async function visit(path) {
  await page.evaluate((hash) => {
    document.querySelector('main').remove()
    location.hash = hash
  }, `#/${path}`)
  await page.locator('main:not([aria-busy])').waitFor()
}

async function questionOf(name) {
  await Promise.all([page.waitForEvent('dialog'), press(name)])
  await idle()
  return questions.at(-1)
}

async function look(name) {
  for (const [width, colorScheme] of [[390, 'dark'], [1366, 'light']]) {
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ colorScheme })
    assert.deepEqual((await layout(page)).filter((finding) => !finding.startsWith('error:')), [])
    if (plan.screenshots) await page.screenshot({ path: `${plan.screenshots}/saving-${name}-${width}.png` })
  }
}

async function refusalAtItsField() {
  const setting = page.locator('[data-name=encryption] [data-name=enable]')

  await visit('settings/durable')
  await page.evaluate(() => document.querySelectorAll('main details').forEach((fold) => { fold.open = true }))
  await setting.locator('input').check()
  await press('Save')
  await setting.getByText(/would not start again/).waitFor()
  await look('encryption')
  assert.equal((await colleague('GET', '/configs/durable')).encryption.enable, false)

  await visit('banned')
  await field('Value').fill('no address')
  await field('Type').selectOption('peerhost')
  await press('Ban')
  await page.locator('form:has([name=who][aria-invalid]) + .problem').getByText('The value does not fit the type').waitFor()
  await look('ban')
}

async function consequences() {
  const sql = "SELECT schema_decode('reading', payload) AS speed FROM t"

  await colleague('POST', '/schema_registry', { name: 'reading', type: 'json', source: '{}' })
  await visit('schemas')
  await colleague('POST', '/rules', { id: 'r', sql, actions: [{ function: 'republish', args: { topic: 'out', payload: '${speed}' } }] })
  assert.match(await questionOf('Delete'), /Delete the schema reading\? Rule r: there is no schema/)
  await colleague('GET', '/schema_registry/reading')

  await visit('rules/r')
  await page.locator('.CodeMirror').evaluate((editor, text) => editor.CodeMirror.setValue(text), sql.replace('speed', 'rpm'))
  assert.match(await questionOf('Save'), /Rule r: .*\$\{speed\}/)
  assert.equal((await colleague('GET', '/rules/r')).sql, sql)

  await visit('exhook/')
  await field('Name').fill('hook')
  await field('URL').fill(plan.silent)
  assert.match(await questionOf('Create'), /does not answer.*every client is refused/)
  assert.deepEqual(await colleague('GET', '/exhooks'), [])

  await colleague('PUT', '/configs/federation', { ...await colleague('GET', '/configs/federation'), fleet: { server: '127.0.0.1:8883' } })
  await visit('sites')
  await field('Name').fill('plant')
  await press('Add site')
  await page.getByText('mainspring-edge join').waitFor()
  await idle()
  assert.match(await questionOf('Add site'), /token then stops working/)
}

// Presses the button of the row, agrees, and returns all questions.
async function questionsOf(row, name) {
  const before = questions.length

  await Promise.all([page.waitForEvent('dialog'), page.getByRole('row', { name: row }).getByRole('button', { name, exact: true }).click()])
  await idle()
  return questions.slice(before)
}

async function oneQuestion() {
  agrees = true
  await colleague('POST', '/authentication', { mechanism: 'password_based', backend: 'built_in_database' })
  await visit('authentication')
  assert.equal((await questionsOf('password_based:built_in_database', 'Disable')).length, 1)
  assert.equal((await colleague('GET', '/authentication'))[0].enable, false)

  await visit('access')
  assert.equal((await questionsOf(/^built_in_database/, 'Disable')).length, 1)
  assert.equal((await colleague('GET', '/authorization/sources/built_in_database')).enable, false)

  await colleague('POST', '/listeners', { type: 'tcp', name: 'spare', bind: '127.0.0.1:0' })
  await visit('listeners')
  assert.equal((await questionsOf('tcp:spare', 'Delete')).length, 1)
  assert(!(await colleague('GET', '/listeners')).some(({ id }) => id === 'tcp:spare'))
}

async function actionWhoseRuleIsGone() {
  await colleague('POST', '/connectors', { type: 'http', name: 'mes', url: plan.silent })
  await colleague('POST', '/actions', { type: 'http', name: 'mes', connector: 'mes', parameters: { path: '/' } })
  await colleague('POST', '/rules', { id: 'gone', sql: 'SELECT * FROM t', actions: ['http:mes'] })
  await visit('connectors/actions/http:mes')
  await colleague('DELETE', '/rules/gone')
  assert.match(await questionOf('Delete'), /^Delete http:mes/)
  await page.waitForURL(/#\/connectors$/)
  assert.deepEqual(await colleague('GET', '/actions'), [])
}

async function conflict() {
  const path = '/authorization/sources/built_in_database/rules/users/hmi'
  const topics = async () => (await colleague('GET', path)).rules.map((r) => r.topic)
  const saveIntoConflict = async () => {
    await field('Topic filter').press('Enter')
    await idle()
    return page.locator('.problem .version').allTextContents()
  }

  agrees = true
  await colleague('POST', '/authorization/sources', { type: 'built_in_database' })
  await colleague('PUT', path, { rules: [rule('allow', 'first')] })
  await visit('access/rules/user/hmi')
  await field('Topic filter').fill('mine')
  await colleague('PUT', path, { rules: [rule('deny', 'secret'), rule('allow', 'first')] })
  for (let i = 0; i < 2; i++) assert.deepEqual(await saveIntoConflict(), ['deny all secret\nallow all first', 'allow all mine'])
  await look('conflict')
  await field('Topic filter').fill('first')
  assert.deepEqual(await saveIntoConflict(), ['deny all secret\nallow all first', 'allow all first'])
  assert.deepEqual(await topics(), ['secret', 'first'])
  await press('Save my version')
  await page.waitForURL(/access$/)
  assert.match(questions.at(-1), /secret/)
  assert.deepEqual(await topics(), ['first'])

  await visit('access/rules/user/hmi')
  await field('Topic filter').fill('mine')
  await colleague('PUT', path, { rules: [rule('allow', 'theirs')] })
  await saveIntoConflict()
  await press('Keep their version')
  await page.waitForFunction(() => [...document.querySelectorAll('main input')].some((input) => input.value === 'theirs'))
  assert.deepEqual(await topics(), ['theirs'])
}

run(async () => {
  const opened = await open()

  page = opened.page
  page.removeAllListeners('dialog')
  page.on('dialog', (dialog) => {
    questions.push(dialog.message())
    return agrees ? dialog.accept() : dialog.dismiss()
  })
  await page.goto(plan.url)
  await page.locator('.login [name=username]').fill('admin')
  await page.locator('.login [name=password]').fill(plan.password)
  await press('Log in')
  await page.locator('main:not([aria-busy])').waitFor()
  await refusalAtItsField()
  await consequences()
  await conflict()
  await oneQuestion()
  await actionWhoseRuleIsGone()
  assert.deepEqual(opened.errors, [])
  await opened.browser.close()
})
