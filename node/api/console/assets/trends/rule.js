// This module has the decisions of the dialogs that set and change a limit.

import { replacedAlarm } from '../statements.js';

export const maxNameLength = 64;

/**
 * Returns a name for an alarm that no other has.
 *
 * @param {string[]} parts the table, the field and the chosen values of the tags
 * @param {string[]} taken
 * @returns {string}
 */
export function freeName(parts, taken) {
  const base = parts.join('_').toLowerCase().replace(/\W+/g, '_');
  for (let n = 1; ; n++) {
    const suffix = n === 1 ? '' : `_${n}`;
    const name = base.slice(0, maxNameLength - suffix.length) + suffix;
    if (!taken.includes(name)) return name;
  }
}

/**
 * Returns why an alarm cannot clear at until, or an empty text. A number that is not yet entered is NaN.
 *
 * @param {string} side ">" or "<"
 * @param {number} limit
 * @param {number} until
 * @returns {string}
 */
export function clearingProblem(side, limit, until) {
  if (side === '>' && until > limit) return `An alarm above ${limit} clears when the value falls. Enter at most ${limit}.`;
  if (side === '<' && until < limit) return `An alarm below ${limit} clears when the value rises. Enter at least ${limit}.`;
  return '';
}

/**
 * Is like clearingProblem, for the numbers of a statement. It judges only a field that has one limit.
 *
 * @param {{label: string, value: number}[]} numbers each label is the text before the number, such as "UNTIL level < "
 * @returns {string[]} a text for each number
 */
export function clearingProblems(numbers) {
  const comparisons = numbers.map(({ label, value }) => {
    const [, until, field, side] = label.match(/^(UNTIL )?(.+) ([<>])=? $/) ?? [];
    return { isUntil: Boolean(until), field, side, value };
  });
  return comparisons.map((until) => {
    const limits = comparisons.filter(({ isUntil, field }) => !isUntil && field === until.field);
    const isPair = until.isUntil && limits.length === 1 && limits[0].side !== until.side;
    return isPair ? clearingProblem(limits[0].side, limits[0].value, until.value) : '';
  });
}

/**
 * Returns why a statement does not replace the alarm with this name, or an empty text. The host runs only one statement.
 *
 * @param {string} statement
 * @param {string} name
 * @returns {string}
 */
export function replacementProblem(statement, name) {
  if (replacedAlarm(statement) === name) return '';
  return `The statement must begin with CREATE OR REPLACE ALARM \`${name}\` ON. For another name, create a new alarm and drop this one.`;
}
