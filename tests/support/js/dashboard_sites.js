// dashboard_sites.js URL SITE - adds the site bern, reads the pages of SITE and of the first rollout, and prints what it saw as JSON.
'use strict'
const { open, run } = require('./browser')

const [, , url, site] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors }

  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await page.locator('a.tile', { hasText: 'Sites' }).waitFor()
  await page.goto(`${url}#/sites`)
  await page.locator('main input[name=name]').fill('bern')
  await page.getByRole('button', { name: 'Add site' }).click()
  seen.command = await page.locator('main pre', { hasText: 'ms1_' }).textContent()
  await page.locator('main a[href^="#/sites/rollout/"]').first().click()
  await page.getByRole('columnheader', { name: 'Stage' }).waitFor()
  await page.getByText('Sites done', { exact: true }).waitFor()
  seen.rollout = await page.locator('main').innerText()
  await page.locator('main').getByRole('link', { name: site, exact: true }).click()
  await page.getByRole('heading', { name: 'Outages' }).waitFor()
  seen.site = await page.locator('main').innerText()
  await page.goto(`${url}#/audit`)
  await page.getByRole('columnheader', { name: 'Operation' }).waitFor() // an enrolment is neither a command nor a request
  console.log(JSON.stringify(seen))
  await browser.close()
})
