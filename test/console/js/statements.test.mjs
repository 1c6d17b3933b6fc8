import assert from 'node:assert/strict';
import test from 'node:test';

import { goesToTrash, mayDeleteData, tablesRead } from '../../../node/api/console/assets/statements.js';
import { replacementProblem } from '../../../node/api/console/assets/trends/rule.js';

test('only rows, tables and databases go to the trash', () => {
  const kept = ['/* old */ delete from d.t', 'DROP STABLE d.s', 'drop table d.a, d.b', 'DROP DATABASE IF EXISTS `purge`; -- old'];
  const lost = ['DROP VIEW d.v', 'DROP USER u', 'DROP DATABASE d PURGE', 'PURGE DELETE FROM d.t', 'ALTER TABLE d.t DROP COLUMN v',
    'ALTER DATABASE d KEEP 1', '/* drop table */ DROP STREAM s'];
  assert.deepEqual([...kept, ...lost].filter(goesToTrash), kept);
});

test('the tables of a query include those of subqueries and joins', () => {
  assert.deepEqual(tablesRead('SELECT * FROM (SELECT v FROM d.a) x JOIN `D`.`b c` y UNION SELECT v from d.a'), ['d.a', '`D`.`b c`']);
});

test('the change of an alarm replaces that alarm', () => {
  const accepted = ['CREATE OR REPLACE ALARM full ON d.t WHEN v > 1', ' create or replace alarm `full`\non d.t',
    'CREATE OR REPLACE ALARM FULL ON t', '-- new limit\nCREATE OR REPLACE ALARM full /* tank */ ON t'];
  const refused = ['', 'DELETE FROM d.t', 'CREATE OR REPLACE ALARM full2 ON t', 'CREATE OR REPLACE ALARM `Full` ON t',
    'CREATE ALARM full ON t'];
  assert.deepEqual([...accepted, ...refused].filter((statement) => replacementProblem(statement, 'full') === ''), accepted);
});

test('the query page asks before a column or a tag is dropped, and calls that final', () => {
  const statements = ['ALTER TABLE d.t DROP COLUMN v', 'alter stable d.s drop tag line'];
  assert.deepEqual(statements.filter((statement) => mayDeleteData(statement) && !goesToTrash(statement)), statements);
});

test('a comment neither hides a DROP nor makes a query one', () => {
  const statements = ['/* select */ DROP TABLE d.t', '-- keep this\nSELECT * FROM d.t'];
  assert.deepEqual(statements.map(mayDeleteData), [true, false]);
});
