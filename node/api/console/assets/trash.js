// This module is the trash page: recent DELETE statements, and dropped tables and databases, each with its
// undo. It runs the same statements as an operator would, so the server decides what the account may do.

import * as api from './api.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { shortener } from './longlist.js';
import { card, note, notice, table } from './widgets.js';

// Each database needs two statements, which reach all its vgroups. The page therefore does not poll.
const maxDatabasesAtOnce = 20;
const maxShownRows = 50;
const maxListedDeletes = 1000; // by SHOW DELETES
const systemDatabases = ['information_schema', 'performance_schema'];
const undropKeywords = { database: 'DATABASE', table: 'TABLE', 'super table': 'STABLE' };

export function trashPage(root, signal) {
  const choice = html('select', { 'aria-label': 'Database', onchange: reload });
  const filter = html('input', { type: 'search', 'aria-label': 'Filter', placeholder: 'Filter by name', oninput: show });
  const content = html('div.stack');
  const [shortenDeletes, shortenDrops] = ['statement', 'dropped object'].map((noun) => shortener(maxShownRows, noun, show));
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
      const loaded = await fetchTrash(choice.value ? [choice.value] : names, cancelled);
      if (cancelled.aborted) return;
      trash = loaded;
      show();
    } catch (error) {
      if (!cancelled.aborted) update(content, notice('bad', 'Cannot list the databases: ', error.message));
    }
  }

  function show() {
    if (!trash) return;
    const undo = (item) => undoDialog(item, signal, load);
    const search = filter.value.trim().toLowerCase();
    const select = (list) => list.filter((item) => item.title.toLowerCase().includes(search)).sort(newestFirst);
    update(content,
      deleteCard(shortenDeletes(select(trash.deletes.items)), trash.deletes, undo),
      dropCard(shortenDrops(select(trash.drops.items)), trash.drops, undo));
  }

  root.append(html('div.row', null, choice, filter, html('button', { onclick: reload }, 'Refresh'),
    note('Deleted data can be restored until the time shown, unless a disk runs out of space first.')), content);
  reload();
}

const removedAt = (item) => Date.parse(item.delete_time ?? item.drop_time);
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

/** Returns the statement that restores an item. It has the ID, so repeating it is safe. */
function undoStatement({ database, name, type, id }) {
  const object = [database, name].filter(Boolean).map(api.quoteName).join('.');
  return type ? `UNDROP ${undropKeywords[type]} ${object} ID ${id}` : `UNDELETE FROM ${object} ID ${id}`;
}

/** Offers to restore an item. Closing the dialog cancels the statement, and calls onClosed. */
function undoDialog(item, pageSignal, onClosed) {
  const title = item.type ? `Restore the ${item.type} ${item.title}` : `Undo the DELETE from ${item.title}`;
  const explanation = item.type
    ? 'It returns with its rows and grants. If the name is in use again, the old rows are merged into the new object.'
    : 'The rows that this statement removed are written again. Values that were written since remain.';
  const lifetime = new AbortController();
  const outcome = html('div', { role: 'status' });
  const actionButton = html('button.primary', { onclick: run }, 'Restore');
  const dialog = html('dialog', { 'aria-label': title }, html('div.stack', null,
    html('h2', null, title), item.sql && html('code', null, item.sql), note(explanation), outcome,
    html('div.row', null, html('button', { onclick: () => dialog.close() }, 'Close'), actionButton)));

  async function run() {
    actionButton.disabled = true;
    update(outcome, note('Running… Closing this dialog cancels it.'));
    try {
      const { data: [[rows]] } = await api.execute(undoStatement(item), lifetime.signal);
      update(outcome, notice('good', rows > 0 || !item.type ? `Restored ${format.count(rows, 'row')}.` : 'Restored.'));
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
