import assert from 'node:assert/strict';
import test from 'node:test';

import { asText, parseResult } from '../../../node/api/console/assets/json.js';

test('each cell keeps its digits, and a JSON tag its types', () => {
  const tags = ['{"id":9007199254740993}', '{"a":"9007199254740993","b":-9007199254740993,"c":null}', '{"x:9007199254740993":1.5}'];
  for (const cell of [...tags, '9007199254740993', '0.1234567890123456']) {
    assert.equal(asText(parseResult(`{"data":[[${cell}]]}`).data[0][0]), cell);
  }
});
