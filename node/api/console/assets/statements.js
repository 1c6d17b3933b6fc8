// This module recognizes statements that the query page treats specially. It does no I/O.

// One white space character or one comment. Each text can match in only one way.
const blank = String.raw`(?:\s|--[^\r\n]*[\r\n]|/\*(?:[^*]|\*(?!/))*\*/)`;
const name = '(?:`[^`]*`|\\w+)';

/** Matches the keywords at the start of a DELETE. */
export const deletePrefix = new RegExp(String.raw`^${blank}*delete${blank}+from\b`, 'i');

const startsHarmless = new RegExp(String.raw`^${blank}*(select|show|insert|create)\b`, 'i');

/**
 * Reports whether the query page must ask before it runs a statement. It errs on the side of asking.
 *
 * @param {string} statement
 * @returns {boolean}
 */
export const mayDeleteData = (statement) => !startsHarmless.test(statement) && /\b(delete|drop|purge|keep)\b/i.test(statement);

const replacesAlarm = new RegExp(`^${blank}*${['create', 'or', 'replace', 'alarm', `(${name})`, 'on'].join(`${blank}+`)}\\b`, 'i');

/**
 * Returns the name of the alarm if the statement is CREATE OR REPLACE ALARM.
 *
 * @param {string} statement
 * @returns {string | undefined}
 */
export function replacedAlarm(statement) {
  const written = statement.match(replacesAlarm)?.[1];
  return written?.startsWith('`') ? written.slice(1, -1) : written?.toLowerCase();
}

const dropTable = new RegExp(String.raw`^${blank}*drop${blank}+s?table\b`, 'i');
const dropDatabase = new RegExp(
  String.raw`^${blank}*drop${blank}+database${blank}+(?:if${blank}+exists${blank}+)?${name}(?:${blank}|;)*$`, 'i');

/**
 * Reports whether the trash keeps what a statement removes.
 *
 * @param {string} statement
 * @returns {boolean}
 */
export const goesToTrash = (statement) => [deletePrefix, dropTable, dropDatabase].some((pattern) => pattern.test(`${statement}\n`));

const readTable = new RegExp(String.raw`\b(?:from|join)${blank}+(${name}\.${name})`, 'gi');

/**
 * Returns the tables that a query reads, as they are written in it.
 *
 * @param {string} statement
 * @returns {string[]}
 */
export const tablesRead = (statement) => [...new Set([...statement.matchAll(readTable)].map(([, table]) => table))];
