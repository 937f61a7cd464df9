// dashboard_findings.js URL BUNDLE UPDATE - reads the sites of a bundle's rollout, finishes an update, and prints what it saw as JSON.
'use strict'
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, bundle, update] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const rows = page.locator('tr:has(td[data-label=Findings])')
  const finish = page.getByRole('button', { name: 'Finish' })

  await page.goto(`${url}#/sites/rollout/${bundle}`)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await rows.first().waitFor()
  const sites = await rows.evaluateAll((all) => all.map((row) => Object.fromEntries([...row.cells].map((cell) => [cell.dataset.label, cell.textContent]))))
  const buttons = await page.locator('main .bar button').allTextContents()
  errors.push(...await accessibility(page), ...await layout(page))

  await page.goto(`${url}#/sites/rollout/${update}`)
  await finish.click()
  await finish.waitFor({ state: 'detached' })
  console.log(JSON.stringify({ sites, buttons, errors }))
  await browser.close()
})
