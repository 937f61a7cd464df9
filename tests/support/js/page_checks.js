// page_checks.js - what must hold on every page of the dashboard. Each function returns a list of findings.
'use strict'
const axe = require('axe-core')

// Serious and critical findings of axe-core.
async function accessibility(page) {
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(axe.source)
  const { violations } = await page.evaluate(() => {
    const rules = window.axe.getRules(['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa']).map((rule) => rule.ruleId)

    return window.axe.run(location.hash === '#/overview' ? 'body' : 'main', { runOnly: rules, resultTypes: ['violations'], preload: false })
  })

  return violations.filter((v) => ['serious', 'critical'].includes(v.impact)).map((v) => `${v.id}: ${v.nodes[0].html.slice(0, 200)}`)
}

// Content that is wider than the window or than its card, a menu that is higher than the window, and markup made of hostile text.
function layout(page) {
  return page.evaluate(() => [
    ...[document.documentElement, ...document.querySelectorAll('.card, .tile')].filter((e) => e.scrollWidth > e.clientWidth + 1).map((e) => `too wide: ${e.tagName} ${e.innerText.slice(0, 40)}`),
    ...[...document.querySelectorAll('nav')].filter((e) => e.scrollHeight > e.clientHeight).map(() => 'the menu is cut off'),
    ...[...document.querySelectorAll('main img:not(.brand img)')].map(() => 'text became markup'),
    ...[...document.querySelectorAll('main .problem')].map((e) => `error: ${e.innerText}`)
  ])
}

module.exports = { accessibility, layout }
