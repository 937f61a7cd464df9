// dashboard_diagnosis.js URL [FOLDER] - an operator looks for missing data, admits a client, and is asked before work is lost.
// Prints what it saw as JSON. With FOLDER it saves pictures of the pages there.
'use strict'
const { go, open, plotted, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, folder] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors, stops: [], questions: [] }

  async function check(name) {
    errors.push(...await accessibility(page))
    for (const [suffix, size] of [['-phone', { width: 390, height: 844 }], ['', { width: 1366, height: 800 }]]) {
      await page.setViewportSize(size)
      errors.push(...await layout(page))
      if (folder) await page.screenshot({ path: `${folder}/${name}${suffix}.png` })
    }
  }

  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  await page.keyboard.press('Enter')
  await page.locator('.attention .related', { hasText: '(action:http:store on' }).waitFor()
  seen.attention = await page.locator('.attention li').allInnerTexts()
  await page.locator('button.part.bad', { hasText: '1 waiting' }).click()
  await plotted(page)
  seen.picture = await page.evaluate(() => [...document.querySelectorAll('.picture .column')].map((column) => column.innerText)) // in one step: a poll replaces them
  await check('overview')
  await page.getByRole('link', { name: 'See the reasons' }).click()
  await page.getByRole('heading', { name: 'Refusals and drops', level: 1 }).waitFor()
  await page.evaluate(() => { location.hash = '#/missing-data?clientid=plc7' })
  await page.getByRole('link', { name: 'A publish was denied' }).click()
  await page.getByRole('heading', { name: 'Authorization', level: 1 }).waitFor()

  for (const query of ['clientid=stranger', 'clientid=plc7&topic=plant/plc8/t', 'topic=short', 'topic=plant/plc7/text', 'topic=plant/plc7/t']) {
    await go(page, 'Clients')
    await page.evaluate((hash) => { location.hash = hash }, `#/missing-data?${query}`)
    seen.stops.push(await page.locator('section:has(.stages) h2').textContent())
  }
  await check('missing-data')
  await go(page, 'Refusals and drops')
  await page.getByRole('cell', { name: 'bad password' }).waitFor()
  seen.refusals = await page.locator('main').innerText()
  await check('refusals')

  await go(page, 'Admit a client')
  await page.getByLabel('Name').fill('plc9')
  await page.getByRole('button', { name: 'Admit' }).click()
  seen.password = await page.locator('dd code').textContent()
  await check('admit')

  page.removeAllListeners('dialog')
  page.on('dialog', (dialog) => { seen.questions.push(dialog.message()); dialog.dismiss() })
  await go(page, 'Listeners')
  await page.getByRole('button', { name: 'Restart' }).first().click()
  await go(page, 'Settings')
  await page.getByLabel('Search all settings').fill('max inflight')
  await page.getByRole('link', { name: 'MQTT › Max in flight', exact: true }).waitFor()
  await page.locator('form').getByLabel('Max in flight').fill('77')
  await Promise.all([page.waitForEvent('dialog'), page.locator('nav a').getByText('Listeners', { exact: true }).click()])
  seen.kept = await page.locator('form').getByLabel('Max in flight').inputValue()
  console.log(JSON.stringify(seen))
  await browser.close()
})
