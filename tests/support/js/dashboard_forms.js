// dashboard_forms.js URL ADDRESS [FOLDER] - fills in forms with alternatives, and makes a Parquet action inside the rule editor.
// The connectors point at ADDRESS, where nothing listens. Prints what it saw as JSON; screenshots go to FOLDER.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, address, folder] = process.argv
const seen = { findings: [], questions: [] }
let page
let agrees = true

const scope = () => page.locator('dialog, main:not(:has(dialog))')
const field = (label) => scope().getByLabel(label, { exact: true }).locator('visible=true')
const press = (name) => scope().getByRole('button', { name, exact: true }).click()
const link = (name) => page.locator('main').getByRole('link', { name, exact: true })
const labels = () => scope().locator('.setting > label:visible').allTextContents()

async function fill(values) {
  for (const [label, value] of Object.entries(values)) await field(label).fill(value)
}

async function check(name) {
  seen.findings.push(...await accessibility(page))
  for (const [width, colorScheme] of [[390, 'dark'], [1366, 'light']]) {
    await page.setViewportSize({ width, height: 800 })
    await page.emulateMedia({ colorScheme })
    seen.findings.push(...await layout(page))
    if (folder) await page.screenshot({ path: `${folder}/${name}-${width}.png` })
  }
}

async function refuse(step) {
  agrees = false
  await Promise.all([page.waitForEvent('dialog'), step()])
  agrees = true
}

async function firstStep() {
  await link('Admit a first client').click()
  await field('Topics that it may use').waitFor()
}

async function eventHubs() {
  await go(page, 'Connectors')
  await link('Create connector').click()
  await field('Type').selectOption('azure_event_hub_producer')
  seen.byString = await labels()
  await field('Log in with').selectOption('Microsoft Entra ID')
  seen.byEntra = await labels()
  seen.required = await scope().locator('.setting:has(> [aria-required]) > label:visible').allTextContents()
  await fill({ 'Client secret': 'of the other alternative' })
  await check('event-hubs')
  await field('Log in with').selectOption('Connection string')
  await fill({ Name: 'hub', 'Connection string': `Endpoint=sb://${address}/;SharedAccessKeyName=send;SharedAccessKey=a2V5` })
  await scope().getByText('More settings', { exact: true }).click()
  await fill({ 'Bootstrap hosts': address })
  await press('Create')
  await link('azure_event_hub_producer:hub').click()
  await press('Save')
  await page.getByText('Saved.').waitFor()
  await refuse(() => press('Disable'))
}

async function ruleWithParquet() {
  await go(page, 'Rules')
  await link('Create rule').click()
  await page.locator('.CodeMirror').click()
  await page.keyboard.press('Control+A')
  await page.keyboard.insertText('SELECT timestamp AS ts, clientid, payload.temp AS temp, payload.temp > 20 AS warm FROM "plant/#" ')
  await refuse(() => page.locator('nav').getByRole('link', { name: 'Connectors' }).click())
  await fill({ 'Rule ID': 'readings' })
  await press('Create action')
  await page.locator('dialog').waitFor()
  await field('Type').selectOption('azure_data_lake')
  await fill({ Name: 'lake', 'Account name': 'plant', 'Account key': 'a2V5' })
  await scope().getByText('More settings', { exact: true }).click()
  await fill({ Endpoint: `http://${address}/plant` })
  await press('Create')
  await fill({ Container: 'plant', Name: 'files' })
  await page.locator('[data-name=container] [data-name=type] select').first().selectOption('parquet')
  await field('Column').first().scrollIntoViewIfNeeded()
  await check('parquet')
  await refuse(() => press('Cancel'))
  await press('Create')
  await page.locator('dialog').waitFor({ state: 'detached' })
  await press('Save')
  await link('readings').waitFor()
  await go(page, 'Connectors')
  await link('azure_data_lake:files').click()
  await field('Column type').nth(2).selectOption('Whole number')
  await press('Save')
  await page.getByText('Saved.').waitFor()
}

async function ruleExample() {
  await go(page, 'Rules')
  await link('Create rule').click()
  await page.locator('.CodeMirror').waitFor()
  await page.getByLabel('Start from an example').selectOption('Readings with their asset')
  await page.locator('.CodeMirror', { hasText: 'LEFT JOIN assets' }).waitFor()
}

async function otherNames() {
  seen.otherNames = {}
  await go(page, 'Connectors')
  await link('Create connector').click()
  await field('Type').selectOption('azure_iot_hub')
  seen.iotHub = await labels()
  for (const type of ['alloydb', 'cockroachdb', 'redshift', 'matrix', 'confluent_producer', 'aws_timestream', 'datalayers', 'doris']) {
    await field('Type').selectOption(type)
    seen.otherNames[type] = (await labels())[1]
  }
  await fill({ Name: 'store', Server: address, Database: 'plant' })
  await press('Create')
  await link('doris:store').waitFor()
}

async function algorithms() {
  await go(page, 'Authentication')
  await link('Create authenticator').click()
  for (const type of ['jwt', 'scram:built_in_database']) {
    await field('Type').selectOption(type)
    seen[type] = await field('Algorithm').evaluate((select) => [...select.options].map((option) => option.value).filter(Boolean))
  }
}

async function settings() {
  await go(page, 'Settings')
  await scope().getByText('More settings', { exact: true }).waitFor()
  await fill({ 'Search all settings': 'mqueue qos0' })
  await link('MQTT › Queue QoS 0 messages').click()
  await page.locator('[data-name=mqueue_store_qos0] input:focus').waitFor()
  await field('Section').selectOption('Azure Key Vault')
  await field('Method').selectOption('managed_identity')
  await fill({ 'Client ID': 'broker' })
  await check('key-vault')
  await press('Save')
  await page.getByText('Saved.', { exact: true }).waitFor()
  await field('Section').selectOption('Dashboard')
  await fill({ 'Sample interval': '20s' })
  await press('Save')
  seen.savedForRestart = await page.getByRole('status').filter({ hasText: 'Saved' }).textContent()
  await field('Section').selectOption('Statistics')
  await page.getByText('The settings of this section have no effect.').waitFor()
  await field('Section').selectOption('durable')
  await fill({ Shards: '7' })
  await press('Save')
  await page.getByText('Saved. An existing store cannot change: Shards.', { exact: true }).waitFor()
}

run(async () => {
  const opened = await open()

  page = opened.page
  seen.errors = opened.errors
  page.removeAllListeners('dialog')
  page.on('dialog', (dialog) => {
    seen.questions.push(dialog.message().split(' ')[0])
    return agrees ? dialog.accept() : dialog.dismiss()
  })
  await page.goto(url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  for (const step of [firstStep, eventHubs, ruleWithParquet, otherNames, algorithms, settings, ruleExample]) {
    await step().catch(async (error) => { throw new Error(`${step.name}: ${error.message}\n${JSON.stringify(seen)}\n${await scope().innerText()}`) })
  }
  await opened.browser.close()
  console.log(JSON.stringify(seen))
})
