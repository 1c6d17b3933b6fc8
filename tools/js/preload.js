// This module lets tests import the scripts of the pages: node --import ./tools/js/preload.js --test FILE.

import { register } from 'node:module';

register('./hooks.js', import.meta.url);

// Browsers have these functions, but Node 18 does not.
Array.prototype.toSorted ??= function toSorted(compare) {
  return [...this].sort(compare);
};

Map.groupBy ??= (items, keyOf) => {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
};
