// dashboard_first_jobs.js JSON - admits and removes clients, and adds, browses and edits an OPC UA device. Prints what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')
const { layout } = require('./page_checks')

const given = JSON.parse(process.argv[2])

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors }
  const press = (name) => page.getByRole('button', { name, exact: true }).click()
  const visit = (path) => page.evaluate((hash) => { location.hash = hash }, `#/${path}`)
  const setting = (name) => page.locator(`[data-name=${name}] input`).first()
  const tags = page.locator('section', { has: page.getByRole('heading', { name: 'Tags', exact: true }) })

  async function look(name, text) {
    await page.locator('main').getByText(text).first().waitFor()
    errors.push(...await layout(page))
    if (given.folder) await page.screenshot({ path: `${given.folder}/jobs-${name}.png`, fullPage: true })
  }

  await page.goto(given.url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill(given.admin)
  await page.keyboard.press('Enter')
  await page.locator('.attention a', { hasText: /^the certificate .*\(certificate_expiry/ }).first().waitFor()
  await look('overview', 'of plant/# wait for')
  seen.tileRows = await page.locator('.health .tile').evaluateAll((all) => new Set(all.map((tile) => tile.offsetTop)).size)
  await go(page, 'Alarms')
  await look('alarms', 'certificate_expiry')
  await visit('missing-data?topic=plant/t')
  await look('receivers', 'subscriber historian')
  await visit('rules/copy')
  await press('Test with the sample')
  await look('rule', 'never has a value')

  await go(page, 'Authorization')
  await look('authorization', 'until deny is saved')
  await press('Deny there too')
  await page.getByText('If no rule matches:').waitFor()

  await go(page, 'Admit a client')
  await page.getByLabel('Name').fill(given.device)
  await page.getByLabel('Login').selectOption('certificate')
  await page.getByLabel('CA of the clients').setInputFiles(given.ca)
  await look('admit-form', 'a listener of their own')
  await press('Admit')
  await page.getByRole('cell', { name: given.device, exact: true }).waitFor()
  await page.getByLabel('Name').fill('reader')
  await page.getByLabel('Access', { exact: true }).selectOption('subscribe')
  await press('Admit')
  seen.password = await page.locator('dd code').textContent()
  const reader = page.getByRole('row', { name: 'Only subscribe' })

  await reader.waitFor()
  await look('admit', 'reader is admitted')
  await reader.getByRole('button', { name: 'Remove' }).click()
  await reader.waitFor({ state: 'detached' })

  await visit('devices/')
  for (const [name, value] of Object.entries({ name: 'press', topic: 'hall/press', endpoint: given.endpoint, username: given.username, password: given.password })) {
    await setting(name).fill(value)
  }
  await press('Add device')
  await press('Trust this certificate')
  await page.getByText('online', { exact: true }).waitFor()
  await press('Browse')
  for (const folder of ['PLC', 'Line']) await page.locator('.address-tree summary').getByText(folder, { exact: true }).click()
  await page.getByLabel('Speed').check()
  await page.getByLabel('Count').check()
  await look('browse', '12.5')
  await press('Add as tags')
  await tags.getByRole('cell', { name: '4711', exact: true }).waitFor()
  await look('tags', 'New tags: 2.')

  await page.getByRole('link', { name: 'Edit device' }).click()
  await setting('topic').first().fill('line/press')
  await look('edit', 'Tag address')
  await page.getByRole('button', { name: 'Remove' }).last().click()
  await setting('name').fill('kept')
  await press('Save')
  await tags.getByRole('row', { name: /kept.*good/ }).waitFor()
  const csv = '\ufeffname;address;scale;colour\r\nhalf;"ns=3;s=""Line"".""Count""";0,5;red\r\n'

  await page.getByLabel('Tags file (CSV)').setInputFiles({ name: 'tags.csv', mimeType: 'text/csv', buffer: Buffer.from(csv) })
  await press('Upload')
  await tags.getByRole('row', { name: /half.*2355\.5/ }).waitFor()
  await look('upload', 'colour')
  await visit('refusals')
  await look('refusals', 'Rule failed')
  await visit('certificates')
  await look('certificates', 'no trusted CA has signed it')
  console.log(JSON.stringify(seen))
  await browser.close()
})
