// dashboard_new_devices.js URL FORMS FOLDER [OWNER] - adds a device for each entry { driver: { label: value } } of the JSON text FORMS, waits for its
// first good reading, and prints the faults of the pages as JSON. Screenshots go to FOLDER, unless it is empty. In a cluster, the list
// must then show a node that matches OWNER.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, forms, folder, owner] = process.argv

run(async () => {
  const { browser, page, errors } = await open()

  async function check(name) {
    errors.push(...await accessibility(page), ...await layout(page))
    if (folder) await page.screenshot({ path: `${folder}/${name}.png`, fullPage: true })
  }

  await page.goto(url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  for (const [driver, fields] of Object.entries(JSON.parse(forms))) {
    await go(page, 'Devices')
    await page.getByRole('link', { name: 'Add device' }).click()
    await page.locator('[data-name=topic] input').waitFor() // the list of devices has a field Driver too
    await page.getByLabel('Driver').selectOption(driver)
    await page.locator('[data-name=name] input').fill(driver)
    await page.locator('[data-name=topic] input').fill(`plant/${driver}`)
    await page.locator('[data-name=tags]').getByRole('button', { name: /^Add/ }).click()
    for (const [label, value] of Object.entries({ 'Tag name': 'value', ...fields })) await page.getByLabel(new RegExp(`^${label}`)).fill(value)
    await check(`new-${driver}`)
    await page.getByRole('button', { name: 'Add device' }).click()
    if (driver === 'opcua') await page.getByRole('button', { name: 'Trust this certificate' }).click()
    await page.getByRole('cell', { name: /^good/ }).waitFor()
    await check(driver)
  }
  if (owner) {
    await go(page, 'Devices')
    await page.getByRole('row', { name: /online/ }).getByRole('cell', { name: new RegExp(owner) }).waitFor()
    await check('owners')
  }
  console.log(JSON.stringify(errors))
  await browser.close()
})
