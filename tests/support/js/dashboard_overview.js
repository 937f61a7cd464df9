// dashboard_overview.js URL - reads the overview of a broker with a slow flow, many devices and rules, and a pending restart.
// Prints "open" when the picture is there, and then what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors }

  await page.goto(process.argv[2])
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: 'Show 1 more' }).dispatchEvent('click') // it is replaced whenever a rate changes
  seen.devices = await page.locator('.picture .column').first().locator('.part').count()
  seen.devicesWithRate = await page.locator('.picture .column').first().locator('.part', { hasText: /\d\/s/ }).count()
  console.log('open')
  for (const name of ['This broker', 'slow']) await page.locator('.part', { hasText: name }).getByText(/ 0\.\d+\/s/).waitFor()
  await page.locator('.chart .legend', { hasText: /received 0\.\d/ }).waitFor()
  seen.dropped = await page.locator('.chart', { hasText: 'Dropped messages' }).locator('.legend').innerText()
  seen.attention = await page.locator('.attention').innerText()
  await page.getByRole('button', { name: /^Show \d\d more/ }).dispatchEvent('click')
  const lateRule = await page.locator('[data-key^="rule/unused"]').last().getAttribute('data-key')
  await page.locator(`[data-key="${lateRule}"]`).dispatchEvent('click')
  await page.locator(`[data-key="${lateRule}"]`, { hasText: 'running, 0/s' }).waitFor()
  await page.locator('.chart', { hasText: ': rate' }).getByText('peak 0').waitFor()
  await go(page, 'Nodes')
  seen.nodes = await page.locator('tbody').innerText()
  await go(page, 'Refusals and drops')
  seen.noLocal = await page.locator('.card', { hasText: /No Local/i }).locator('h2').innerText()
  await go(page, 'Audit log')
  await page.getByText('The audit log is off.').waitFor()
  console.log(JSON.stringify(seen))
  await browser.close()
})
