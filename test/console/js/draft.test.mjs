import assert from 'node:assert/strict';
import test from 'node:test';

import { mayContainPassword } from '../../../node/api/console/assets/draft.js';

test('no part of a password is stored, however far it has been typed', () => {
  for (const [before, after] of [
    ["CREATE USER u PASS '", "' SYSINFO 1"],
    ['create user if not exists `u v` pass"', '"'],
    ["ALTER USER u SYSINFO 0 PASS\n'", "'"],
    ['ALTER USER u PASS ', ''],
    ["ALTER USER u PAS '", "'"],
    ["ALTER USER u '", "'"],
    ["CRATE USR u PASS /* new */ '", "'"],
    ["CREATE /* a */ USER u '", "'"],
    ['CRATE USER u PASS ', ''],
    ["SELECT 'open; CREATE USER u PASS '", "'"],
    ["-- ALTER USER u PASS '", "'"],
    ["SELECT 1 -- root's password is ", ''],
    ["ALTER PIPE p MODIFY SINK ('sink.password'='", "')"],
    ["CREATE PIPE p WITH SINK ('sink.pasword' = '", "')"],
  ]) {
    const statement = `${before}secret${after}`;
    for (let length = before.length + 1; length <= statement.length; length++) {
      assert.ok(mayContainPassword(statement.slice(0, length)), statement.slice(0, length));
    }
  }
});

test('other drafts are kept', () => {
  for (const draft of [
    "SELECT bypass_valve, compass, passengers FROM ship.deck WHERE pass_count > 1 AND bypass = 'open'",
    "SELECT pass, `pass` FROM plant.mill WHERE pass = '2' AND result IN ('pass', 'first pass', \"PASS\")",
    "INSERT INTO plant.tests VALUES (NOW, 'pass') (NOW + 1s, 'fail') -- second pass",
    'CREATE TABLE plant.pipe (ts TIMESTAMP, pass INT, low_pass DOUBLE)',
    'ALTER USER u ENABLE 0',
  ]) {
    assert.ok(!mayContainPassword(draft), draft);
  }
});
