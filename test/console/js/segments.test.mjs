import assert from 'node:assert/strict';
import test from 'node:test';

import { samplingInterval } from '../../../node/api/console/assets/trends/segments.js';

test('only regular samples have a sampling interval', () => {
  const at = (...times) => times.map((time) => ({ time, value: time }));
  assert.equal(samplingInterval(at(0, 10, 20, 31, 40), 'number'), 10);
  assert.equal(samplingInterval(at(0, 10, 50, 51, 90), 'number'), undefined);
});
