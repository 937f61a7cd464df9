// dashboard_stream_query.js URL - finds the curve of part 4711 in the stream "curves", and downloads it. Prints what it saw as JSON.
'use strict'
const fs = require('fs')
const { open, plotted, run } = require('./browser')

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { errors }
  const drawn = async (label) => {
    await page.waitForFunction((l) => window.Chart?.getChart(document.querySelector('.chart canvas'))?.data.datasets[0].label === l, label)
    await plotted(page)
    return page.evaluate(() => window.Chart.getChart(document.querySelector('.chart canvas')).data.datasets[0].data.map((p) => p.y))
  }

  await page.goto(`${process.argv[2]}#/streams/curves`)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  seen.newest = await drawn('payload.torque')
  seen.title = await page.locator('.chart h2').textContent()
  seen.legend = await page.locator('.chart .legend').textContent()
  await page.getByRole('row').filter({ hasText: 'curves/4712' }).getByRole('button', { name: 'Plot' }).click()
  seen.chosen = await drawn('payload.torque')
  await page.locator('select[name=plot]').selectOption('payload.peak')
  seen.peaks = await drawn('payload.peak')
  await page.locator('input[name=key]').fill('4711')
  await page.locator('input[name=start]').fill('2020-01-01T00:00')
  await page.getByRole('button', { name: 'Search', exact: true }).click()
  await page.waitForFunction(() => document.querySelectorAll('td[data-label=Topic]').length === 1)
  seen.kept = await page.locator('select[name=plot]').inputValue()
  await page.locator('select[name=plot]').selectOption('payload.torque')
  seen.curve = await drawn('payload.torque')
  seen.dots = await page.evaluate(() => window.Chart.getChart(document.querySelector('.chart canvas')).getDatasetMeta(0).data.map((p) => p.options.radius))
  seen.rows = await page.locator('td[data-label=Topic]').allTextContents()
  seen.choices = await page.locator('select[name=plot] option').allTextContents()
  seen.markup = await page.locator('main i').count()
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Download CSV' }).click()])

  seen.csv = fs.readFileSync(await download.path(), 'utf8')
  if (process.env.MAINSPRING_SCREENSHOTS) await page.screenshot({ path: `${process.env.MAINSPRING_SCREENSHOTS}/stream-query.png`, fullPage: true })
  console.log(JSON.stringify(seen))
  await browser.close()
})
