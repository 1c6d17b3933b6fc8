// This module lets tests import the scripts of the pages: node --import ./tools/js/preload.js --test FILE.
// It makes Node find them as package web serves them: as ES modules, with the shared ones beside them.

import { existsSync } from 'node:fs';
import { registerHooks } from 'node:module';

const shared = new URL('../../internal/web/assets/', import.meta.url);

registerHooks({
  resolve(specifier, context, next) {
    const url = specifier.startsWith('.') && new URL(specifier, context.parentURL);
    if (!url || !url.pathname.includes('/assets/')) return next(specifier, context);

    const found = existsSync(url) ? url : new URL(url.pathname.split('/assets/').at(-1), shared);
    return { url: found.href, format: 'module', shortCircuit: true };
  },
});
