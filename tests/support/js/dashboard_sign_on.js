// dashboard_sign_on.js - sets up single sign-on, scopes and a second factor in the dashboard, and logs in with each.
'use strict'
const { execFileSync } = require('child_process')
const { go, open, run } = require('./browser')
const { accessibility, layout } = require('./page_checks')

const plan = JSON.parse(process.argv[2])

// Runs in the page. Compares the middle of each module, and of a margin of four, with the library's matrix.
function showsQrCodeOfLink() {
  const canvas = document.querySelector('.login canvas')
  const code = window.qrcode(0, 'M')

  code.addData(document.querySelector('.login a[href^=otpauth]').getAttribute('href'))
  code.make()
  const size = code.getModuleCount()
  const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height)
  const places = Array.from({ length: size + 8 }, (_, i) => i - 4)
  const pixel = (place) => Math.floor((place + 4.5) * canvas.width / places.length)
  const isDark = (y, x) => Math.min(x, y) >= 0 && Math.max(x, y) < size && code.isDark(y, x)

  return places.every((y) => places.every((x) => data[4 * (pixel(y) * canvas.width + pixel(x))] === (isDark(y, x) ? 0 : 255)))
}

run(async () => {
  const { browser, page, errors: findings } = await open()
  const press = (name) => page.getByRole('button', { name, exact: true }).click()
  const fill = (label, text) => page.getByLabel(label, { exact: true }).fill(text)
  const setting = (name) => page.locator(`[data-name="${name}"]`).first().locator('input, textarea').first()

  async function inspect(name) {
    await page.locator('main:not([aria-busy])').waitFor()
    findings.push(...await accessibility(page))
    for (const width of [390, 1366]) {
      await page.setViewportSize({ width, height: 800 })
      findings.push(...(await layout(page)).map((finding) => `${name}: ${finding}`))
      if (plan.pictures) await page.screenshot({ path: `${plan.pictures}/${name}-${width}.png` })
    }
  }

  async function logIn(user, password) {
    await page.getByRole('button', { name: 'Log in', exact: true }).waitFor()
    await fill('User name', user)
    await fill('Password', password)
    await press('Log in')
  }

  async function setUpSecondFactor() {
    const secret = await page.locator('.login code').innerText()

    await page.locator('.login canvas:not([width="0"])').waitFor()
    if (!await page.evaluate(showsQrCodeOfLink)) findings.push('the QR code is not that of the link')
    await inspect('code')
    await fill('Code from your authenticator app', execFileSync('oathtool', ['--totp', '-b', secret]).toString().trim())
    await press('Verify')
    await page.locator('nav').waitFor()
  }

  async function declinedQuestionOf(name) {
    page.removeAllListeners('dialog')
    const [question] = await Promise.all([page.waitForEvent('dialog').then((dialog) => dialog.dismiss().then(() => dialog.message())), press(name)])

    page.on('dialog', (dialog) => dialog.accept())
    return question
  }

  async function limitTo(scope) {
    await page.getByLabel('Limit to scopes').check()
    await page.locator(`input[value=${scope}]`).check()
  }

  await page.goto(plan.url)
  await logIn('admin', 'public')
  await go(page, 'Single sign-on')
  for (const [name, text] of Object.entries(plan.settings)) await setting(name).fill(text)
  await press('Save')
  await page.getByRole('button', { name: 'Delete', exact: true }).waitFor()
  await inspect('sso')

  await go(page, 'API keys')
  await fill('Name', 'grafana')
  await limitTo('monitoring')
  await press('Create')
  await page.getByRole('link', { name: 'grafana' }).waitFor()
  await inspect('keys')

  await go(page, 'Certificates')
  await fill('Name (bundle_name)', 'plant')
  await page.getByLabel('CA certificates').setInputFiles(plan.ca)
  await press('Upload')
  await page.getByRole('row').filter({ hasText: 'bundle plant' }).getByRole('cell', { name: 'CN=Test CA' }).waitFor()
  await inspect('certificates')
  const [usedBy, expires] = (await page.getByRole('row').filter({ hasText: 'bundle plant' }).getByRole('cell').allTextContents()).slice(3)

  await go(page, 'Users')
  await fill('User name', 'auditor')
  await fill('Password', 'Secret-123')
  await page.getByLabel('Role').selectOption('administrator')
  await limitTo('audit')
  await press('Add')
  await page.getByRole('link', { name: 'auditor' }).waitFor()
  await inspect('users')
  await page.getByRole('link', { name: 'auditor' }).click()
  await page.getByRole('heading', { name: 'Second factor' }).waitFor()
  await inspect('user')
  await go(page, 'Users')
  await press('Require it') // this logs admin out

  await logIn('auditor', 'Secret-123')
  await setUpSecondFactor()
  const scopedMenu = await page.locator('nav a.item').allTextContents()

  await press('Log out')
  await press('Use single sign-on')
  await fill('Account', 'Admin.kim')
  await press('Continue')
  await go(page, 'Users')
  await page.getByRole('link', { name: 'Admin.kim' }).click()
  await page.getByRole('heading', { name: 'Second factor' }).waitFor()
  await page.getByLabel('Role').selectOption('viewer')
  const roleQuestion = await declinedQuestionOf('Save')

  if (!/only until the user's next sign-on/.test(roleQuestion)) findings.push(`a changed role: ${roleQuestion}`)
  await go(page, 'Second factor')
  await press('Set up')
  await press('Use single sign-on')
  await setUpSecondFactor()
  console.log(JSON.stringify({ findings, scopedMenu, usedBy, expires, user: await page.locator('nav .foot').evaluate((foot) => foot.firstChild.textContent) }))
  await browser.close()
})
