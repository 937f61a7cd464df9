// dashboard_rules.js URL - prints the rule list as { rule: { column: text } }.
'use strict'
const { go, open, run } = require('./browser')

run(async () => {
  const { browser, page } = await open()

  await page.goto(process.argv[2])
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await go(page, 'Rules')
  await page.locator('tbody tr').first().waitFor()
  const titles = await page.locator('thead th').allTextContents()
  const rules = {}

  for (const row of await page.locator('tbody tr').all()) {
    const cells = await row.locator('td').allTextContents()

    rules[cells[0]] = Object.fromEntries(titles.map((title, i) => [title, cells[i]]))
  }
  console.log(JSON.stringify(rules))
  await browser.close()
})
