import js from '@eslint/js'
import globals from 'globals'

export default [
  js.configs.recommended,
  // The product's scripts run in a browser, and all others in Node.js.
  { files: ['internal/**'], languageOptions: { globals: globals.browser } },
  { ignores: ['internal/**'], languageOptions: { globals: globals.node } },
]
