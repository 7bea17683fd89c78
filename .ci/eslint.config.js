// ESLint's recommended rules, for scripts that Node.js runs and for those of the dashboard.

const js = require('@eslint/js')
const globals = require('globals')

const PAGE = ['**/admin/page/*.js']

// Client ids, topics and payloads are hostile, so the page never parses text as HTML.
const markup = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'write'].map((property) => ({ property }))

module.exports = [
  js.configs.recommended,
  { ignores: PAGE, languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  // These scripts send functions to a browser.
  { files: ['**/tests/operations/dashboard/*.js'], languageOptions: { globals: globals.browser } },
  {
    files: PAGE,
    languageOptions: { sourceType: 'module', globals: { ...globals.browser, uPlot: 'readonly' } },
    rules: { 'no-restricted-properties': ['error', ...markup], 'no-eval': 'error', eqeqeq: 'error' },
  },
]
