// browser.js - Debian's Chromium with one page, for those who walk through the dashboard.
'use strict'
const { execFileSync } = require('child_process')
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
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } })
  const errors = []

  page.setDefaultTimeout(PATIENCE_MS)
  page.on('pageerror', (e) => errors.push(String(e)))
  page.on('dialog', (d) => d.accept())
  return { browser, page, errors }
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

module.exports = { open, run }
