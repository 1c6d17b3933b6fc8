// The rules of ESLint. The patterns are relative to the root of the repository.

import js from '@eslint/js';
import globals from 'globals';

const pages = '**/assets/**';

export default [
  js.configs.recommended,
  {
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: {
      'eqeqeq': ['error', 'always', { null: 'ignore' }],
      'max-len': ['error', { code: 140 }],
      'no-unused-vars': ['error', { argsIgnorePattern: '^_', ignoreRestSiblings: true }],
      'no-var': 'error',
      'prefer-const': 'error',
    },
  },
  { files: [pages], languageOptions: { globals: globals.browser } },
  { ignores: [pages], languageOptions: { globals: globals.node } },
];
