// dashboard_device_write.js URL FOLDER - writes a tag and two recipes on the page of the device "press", and prints what it saw as JSON.
// A screenshot goes to FOLDER, unless it is empty.
'use strict'
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, folder] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const card = page.locator('section.card', { has: page.getByRole('heading', { name: 'Write', exact: true }) })
  const seen = { findings: errors, compared: [], results: [] }

  async function write(button) {
    await card.getByRole('button', { name: button }).click()
    await card.getByRole('button', { name: 'Write to press' }).waitFor()
    seen.compared.push((await card.locator('tbody tr').allInnerTexts()).map((row) => row.trim().split(/\s+/).join(' ')))
    if (seen.results.length === 0) errors.push(...await accessibility(page), ...await layout(page))
    if (folder) await page.screenshot({ path: `${folder}/device-write.png`, fullPage: true })
    await card.getByRole('button', { name: 'Write to press' }).click()
    seen.results.push(await card.getByRole('status').locator('p').innerText())
  }

  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await page.locator('a.tile').first().waitFor()
  await page.goto(`${url}#/devices/press`)
  await card.getByLabel('Flag to clear first').selectOption('valid')
  for (const row of ['8', '7']) {
    await card.getByLabel('Key of the row').fill(row)
    await write('Compare recipe')
  }
  await card.getByLabel('Tag to write').selectOption('big')
  await card.getByLabel('New value').fill('18446744073709551614')
  await write('Compare value')
  console.log(JSON.stringify(seen))
  await browser.close()
})
