// dashboard_data_path.js URL MODBUS_ADDRESS FOLDER - reads the data path, adds a PLC and a first site by form, follows the addresses of merged
// pages, and prints what it saw as JSON. Screenshots go to FOLDER, unless it is empty.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, modbusAddress, folder] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors, former: {} }

  async function check(name) {
    errors.push(...await accessibility(page), ...await layout(page))
    if (folder) await page.screenshot({ path: `${folder}/${name}.png`, fullPage: true })
  }

  await page.goto(url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  await page.locator('[data-key="rule/first"]').dispatchEvent('click') // the button is replaced whenever its rate changes
  await page.waitForFunction(() => window.Chart?.getChart(document.querySelector('.chart canvas'))?.data.datasets[0].data.length >= 2)
  seen.history = await page.evaluate(() => window.Chart.getChart(document.querySelector('.chart canvas')).data.datasets[0].data)
  seen.edges = await page.locator('.edges path').evaluateAll((edges) => edges.map((edge) => `${edge.dataset.from} ${edge.dataset.to}`).sort())
  await check('data-path')

  await go(page, 'Devices')
  await page.getByRole('link', { name: 'Add device' }).click()
  await page.locator('[data-name=topic] input').waitFor() // the list of devices has a field Driver too
  await page.getByLabel('Driver').selectOption('modbus')
  await page.locator('[data-name=name] input').fill('press')
  await page.locator('[data-name=topic] input').fill('plant/press')
  await page.getByLabel('Device address').fill(modbusAddress)
  await page.locator('[data-name=tags]').getByRole('button', { name: /^Add/ }).click()
  await page.getByLabel('Tag name').fill('speed')
  await page.getByLabel('Tag address').fill('3')
  await check('new-device')
  await page.getByRole('button', { name: 'Add device' }).click()
  await page.getByRole('cell', { name: 'good', exact: true }).waitFor()
  seen.tag = await page.locator('tbody tr').innerText()
  await check('device')
  await page.getByRole('button', { name: 'Remove device' }).click()
  await page.getByText('No device is configured.').waitFor()

  await go(page, 'Sites')
  await page.getByLabel('Address that gateways connect to').fill('cloud.example.com:8883')
  await page.locator('main input[name=name]').fill('bern')
  await page.getByRole('button', { name: 'Add site' }).click()
  seen.command = await page.locator('main pre', { hasText: 'ms1_' }).textContent()
  await page.getByRole('link', { name: 'bern', exact: true }).waitFor()
  await check('first-site')

  for (const path of ['flow', 'topics', 'federation']) {
    await page.evaluate((hash) => { document.querySelector('main').remove(); location.hash = hash }, `#/${path}`)
    seen.former[path] = await page.locator('main h1').textContent()
  }
  console.log(JSON.stringify(seen))
  await browser.close()
})
