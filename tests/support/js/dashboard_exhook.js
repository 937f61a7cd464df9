// dashboard_exhook.js URL SERVER - creates the ExHook server "gate" with the URL SERVER, changes and disables it. Prints what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, server] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const main = page.locator('main')
  const field = (label) => main.getByLabel(label, { exact: true }).locator('visible=true')
  const click = (role, name) => main.getByRole(role, { name, exact: true }).click()
  const findings = []

  async function check(text) {
    await main.getByText(text, { exact: true }).waitFor()
    findings.push(...await accessibility(page), ...await layout(page))
  }

  await page.goto(url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  await go(page, 'ExHook')
  await click('link', 'Create server')
  await field('Name').fill('gate')
  await field('URL').fill(server)
  await click('button', 'Create')
  await check('connected')
  await click('link', 'gate')
  await check('in/#')
  await check('connected')
  await field('On failure').selectOption('ignore')
  await click('button', 'Save')
  await click('button', 'Disable')
  await check('disabled')
  await browser.close()
  console.log(JSON.stringify({ errors, findings }))
})
