import assert from 'node:assert/strict';
import test from 'node:test';

import { hourMs, parsePeriod, periodHash, periodWith, spans } from '../../../node/api/console/assets/period.js';

test('a period survives the URL', () => {
  for (const [, spanMs] of spans) {
    for (const period of [{ spanMs, endMs: undefined, statistic: 'max' }, { spanMs, endMs: 1772359200123, statistic: 'mean' }]) {
      assert.deepEqual(parsePeriod(periodHash(period)), period);
    }
  }
});

test('a damaged URL shows the last hour', () => {
  for (const hash of ['#history', '#history?hours=-1&end=soon&show=x', '#history?hours=9999&end=1960-01-01']) {
    assert.deepEqual(parsePeriod(hash), { spanMs: hourMs, endMs: undefined, statistic: 'max' });
  }
});

test('the period of an event includes it', () => {
  const now = 1772359200000;
  for (const hours of [0, 0.99, 23, 700, 9000]) {
    const time = now - hours * hourMs;
    const { spanMs, endMs = now } = periodWith(time, now);
    assert.ok(endMs - spanMs < time && time <= endMs, `${hours} hours ago`);
  }
});
