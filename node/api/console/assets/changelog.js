// This module reads the change log, the database that records each replaced value.

import { historyDatabase } from './alarms.js';
import * as api from './api.js';

export const listedDays = 30;
export const maxListedChanges = 200; // for each database
export const gapSeconds = 10; // a longer pause ends an entry

/**
 * The values that one account has changed in one table or super table, without a pause. first and last are the times of
 * its records as the host has written them, because neither a Date nor a number holds their nanoseconds.
 *
 * @typedef {{database: string, name: string, title: string, account: string, first: string, last: string, values: number}} Change
 */

/**
 * Returns the name of the change log if it is among databases. A user's database may have such a name, but no DISK_PERCENT.
 *
 * @param {string[]} databases
 * @param {AbortSignal} [signal]
 * @returns {Promise<string | undefined>}
 */
export async function findChangeLog(databases, signal) {
  for (const name of new Set(databases.filter((name) => /^change_log_*$/.test(name)))) {
    const { data: [[, statement]] } = await api.execute(`SHOW CREATE DATABASE ${api.quoteName(name)}`, signal);
    if (/ DISK_PERCENT \d/.test(statement.replace(/`[^`]*`|'(?:[^'\\]|\\.)*'/g, ''))) return name;
  }
  return undefined;
}

/**
 * Removes the tables of the databases that the cluster writes itself.
 *
 * @template {{database: string}} T
 * @param {T[]} tables
 * @param {AbortSignal} signal
 * @returns {Promise<T[]>}
 */
export async function withoutLogs(tables, signal) {
  // The page must work even if the host cannot tell, as may happen without a master.
  const log = await findChangeLog(tables.map(({ database }) => database), signal).catch(() => 'change_log');
  return tables.filter(({ database }) => database !== historyDatabase && database !== log);
}

/**
 * Returns the databases that have a super table in the log. A query for another database would create one.
 *
 * @param {string} log
 * @returns {Promise<string[]>}
 */
export async function recordedDatabases(log) {
  /** @type {{stable_name: string}[]} */
  const rows = await api.query(`SELECT stable_name FROM information_schema.ins_stables WHERE db_name = ${api.quoteString(log)}`);
  return rows.map((row) => row.stable_name);
}

/**
 * Returns the newest changes of a database: all of them, or one more than maxListedChanges.
 *
 * @param {string} log
 * @param {string} database
 * @returns {Promise<Change[]>}
 */
export async function fetchChanges(log, database) {
  /** @type {{data: [string, string, string, string, number][]}} */
  const { data } = await api.execute(`SELECT COALESCE(stb, tbl), account, _wstart, _wend, COUNT(*)
    FROM ${api.quoteName(log)}.${api.quoteName(database)} WHERE ts > NOW - ${listedDays}d
    PARTITION BY account, COALESCE(stb, tbl) SESSION(ts, ${gapSeconds}s) ORDER BY _wend DESC LIMIT ${maxListedChanges + 1}`);
  return data.map(([name, account, first, last, values]) =>
    ({ database, name, title: `${database}.${name}`, account, first, last, values }));
}

/**
 * Returns the statement that puts the old values back. Repeating it is safe.
 *
 * @param {Change} change
 * @returns {string}
 */
export const revertStatement = ({ database, name, account, first, last }) =>
  `REVERT ${api.quoteName(database)}.${api.quoteName(name)} WHERE account = ${api.quoteString(account)} ` +
  `AND ts BETWEEN ${api.quoteString(first)} AND ${api.quoteString(last)}`;
