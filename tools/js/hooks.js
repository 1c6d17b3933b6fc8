// These hooks make Node find the scripts of the pages as package web serves them: as ES modules, with the shared ones beside them.

import { existsSync } from 'node:fs';

const shared = new URL('../../internal/web/assets/', import.meta.url);

export function resolve(specifier, context, next) {
  const url = specifier.startsWith('.') && new URL(specifier, context.parentURL);
  if (!url || !url.pathname.includes('/assets/')) return next(specifier, context);

  const found = existsSync(url) ? url : new URL(url.pathname.split('/assets/').at(-1), shared);
  return { url: found.href, format: 'module', shortCircuit: true };
}
