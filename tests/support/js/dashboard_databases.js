// dashboard_databases.js PLAN - creates a MongoDB authenticator, source, connector and action. Prints what it saw as JSON.
'use strict'
const { go, open, run } = require('./browser')
const { accessibility } = require('./page_checks')

const plan = JSON.parse(process.argv[2])

run(async () => {
  const { browser, page, errors: findings } = await open()
  const main = page.locator('main')
  const field = (label) => main.getByLabel(label, { exact: true }).locator('visible=true').first()
  const link = (name) => main.getByRole('link', { name, exact: true })
  const labels = () => main.locator('.setting > label:visible').allTextContents()
  const login = { Server: plan.server, Database: 'mqtt', Username: plan.user, Password: plan.password }
  const seen = { findings }

  async function begin(menu, name) {
    await go(page, menu)
    await link(name).click()
  }

  async function create(type, values, listed) {
    await field('Type').selectOption(type)
    for (const [label, value] of Object.entries(values)) await field(label).fill(value)
    findings.push(...await accessibility(page))
    await main.getByRole('button', { name: 'Create', exact: true }).click()
    await link(listed).first().waitFor().catch(async () => { throw new Error(await main.innerText()) })
  }

  await page.goto(plan.url)
  await page.getByLabel('User name').fill('admin')
  await page.getByLabel('Password').fill('public')
  await page.keyboard.press('Enter')

  await begin('Authentication', 'Create authenticator')
  await field('Type').selectOption('password_based:ldap')
  seen.ldapFilter = await field('Filter').evaluate((input) => input.tagName)
  seen.ldapHelp = await main.locator('.setting:visible > small').allTextContents()
  await field('Type').selectOption('password_based:mongodb')
  for (const type of ['rs', 'single']) {
    await field('Deployment').selectOption(type)
    seen[type] = await labels()
  }
  seen.help = await main.locator('.setting:visible > small').allTextContents()
  seen.text = await main.innerText()
  await create('password_based:mongodb', { ...login, Collection: 'users' }, 'password_based:mongodb')
  await begin('Authorization', 'Create source')
  await create('mongodb', { ...login, Collection: 'acl' }, 'mongodb')
  await begin('Connectors', 'Create connector')
  await create('mongodb', { Name: 'form', ...login }, 'mongodb:form')
  await link('Create action').click()
  await create('mongodb', { Name: 'form', Collection: 'typed' }, 'mongodb:form')
  await browser.close()
  console.log(JSON.stringify(seen))
})
