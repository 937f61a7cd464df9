// dashboard_files.js URL - downloads a file, discards an upload and changes a setting. Prints what it saw as JSON.
'use strict'
const fs = require('fs')
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const upload = page.getByRole('row', { name: 'unfinished' })

  await page.goto(`${url}#/files`)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await page.getByRole('heading', { name: 'Settings' }).waitFor()
  errors.push(...await accessibility(page), ...await layout(page))
  const names = await page.locator('td[data-label="Name"]').allTextContents()
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download' }).click()])
  const content = fs.readFileSync(await download.path(), 'utf8')

  const declared = await upload.locator('td[data-label="Declared size"]').textContent()

  await page.getByLabel('Max files').fill('77')
  await Promise.all([page.waitForResponse((r) => r.request().method() === 'PUT' && !r.url().includes('dry_run')), page.getByRole('button', { name: 'Save' }).click()])
  await upload.getByRole('button', { name: 'Discard' }).click()
  await page.getByText('No upload is unfinished.').waitFor()
  console.log(JSON.stringify({ findings: errors, names, content, declared }))
  await browser.close()
})
