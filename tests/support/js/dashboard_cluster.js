// dashboard_cluster.js URL CLIENTID NODE LOST - the dashboard of one node of a cluster: CLIENTID, on NODE, is found and kicked.
// Then a line says "LOST may go", and it looks until that one is stopped. Prints what it saw as a line of JSON.
'use strict'
const { go: follow, open, run } = require('./browser')

const [, , url, clientid, node, lost] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const seen = { errors }
  const go = (title) => follow(page, title)
  const search = page.getByLabel('Client ID contains')
  const session = page.getByRole('heading', { name: 'Session', exact: true })

  // The page anew until it has that: without a node that the machine has no time for it lacks something.
  const shown = async (what) => {
    for (;;) {
      await page.locator('main').locator('table, dl, .empty, .problem').first().waitFor()
      if (await what.count() > 0) return what
      await page.reload()
    }
  }

  await page.goto(url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')
  await page.getByLabel('Node').selectOption(node)
  await page.locator('.health .tile', { hasText: 'Quorum' }).getByText('held').waitFor()
  do { // the page asks every two seconds, and shows it
    const answer = await page.waitForResponse((r) => r.url().endsWith(`/monitor_current/nodes/${encodeURIComponent(node)}`))

    seen.connected = (await answer.json()).live_connections
    seen.shown = await page.locator('.counts .tile', { hasText: 'Connected' }).locator('.value').textContent()
  } while (seen.shown !== String(seen.connected))

  await go('Clients')
  await page.getByLabel('Node').selectOption(node)
  await page.getByRole('button', { name: 'Search' }).click()
  await page.waitForURL(/[?&]node=/)
  await (await shown(page.getByRole('link', { name: clientid, exact: true }))).click()
  await page.waitForURL(`**/#/clients/${clientid}`)
  await shown(session)
  seen.node = await page.locator('dt', { hasText: /^Node$/ }).locator('xpath=following-sibling::dd[1]').textContent()
  do { // back at the list, or it is not found any more: it is gone
    await page.getByRole('button', { name: 'Kick' }).click()
    await search.or(page.locator('main .problem')).first().waitFor()
    if (await search.count() > 0) break
    await page.reload()
    await page.locator('main').locator('dl, .problem').first().waitFor()
  } while (await session.count() > 0)

  const look = async (states) => {
    do {
      await page.reload()
      await shown(page.getByRole('heading', { name: 'Settings that differ between nodes' }))
      seen.nodes = await page.locator('main table').first().locator('tbody tr').evaluateAll(
        (rows) => rows.map((row) => `${row.cells[1].textContent}, ${row.cells[2].textContent}`))
    } while (String(seen.nodes) !== String(states))
    return page.getByRole('row').filter({ hasText: 'mqtt.max_awaiting_rel' }).getByRole('cell').allTextContents()
  }
  const good = 'running, in sync'
  await go('Nodes')
  seen.differs = await look([good, good, good])
  console.log(`${lost} may go`)
  seen.still = await look([good, good, 'stopped, stopped'])
  await browser.close()
  console.log(JSON.stringify(seen))
})
