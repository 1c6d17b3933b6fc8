import assert from 'node:assert/strict';
import test from 'node:test';

import { csvFile } from '../../../node/api/console/assets/csv.js';

const fileOf = (type, ...values) => csvFile({ column_meta: [['c', type]], data: values.map((value) => [value]) }, 'en-GB');

test('a text that is a formula, or looks guarded, gets one apostrophe', () => {
  for (const text of ['=1+1', '+A', '-5', '@x', '\tx', '\rx', "'=1", "''-1", " ' =1"]) {
    assert.deepEqual(fileOf('VARCHAR', text), { text: `\ufeff"c"\r\n"'${text}"\r\n`, guarded: 1 });
  }
  assert.deepEqual(csvFile({ column_meta: [['-v', 'INT']], data: [] }, 'en-GB'), { text: '\ufeff"\'-v"\r\n', guarded: 1 });
});

test('other texts and all numbers are unchanged', () => {
  assert.deepEqual(fileOf('NCHAR', "'x", 'a="b"', '', null), { text: '\ufeff"c"\r\n"\'x"\r\n"a=""b"""\r\n""\r\n\r\n', guarded: 0 });
  assert.deepEqual(fileOf('BIGINT', -1, '-9007199254740993'), { text: '\ufeff"c"\r\n-1\r\n-9007199254740993\r\n', guarded: 0 });
});

test('a language with a decimal comma gets that, and semicolons', () => {
  const result = { column_meta: [['t', 'VARCHAR'], ['v', 'DOUBLE']], data: [['1.5', -2433.6], ['a;b', 1.5e-7]] };
  assert.equal(csvFile(result, 'de-DE').text, '\ufeff"t";"v"\r\n"1.5";-2433,6\r\n"a;b";1,5e-7\r\n');
  assert.equal(csvFile(result, 'en-US').text, '\ufeff"t","v"\r\n"1.5",-2433.6\r\n"a;b",1.5e-7\r\n');
});

test('a formula after the other delimiter gets an apostrophe too', () => {
  assert.deepEqual(fileOf('VARCHAR', 'x;=1+1;', '1,-2'), { text: '\ufeff"c"\r\n"x;\'=1+1;"\r\n"1,-2"\r\n', guarded: 1 });
});
