// This module asks before the query page runs a statement that may delete data. For a DELETE, it first counts the rows.

import * as api from './api.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { deletePrefix, goesToTrash } from './statements.js';
import { note, notice } from './widgets.js';

const countTimeoutMs = 15000;

/** Returns the question. It calls onRun or onRefuse with the answer. signal cancels the count. */
export function confirmation(statement, signal, onRun, onRefuse) {
  const isDelete = deletePrefix.test(statement);
  const count = html('p', { role: 'status' }, isDelete && 'Counting its rows…');
  const runButton = html('button', { onclick: onRun, disabled: isDelete }, 'Run it');
  if (isDelete) {
    describeRows(statement, signal).then((text) => {
      update(count, text);
      runButton.disabled = false;
    });
  }

  const canUndo = goesToTrash(statement);
  const warning = canUndo
    ? 'This statement may delete data, also in clusters that replicate from this one:'
    : 'This statement may remove data or a definition permanently, and a pipe may replicate that:';
  return [
    notice('warn', html('p', null, warning), html('code', null, statement), count),
    html('div.row', null, html('button', { onclick: onRefuse }, 'Do not run it'), runButton,
      canUndo ? note('The ', html('a', { href: '#trash' }, 'trash'), ' lists what can be undone.') : note('What it removes cannot be restored here.')),
  ];
}

/** Counts with a SELECT, which needs the right to read. The server runs only one statement, so this changes nothing. */
async function describeRows(statement, signal) {
  const timeout = AbortSignal.timeout(countTimeoutMs);
  try {
    const { data } = await api.execute(statement.replace(deletePrefix, 'SELECT COUNT(*) FROM'), AbortSignal.any([signal, timeout]));
    return html('b', null, `It matches ${format.count(data[0]?.[0] ?? 0, 'row')} now.`);
  } catch (error) {
    return `Its rows cannot be counted: ${timeout.aborted ? `that takes more than ${format.duration(countTimeoutMs)}.` : error.message}`;
  }
}
