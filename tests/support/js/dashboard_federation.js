// dashboard_federation.js URL SITE FOLDER - goes from the overview to a site's page, and prints what it saw as JSON.
// Screenshots go to FOLDER, unless it is empty.
'use strict'
const { open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const [, , url, site, folder] = process.argv
const gaps = [{ from_ms: Date.UTC(2018, 5), to_ms: Date.UTC(2018, 6), reasons: ['queue_full'] }]
const action = { id: 'http:lake', known_gaps: [...gaps, { from_ms: Date.UTC(2017, 5), to_ms: Date.UTC(2017, 6), reasons: ['rule_disabled'] }], dropped: 0, dead_letters: 2, rule_failures: 0 }

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { findings: errors }

  async function check(name) {
    errors.push(...await accessibility(page))
    for (const [suffix, size] of [['-phone', { width: 390, height: 844 }], ['', { width: 1366, height: 800 }]]) {
      await page.setViewportSize(size)
      errors.push(...await layout(page))
      if (folder) await page.screenshot({ path: `${folder}/${name}${suffix}.png`, fullPage: suffix !== '' })
    }
  }

  // The note of the overview's tile when the sites are complete until these times, and each has these actions.
  async function noteForTimes(times, actions = [], others = []) {
    const rows = sites.map((one, i) => ({ site: one.name, complete_until_ms: times[i], known_gaps: gaps, actions }))

    await page.route('**/federation/completeness', (route) => route.fulfill({ json: [...rows, ...others] }))
    await page.goto(`${url}#/overview`)
    await page.reload()
    await tile.waitFor()
    return tile.locator('small').allTextContents()
  }

  await page.goto(url)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('public')
  const [sites] = await Promise.all([page.waitForResponse('**/federation/sites').then((answer) => answer.json()), page.keyboard.press('Enter')])
  const tile = page.locator('a.tile', { hasText: 'Sites' })

  seen.tile = await tile.locator('.status').textContent()
  seen.attention = await page.locator('.health li a').allTextContents()
  seen.clients = await page.locator('button.part', { hasText: /MQTT clients\s*0 connected/ }).innerText() // a site is no client
  seen.part = await page.locator('button.part', { hasText: site }).innerText()
  await check('overview-sites')
  seen.isTileInSight = await tile.evaluate((element) => element.getBoundingClientRect().bottom < innerHeight / 2)
  await tile.click()
  await page.getByRole('columnheader', { name: 'Backlog up' }).waitFor()
  seen.rows = await page.locator('tbody tr').evaluateAll((rows) => rows.map((row) =>
    Object.fromEntries([...row.cells].map((cell) => [cell.dataset.label, cell.textContent]))))
  await check('federation')
  await page.getByRole('link', { name: site, exact: true }).click()
  await page.getByRole('heading', { name: 'Down: to the site' }).waitFor()
  seen.site = await page.locator('main').innerText()
  await check('federation-site')
  await page.goto(`${url}#/overview`)
  await tile.waitFor()
  await page.goto(`${url}#/federation/sites/${site}`) // the address of earlier releases
  await page.getByRole('heading', { name: 'Outages' }).waitFor()
  seen.history = await page.locator('main').innerText()
  seen.completeUntil = [await noteForTimes([Date.UTC(2021, 5), Date.UTC(2020, 5)]), await noteForTimes([Date.UTC(2021, 5), undefined])]
  seen.withActions = [await noteForTimes([Date.UTC(2021, 5), Date.UTC(2020, 5)], [{ ...action, complete_until_ms: Date.UTC(2019, 5) }]),
    await noteForTimes([Date.UTC(2021, 5), Date.UTC(2020, 5)], [{ ...action, reason: 'its rule lake is disabled' }])]
  await page.goto(`${url}#/sites/site/${site}`)
  const completeness = page.locator('section.card', { has: page.getByRole('heading', { name: 'Complete until' }) })

  seen.completeness = await completeness.innerText()
  await check('federation-completeness')
  const accepted = { ...action, complete_until_ms: Date.UTC(2016, 5), known_gaps: [{ ...gaps[0], accepted_at: '2018-07-01T00:00:00Z', accepted_by: 'admin', note: '<b>a test run</b>' }] }

  seen.withDirect = await noteForTimes([Date.UTC(2021, 5), Date.UTC(2020, 5)], [], [{ site: '$direct', complete_until_ms: Date.UTC(2021, 5), known_gaps: [], actions: [accepted] }])
  await page.goto(`${url}#/sites`)
  seen.direct = await page.locator('section.card', { has: page.getByRole('heading', { name: 'Direct publishers' }) }).innerText()
  await check('federation-direct')
  console.log(JSON.stringify(seen))
  await browser.close()
})
