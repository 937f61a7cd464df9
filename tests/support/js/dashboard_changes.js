// dashboard_changes.js URL AUTHORIZATION - saves forms while a script changes the same settings. Declines and prints all questions.
'use strict'
const assert = require('assert')
const { open, run } = require('./browser')

const [, , url, authorization] = process.argv

run(async () => {
  const { browser, page, errors } = await open()
  const questions = []
  const press = (name) => page.getByRole('button', { name, exact: true }).click()
  const save = () => Promise.all([page.waitForResponse((r) => r.request().method() === 'PUT' && !r.url().includes('dry_run')), press('Save')])
  const decline = (name) => Promise.all([page.waitForEvent('dialog'), press(name)])
  const put = async (path, data) => assert((await page.request.put(`${url}api/v5${path}`, { data, headers: { authorization } })).ok())
  const setting = (name) => page.locator(`[data-name=${name}]`).locator('input, select').first()

  page.removeAllListeners('dialog')
  page.on('dialog', (d) => {
    if (d.message().startsWith('Leave')) return d.accept()
    questions.push(d.message())
    return d.dismiss()
  })
  await page.goto(`${url}#/access/settings`)
  await page.locator('input[name=username]').fill('admin')
  await page.locator('input[name=password]').fill('first-Hour-1')
  await page.keyboard.press('Enter')
  await setting('deny_action').selectOption('disconnect')
  await put('/configs/authorization', { roles: { new: { match: { username: 'new' }, rules: '{allow, all}.' } } })
  await save()

  await page.goto(`${url}#/keys/k`)
  await page.locator('select[name=role]').selectOption('viewer')
  await put('/api_key/k', { enable: false })
  await save()
  await page.waitForURL(/keys$/)

  await page.goto(`${url}#/rules/r`)
  await page.locator('input[name=description]').fill('described')
  await put('/rules/r', { sql: 'SELECT * FROM other' })
  await save()
  await page.waitForURL(/rules$/)

  await page.goto(`${url}#/settings/mqtt`)
  await setting('max_mqueue_len').fill('5000')
  await save()
  await page.getByText('Saved.').waitFor()

  await page.goto(`${url}#/settings/durable_sessions`)
  await setting('message_retention_period').fill('2d')
  await save()
  await page.getByText('Saved.').waitFor()
  await setting('message_retention_period').fill('3600ms')
  await decline('Save')

  await page.goto(`${url}#/connectors/actions/http:a`)
  await decline('Disable')
  for (const [name, value] of [['max_buffer_records', '5'], ['max_buffer_age', '1h']]) {
    await setting(name).evaluate((input) => input.form.querySelectorAll('details').forEach((d) => { d.open = true }))
    await setting(name).fill(value)
  }
  await decline('Save')

  await page.goto(`${url}#/settings/mqtt`)
  await setting('message_expiry_interval').evaluate((input) => input.form.querySelectorAll('details').forEach((d) => { d.open = true }))
  await setting('message_expiry_interval').fill('1m')
  await decline('Save')
  console.log(JSON.stringify({ errors, questions }))
  await browser.close()
})
