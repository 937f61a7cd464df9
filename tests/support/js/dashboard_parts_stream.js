// dashboard_parts_stream.js URL - finds part 4711 in the stream "_parts", and then a part that it lacks. Prints what it saw as JSON.
'use strict'
const fs = require('fs')
const { open, run } = require('./browser')

run(async () => {
  const { browser, page, errors } = await open()
  const search = async (key) => {
    await page.locator('input[name=key]').fill(key)
    await page.getByRole('button', { name: 'Search', exact: true }).click()
  }

  await page.goto(`${process.argv[2]}#/streams/_parts?key=4711`)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download CSV' }).click()])
  const csv = fs.readFileSync(await download.path(), 'utf8')

  await search('1')
  const empty = await page.getByText('No messages.').textContent()

  console.log(JSON.stringify({ errors, csv, empty }))
  await browser.close()
})
