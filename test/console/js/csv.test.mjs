import assert from 'node:assert/strict';
import test from 'node:test';

import { csvFile } from '../../../node/api/console/assets/csv.js';

const fileOf = (type, ...values) => csvFile({ column_meta: [['c', type]], data: values.map((value) => [value]) });

test('a text that is a formula, or looks guarded, gets one apostrophe', () => {
  for (const text of ['=1+1', '+A', '-5', '@x', '\tx', '\rx', "'=1", "''-1", " ' =1"]) {
    assert.deepEqual(fileOf('VARCHAR', text), { text: `\ufeff"c"\r\n"'${text}"\r\n`, guarded: 1 });
  }
  assert.deepEqual(csvFile({ column_meta: [['-v', 'INT']], data: [] }), { text: '\ufeff"\'-v"\r\n', guarded: 1 });
});

test('other texts and all numbers are unchanged', () => {
  assert.deepEqual(fileOf('NCHAR', "'x", 'a="b"', '', null), { text: '\ufeff"c"\r\n"\'x"\r\n"a=""b"""\r\n""\r\n\r\n', guarded: 0 });
  assert.deepEqual(fileOf('BIGINT', -1, '-9007199254740993'), { text: '\ufeff"c"\r\n-1\r\n-9007199254740993\r\n', guarded: 0 });
});
