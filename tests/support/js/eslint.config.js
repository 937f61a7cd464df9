// The rules for JavaScript in tests/lint/lint.py.
'use strict'
const js = require('@eslint/js')
const globals = require('globals')

module.exports = [
  js.configs.recommended,
  { languageOptions: { ecmaVersion: 2022, sourceType: 'module', globals: { ...globals.browser, ...globals.node } } }
]
