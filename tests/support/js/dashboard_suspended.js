// dashboard_suspended.js URL PASSWORD - ends the suspended subscriptions of a filter, and then those of a client. Prints what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

run(async () => {
  const [url, password] = process.argv.slice(2)
  const { browser, page, errors } = await open()
  const seen = { errors, questions: [] }
  const main = page.locator('main')

  async function press(button) {
    await button.first().waitFor()
    errors.push(...await accessibility(page), ...await layout(page))
    await button.first().click()
    await button.first().waitFor({ state: 'detached' })
  }

  page.on('dialog', (dialog) => seen.questions.push(dialog.message()))
  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill(password)
  await page.keyboard.press('Enter')

  await go(page, 'Subscriptions')
  await press(main.getByRole('row', { name: 'plant/+/#' }).getByRole('button', { name: 'End for all denied clients' }))
  await main.getByRole('link', { name: 'line 1/oven' }).first().click()
  await press(main.getByRole('button', { name: 'End suspended subscriptions' }))
  console.log(JSON.stringify(seen))
  await browser.close()
})
