// This module is the query page: the editor and the list of running queries. The editor's text is
// kept in sessionStorage, so it survives navigation and an expired login.

import * as api from './api.js';
import { confirmation } from './confirm.js';
import { html, poll, update } from './dom.js';
import { mayContainPassword } from './draft.js';
import * as format from './format.js';
import { resultView } from './result.js';
import { schemaCard } from './schema.js';
import { mayDeleteData } from './statements.js';
import { card, note, notice, numeric, table } from './widgets.js';

const pauseMs = 3000;

export function queryPage(root, signal) {
  const editor = html('textarea', { 'aria-label': 'SQL statement', spellcheck: 'false', placeholder: 'SELECT * FROM database.table LIMIT 100' });
  const output = html('div.stack.result', null, note('Run a statement, or choose a table in the schema.'));
  let lifetime = new AbortController(); // of the latest statement and its result
  const cancelButton = html('button', { hidden: true, onclick: () => lifetime.abort() }, 'Cancel');
  const schema = schemaCard(suggest);
  let isAsking = false; // output has the question about the editor's statement

  function withdrawQuestion(text) {
    if (!isAsking) return;
    isAsking = false;
    lifetime.abort();
    output.replaceChildren(note(text));
  }

  function submit() {
    const statement = editor.value.trim();
    if (!cancelButton.hidden || !statement) return;
    if (/^use\b/i.test(statement)) {
      output.replaceChildren(notice('info', 'The console has no current database. Write table names as database.table.'));
    } else if (mayDeleteData(statement)) {
      lifetime.abort();
      lifetime = new AbortController();
      isAsking = true;
      const refuse = () => withdrawQuestion('The statement was not run.');
      output.replaceChildren(...confirmation(statement, lifetime.signal, () => run(statement), refuse));
    } else {
      run(statement);
    }
  }

  async function run(statement, trendsHash) {
    isAsking = false;
    lifetime.abort();
    lifetime = new AbortController();
    cancelButton.hidden = false;
    output.replaceChildren(note('Running…'));
    const start = performance.now();
    try {
      const result = await api.execute(statement, lifetime.signal);
      output.replaceChildren(resultView(statement, result, performance.now() - start, lifetime.signal, trendsHash));
    } catch (error) {
      output.replaceChildren(notice('bad', lifetime.signal.aborted ? 'Cancelled.' : error.message,
        error.unanswered && ' If the statement makes a change, check whether it took effect.'));
    }
    cancelButton.hidden = true;
    if (!signal.aborted && !/^(select|show|describe)\b/i.test(statement)) schema.refresh(); // an INSERT can create a table too
  }

  function suggest(statement, trendsHash) {
    editor.value = sessionStorage.statement = statement;
    editor.focus();
    if (cancelButton.hidden) run(statement, trendsHash);
  }

  signal.addEventListener('abort', () => lifetime.abort());
  editor.value = sessionStorage.statement ?? '';
  editor.oninput = () => {
    withdrawQuestion('The statement was changed, and was not run. Choose Run again.');
    sessionStorage.setItem('statement', mayContainPassword(editor.value) ? '' : editor.value);
  };
  editor.onkeydown = (event) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) submit();
  };
  root.append(html('div.workbench', null, schema.element, html('div.stack', null,
    card('SQL', editor, html('div.row', null,
      html('button.primary', { onclick: submit }, 'Run'), cancelButton, note(`Ctrl+Enter runs one statement, with your rights, in the time zone ${format.zone}.`))),
    card('Result', output),
    runningCard(signal))));
}

function runningCard(signal) {
  const list = html('div');
  const message = html('div', { role: 'status' });
  async function kill(id) {
    try {
      await api.execute(`KILL QUERY ${api.quoteString(id)}`);
      update(message, note(`Query ${id} was killed.`));
    } catch (error) {
      update(message, notice('bad', 'Cannot kill the query: ', error.message));
    }
  }
  poll(signal, () => pauseMs, async () => {
    try {
      const rows = (await api.query('SHOW QUERIES')).map((q) => [
        html('code', null, q.sql), q.user, format.duration(q.exec_usec / 1000), format.number(q.rows_read),
        html('button', { 'aria-label': `Kill query ${q.kill_id}`, onclick: () => kill(q.kill_id) }, 'Kill'),
      ]);
      update(list, table(['Statement', 'User', numeric('Running for'), numeric('Rows read'), 'Action'], rows, 'No query is running.'));
    } catch (error) {
      update(list, notice('warn', 'Cannot list the queries: ', error.message));
    }
  });
  return card('Running queries', list, message);
}
