// dashboard_lists.js URL PASSWORD - sorts the clients, reads a node's free disk, and opens a large payload. Prints what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

run(async () => {
  const { browser, page, errors } = await open()

  await page.goto(process.argv[2])
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill(process.argv[3])
  await page.keyboard.press('Enter')
  await go(page, 'Clients')
  await page.getByLabel('Sort by').selectOption('most queued')
  await page.getByRole('button', { name: 'Search' }).click()
  await page.waitForFunction(() => [...document.querySelectorAll('td[data-label=Queued]')].map((cell) => cell.textContent).join() === '3,2,1,0')
  errors.push(...await accessibility(page), ...await layout(page))
  await go(page, 'Nodes')
  const disk = await page.locator('td[data-label="Free disk"]').innerText()

  errors.push(...await layout(page))
  await go(page, 'Topic explorer')
  await page.locator('button.topic', { hasText: 'large' }).click()
  await page.getByRole('link', { name: 'Watch only this topic' }).click()
  await page.getByText('Select a topic').waitFor()
  await page.locator('button.topic', { hasText: 'large' }).click()
  await page.locator('pre', { hasText: 'the end' }).waitFor()
  console.log(JSON.stringify({ disk, errors }))
  await browser.close()
})
