// This module is the trash page: recent DELETE statements, dropped tables and databases, and changed values, each with its
// undo. It runs the same statements as an operator would, so the server decides what the account may do.

import * as api from './api.js';
import * as changeLog from './changelog.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { shortener } from './longlist.js';
import { card, note, notice, numeric, table } from './widgets.js';

// Each database needs three statements, two of which reach all its vgroups. The page therefore does not poll.
const maxDatabasesAtOnce = 20;
const maxShownRows = 50;
const maxListedDeletes = 1000; // by SHOW DELETES
const systemDatabases = ['information_schema', 'performance_schema'];
const undropKeywords = { database: 'DATABASE', table: 'TABLE', 'super table': 'STABLE' };

export function trashPage(root, signal) {
  const choice = html('select', { 'aria-label': 'Database', onchange: reload });
  const filter = html('input', { type: 'search', 'aria-label': 'Filter', placeholder: 'Filter by name', oninput: show });
  const content = html('div.stack');
  const [shortenDeletes, shortenDrops, shortenChanges] = ['statement', 'dropped object', 'change']
    .map((noun) => shortener(maxShownRows, noun, show));
  let trash; // undefined while it loads
  let loading = new AbortController();

  function reload() {
    trash = undefined;
    update(content, note('Loading…'));
    load();
  }

  /** Keeps the old lists until the new ones arrive, so that the focus can return from a dialog to its row. */
  async function load() {
    loading.abort();
    loading = new AbortController();
    const cancelled = AbortSignal.any([signal, loading.signal]);
    try {
      const names = (await api.query('SHOW DATABASES')).map((d) => d.name).filter((name) => !systemDatabases.includes(name)).sort();
      if (cancelled.aborted) return;
      offer(choice, names);
      const chosen = choice.value ? [choice.value] : names;
      const [removed, changes] = await Promise.all([fetchTrash(chosen, cancelled), listChanges(names, chosen, cancelled)]);
      if (cancelled.aborted) return;
      trash = { ...removed, changes };
      show();
    } catch (error) {
      if (!cancelled.aborted) update(content, notice('bad', 'Cannot list the databases: ', error.message));
    }
  }

  function show() {
    if (!trash) return;
    const undo = (item) => undoDialog(restoration(item), signal, load);
    const revert = (change) => undoDialog(reversion(change), signal, load);
    const search = filter.value.trim().toLowerCase();
    const select = (list) => list.filter((item) => item.title.toLowerCase().includes(search)).sort(newestFirst);
    update(content,
      deleteCard(shortenDeletes(select(trash.deletes.items)), trash.deletes, undo),
      dropCard(shortenDrops(select(trash.drops.items)), trash.drops, undo),
      trash.changes && changeCard(shortenChanges(select(trash.changes.items)), trash.changes, revert));
  }

  root.append(html('div.row', null, choice, filter, html('button', { onclick: reload }, 'Refresh'),
    note('Deleted data can be restored until the time shown, unless a disk runs out of space first.')), content);
  reload();
}

const removedAt = (item) => Date.parse(item.delete_time ?? item.drop_time ?? item.last);
const newestFirst = (a, b) => removedAt(b) - removedAt(a) || b.id - a.id;

/** Fills the list of databases, and keeps the choice if it still exists. */
function offer(choice, names) {
  const previous = choice.value;
  update(choice,
    names.length <= maxDatabasesAtOnce && html('option', { value: '' }, 'All databases'),
    names.map((name) => html('option', { value: name }, name)));
  if (names.includes(previous)) choice.value = previous;
}

/** Returns {deletes, drops}. Each has its items, the subjects that the account may not list, and other failures. */
async function fetchTrash(databases, signal) {
  const deletes = { items: [], denied: [], failures: [] };
  const drops = { items: [], denied: [], failures: [] };
  async function list(into, subject, database, what) {
    if (signal.aborted) return;
    try {
      const rows = await api.query(database ? `SHOW ${api.quoteName(database)}.${what}` : `SHOW ${what}`);
      into.items = into.items.concat(rows.map((row) => ({ ...row, database, title: database ? `${database}.${row.name}` : row.name })));
      if (into === deletes && rows.length >= maxListedDeletes) {
        into.failures.push(`Only the last ${format.number(maxListedDeletes)} statements of ${database} are listed.`);
      }
    } catch (error) {
      if (error.denied) into.denied.push(subject);
      else into.failures.push(`Cannot list ${subject}: ${error.message}`);
    }
  }
  await list(drops, 'dropped databases', undefined, 'DROPPED DATABASES');
  for (const database of databases) {
    await Promise.all([
      list(deletes, `the statements of ${database}`, database, 'DELETES'),
      list(drops, `the tables of ${database}`, database, 'DROPPED TABLES'),
    ]);
  }
  return { deletes, drops };
}

/**
 * Returns the changes of the chosen databases like a list of fetchTrash, or undefined if the account sees no change log.
 *
 * @param {string[]} databases all that the account sees
 * @param {string[]} chosen
 * @param {AbortSignal} signal
 * @returns {Promise<{items: changeLog.Change[], denied: string[], failures: string[]} | undefined>}
 */
async function listChanges(databases, chosen, signal) {
  const changes = { items: [], denied: [], failures: [] };
  const fail = (subject) => (error) => {
    if (error.denied) changes.denied.push(subject);
    else changes.failures.push(`Cannot list ${subject}: ${error.message}`);
    return [];
  };

  let log;
  try {
    log = await changeLog.findChangeLog(databases);
  } catch (error) {
    fail('the changes')(error);
    return changes;
  }
  if (!log) return undefined;

  const { maxListedChanges } = changeLog;
  const recorded = await changeLog.recordedDatabases(log).catch(fail('the changes'));
  for (const database of chosen.filter((name) => recorded.includes(name))) {
    if (signal.aborted) break;
    const found = await changeLog.fetchChanges(log, database).catch(fail(`${log}.${database}`));
    changes.items.push(...found.slice(0, maxListedChanges));
    if (found.length > maxListedChanges) {
      changes.failures.push(`Only the last ${maxListedChanges} changes of ${database} are listed. ${log}.${database} has all.`);
    }
  }
  return changes;
}

const undoButton = (label, item, undo) => html('button', { 'aria-label': `${label} ${item.title}, ID ${item.id}`, onclick: () => undo(item) }, label);

function listCard(title, headings, { shown, button }, toRow, { denied, failures }) {
  const isComplete = denied.length + failures.length === 0;
  return card(title,
    failures.map((text) => notice('warn', text)),
    (shown.length > 0 || isComplete) && table(headings, shown.map(toRow), 'None.'),
    button,
    denied.length > 0 && note(`Your account may not list ${format.list(denied)}.`));
}

function deleteCard(items, outcome, undo) {
  return listCard('Recent DELETE statements', ['Table', 'Statement', 'Deleted', 'Kept until', 'Action'], items, (d) => [
    html('b', null, d.title), html('code', null, d.sql), format.time(d.delete_time), format.time(d.kept_until), undoButton('Undo…', d, undo),
  ], outcome);
}

function dropCard(items, outcome, undo) {
  return listCard('Dropped tables and databases', ['Name', 'Kind', 'Dropped', 'Kept until', 'Action'], items, (d) => [
    html('b', null, d.title), d.type, format.time(d.drop_time), format.time(d.kept_until), undoButton('Restore…', d, undo),
  ], outcome);
}

function changeCard(items, outcome, revert) {
  const headings = ['Table', 'Account', 'From', 'To', numeric('Values'), 'Action'];
  const element = listCard('Changed values', headings, items, (c) => [
    html('b', null, c.title), c.account, format.time(c.first), format.time(c.last), format.number(c.values),
    html('button', { 'aria-label': `Revert… ${c.title}, ${c.account}, ${format.time(c.first)}`, onclick: () => revert(c) }, 'Revert…'),
  ], outcome);
  element.classList.add('changes');
  element.append(note(`These are the last ${changeLog.listedDays} days of the change log, as far as your account may read it. `,
    `A pause of ${changeLog.gapSeconds} seconds begins a new entry. A revert is listed as a change too.`));
  return element;
}

/** Returns the statement that restores an item. It has the ID, so repeating it is safe. */
function undoStatement({ database, name, type, id }) {
  const object = [database, name].filter(Boolean).map(api.quoteName).join('.');
  return type ? `UNDROP ${undropKeywords[type]} ${object} ID ${id}` : `UNDELETE FROM ${object} ID ${id}`;
}

/**
 * What a dialog offers. code is a statement to show, and describe turns the affected rows into the message of success.
 *
 * @typedef {{title: string, code?: string, explanation: string, action: string, statement: () => string,
 *   describe: (affected: number) => string}} Undo
 */

/** @returns {Undo} that of a DELETE or a DROP */
const restoration = (item) => ({
  title: item.type ? `Restore the ${item.type} ${item.title}` : `Undo the DELETE from ${item.title}`,
  code: item.sql,
  explanation: item.type
    ? 'It returns with its rows and grants. If the name is in use again, the old rows are merged into the new object.'
    : 'The rows that this statement removed are written again. Values that were written since remain.',
  action: 'Restore',
  statement: () => undoStatement(item),
  describe: (rows) => (rows > 0 || !item.type ? `Restored ${format.count(rows, 'row')}.` : 'Restored.'),
});

/**
 * @param {changeLog.Change} change
 * @returns {Undo}
 */
const reversion = (change) => ({
  title: `Revert ${format.count(change.values, 'change')} by ${change.account} in ${change.title}`,
  explanation: `The values that were replaced from ${format.time(change.first)} to ${format.time(change.last)} are put back. ` +
    'Later corrections remain. This removes no added rows.',
  action: 'Revert',
  statement: () => changeLog.revertStatement(change),
  describe: (values) => `Put back ${format.count(values, 'value')}.`,
});

/**
 * Asks before it runs an undo. Closing the dialog cancels the statement, and calls onClosed.
 *
 * @param {Undo} undo
 * @param {AbortSignal} pageSignal
 * @param {() => void} onClosed
 */
function undoDialog({ title, code, explanation, action, statement, describe }, pageSignal, onClosed) {
  const lifetime = new AbortController();
  const outcome = html('div', { role: 'status' });
  const actionButton = html('button.primary', { onclick: run }, action);
  const dialog = html('dialog', { 'aria-label': title }, html('div.stack', null,
    html('h2', null, title), code && html('code', null, code), note(explanation), outcome,
    html('div.row', null, html('button', { onclick: () => dialog.close() }, 'Close'), actionButton)));

  async function run() {
    actionButton.disabled = true;
    update(outcome, note('Running… Closing this dialog cancels it.'));
    try {
      const { data: [[rows]] } = await api.execute(statement(), lifetime.signal);
      update(outcome, notice('good', describe(rows)));
      actionButton.hidden = true;
    } catch (error) {
      update(outcome, notice('bad', error.message, error.unanswered && ' It may be incomplete, and is safe to repeat.'));
      actionButton.disabled = false;
    }
  }

  dialog.onclose = () => {
    lifetime.abort();
    dialog.remove();
    if (!pageSignal.aborted) onClosed();
  };
  pageSignal.addEventListener('abort', () => dialog.close(), { signal: lifetime.signal });
  document.body.append(dialog);
  dialog.showModal();
}
