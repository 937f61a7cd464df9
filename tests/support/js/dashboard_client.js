// dashboard_client.js URL PASSWORD [FOLDER] - traces, disconnects, kicks and bans clients from their pages, and opens "New connector".
// Prints what it saw as JSON, and saves screenshots to FOLDER.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

run(async () => {
  const [url, password, folder] = process.argv.slice(2)
  const { browser, page, errors } = await open()
  const seen = { errors, questions: [] }
  const main = page.locator('main')

  async function check(name) {
    errors.push(...await accessibility(page), ...await layout(page))
    if (folder) await page.screenshot({ path: `${folder}/${name}.png` })
  }

  async function openClient(clientid) {
    await go(page, 'Clients')
    await main.getByRole('link', { name: clientid, exact: true }).click()
    await main.getByRole('heading', { name: 'Message queue' }).waitFor()
  }

  async function press(clientid, name, nextPage) {
    await openClient(clientid)
    await main.getByRole('button', { name, exact: true }).click()
    await page.waitForURL(`**/#/${nextPage}`)
  }

  page.on('dialog', (dialog) => seen.questions.push(dialog.message()))
  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill(password)
  await page.keyboard.press('Enter')

  await openClient('line 1/oven')
  await check('client')
  await main.getByRole('link', { name: 'Trace' }).click()
  await main.getByRole('button', { name: 'Start trace' }).click()
  await main.getByText('clientid line 1/oven').waitFor()
  await check('client-trace')
  await press('line 1/oven', 'Disconnect', 'clients')
  await press('panel', 'Disconnect', 'clients')
  await press('historian', 'Kick', 'clients')
  await press('intruder', 'Ban', 'banned')
  await main.getByRole('cell', { name: 'intruder' }).waitFor()
  await check('client-ban')

  await go(page, 'Connectors')
  await main.getByRole('link', { name: 'Create connector' }).click()
  const type = main.getByLabel('Type', { exact: true })

  seen.type = await type.inputValue()
  seen.fields = await main.locator('.setting').count()
  seen.types = await type.evaluate((select) => [...select.options].map((option) => option.value))
  await check('new-connector')
  await type.selectOption('http')
  await main.getByLabel('Name', { exact: true }).waitFor()
  console.log(JSON.stringify(seen))
  await browser.close()
})
