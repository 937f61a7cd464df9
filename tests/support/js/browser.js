// browser.js - Debian's Chromium with one page, for those who walk through the dashboard.
'use strict'
const { execFileSync } = require('child_process')
const fs = require('fs')
const { chromium } = require('playwright-core')

const PATIENCE_MS = 60000 // a page may show what is asked for every 30 s
const LONGEST_MS = 480000
const root = process.geteuid && process.geteuid() === 0

// errors: what scripts of the page threw. Questions of the page are answered with yes.
async function open() {
  const browser = await chromium.launch({
    executablePath: execFileSync('which', ['chromium']).toString().trim(),
    args: ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking',
      '--disable-component-update', '--disable-sync', ...(root ? ['--no-sandbox'] : [])]
  })
  const page = await browser.newPage({ viewport: { width: 1366, height: 800 } })
  const errors = []

  page.setDefaultTimeout(PATIENCE_MS)
  page.on('pageerror', (e) => errors.push(String(e)))
  page.on('dialog', (d) => d.accept())
  page.on('console', (m) => /Content Security Policy/.test(m.text()) && errors.push(m.text()))
  if (process.env.MAINSPRING_DASHBOARD_FILES) await serveFromDisk(page, process.env.MAINSPRING_DASHBOARD_FILES)
  return { browser, page, errors }
}

// For work on the pages without a rebuild.
function serveFromDisk(page, folder) {
  const fileOf = (url) => folder + url.pathname

  return page.route((url) => /\.(js|css)$/.test(url.pathname) && fs.existsSync(fileOf(url)),
    (route) => route.fulfill({ path: fileOf(new URL(route.request().url())) }))
}

// Follows a link of the menu, and unfolds its group first if necessary.
async function go(page, title) {
  const link = page.locator('nav a').getByText(title, { exact: true })

  await link.waitFor({ state: 'attached' })
  if (!await link.isVisible()) await link.locator('xpath=../summary').click()
  await link.click()
  if (title !== 'API') await page.getByRole('heading', { name: title, exact: true, level: 1 }).waitFor()
}

// Waits until the first graph of the page has a line.
function plotted(page) {
  return page.waitForFunction(() => window.Chart?.getChart(document.querySelector('.chart canvas'))?.getDatasetMeta(0).data.length >= 2)
}

function fail(error) {
  console.error(error.message)
  process.exit(1)
}

// Runs main(); what it throws ends the process with 1, and so does time.
function run(main) {
  setTimeout(() => fail(new Error('it takes too long')), LONGEST_MS).unref()
  main().catch(fail)
}

module.exports = { go, open, plotted, run }
