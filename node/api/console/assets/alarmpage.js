// This module is the page of the alarms on values: all that are active, the rules, and the history.

import { activeAlarms, activeTable, historyDatabase, ruleNotices } from './alarms.js';
import { execute, query, quoteName, quoteString } from './api.js';
import { html, poll, refreshing, update } from './dom.js';
import * as format from './format.js';
import { clearingProblems, replacementProblem } from './trends/rule.js';
import { parseView, viewHash } from './trends/view.js';
import { badge, card, note, notice, table } from './widgets.js';

const pauseMs = 5000;
const maxEvents = 200;
const maxListedAlarms = 10000; // by SHOW VALUE ALARMS
const statusTones = { ready: 'good', partial: 'warn', waiting: 'warn', failing: 'bad' };
const stateTones = { raised: 'bad', cleared: 'good', gone: 'warn' };

export function alarmsPage(root, signal) {
  const [active, rules, events] = [html('div.stack'), html('div.stack'), html('div.stack')];
  const chosen = html('select', { 'aria-label': 'History of', onchange: refresh });
  const sections = { active: card('Active alarms', active), rules: card('Rules', rules), events: card('History', html('div', null, chosen), events) };
  for (const [name, section] of Object.entries(sections)) section.classList.add(`alarm-${name}`);
  root.append(...Object.values(sections));
  const actions = { change: (rule) => openChangeDialog(rule, signal, refresh), drop: (rule) => openDropDialog(rule, signal, refresh) };
  poll(signal, () => pauseMs, refresh);

  async function refresh() {
    try {
      const [listed, raised] = await refreshing(active, Promise.all([query('SHOW ALARM RULES'), activeAlarms()]));
      update(active, ruleNotices(listed), raised.length > 0 ? activeTable(raised) : note('None is active.'),
        raised.length >= maxListedAlarms && notice('warn', `Only the newest ${format.number(maxListedAlarms)} are listed, and more may be active.`));
      update(rules, ruleTable(listed, raised, actions));
      await showHistory(listed);
    } catch (error) {
      update(active, notice('bad', 'Cannot list the alarms on values: ', error.message));
    }
  }

  /** The history also has the alarms that were dropped. */
  async function showHistory(listed) {
    const choice = chosen.value;
    let recorded = [];
    let content;
    try {
      recorded = await query(`SELECT DISTINCT TAGS alarm FROM ${historyDatabase}.history`);
      content = await eventTable(choice);
    } catch (error) {
      content = historyFailure(error);
    }
    if (choice !== chosen.value) return; // another refresh is loading the new choice

    const names = new Set([...listed, ...recorded, { alarm: choice }].map(({ alarm }) => alarm).filter(Boolean));
    update(chosen, html('option', { value: '' }, 'All alarms'), [...names].sort().map((name) => html('option', { value: name }, name)));
    chosen.value = choice;
    update(events, content);
  }
}

function historyFailure(error) {
  if (error.noDatabase || error.noTable) return note('There has been no event.'); // the first alarm creates it
  return error.denied ? note(`The history needs READ on ${historyDatabase}.`) : notice('warn', 'Cannot read the history: ', error.message);
}

function ruleTable(rules, active, { change, drop }) {
  const raised = Map.groupBy(active, ({ alarm }) => alarm);
  return table(['Alarm', 'Status', 'Active', 'Rule'], rules.map((rule) => [
    rule.alarm,
    badge(statusTones[rule.status], rule.status === 'partial' ? `partial: ${format.number(rule.partial_series)}` : rule.status),
    format.number(raised.get(rule.alarm)?.length ?? 0),
    html('div.rule', null, html('code', null, rule.sql),
      // The statement is an attribute, so that update replaces the handler when the rule changes.
      html('button', { 'aria-label': `Change: ${rule.alarm}`, 'data-sql': rule.sql, onclick: () => change(rule) }, 'Change'),
      html('button', { 'aria-label': `Drop: ${rule.alarm}`, 'data-sql': rule.sql, onclick: () => drop(rule) }, 'Drop')),
  ]), 'No alarm is defined. To set one, open a chart in Trends and choose Limit.');
}

async function eventTable(alarm) {
  const events = await query(`SELECT ts, alarm, series, state, reading, trend FROM ${historyDatabase}.history
    ${alarm && `WHERE alarm = ${quoteString(alarm)}`} ORDER BY ts DESC LIMIT ${maxEvents}`);
  return [
    table(['Time', 'Alarm', 'Series', 'Event', 'Values'], events.map((event) => [
      format.time(event.ts),
      event.alarm,
      event.trend ? html('a', { href: viewHash(parseView(event.trend)) }, event.series) : event.series,
      badge(stateTones[event.state] ?? 'info', event.state),
      event.reading,
    ]), 'There has been no event.'),
    events.length === maxEvents && note(`These are the last ${maxEvents} events. ${historyDatabase}.history has all.`),
  ];
}

/** Opens the dialog that drops a rule. It calls onChange afterwards. */
function openDropDialog(rule, signal, onChange) {
  const outcome = html('div', { role: 'alert' });
  const dropButton = html('button.primary', { onclick: drop }, 'Drop it');
  const dialog = html('dialog', { 'aria-label': 'Drop an alarm', onclose: () => dialog.remove() }, html('div.stack', null,
    html('h2', null, `Drop ${rule.alarm}?`), html('code', null, rule.sql),
    note('It then watches no series, and its active alarms end. Its history stays.'), outcome,
    html('div.row', null, html('button', { onclick: () => dialog.close() }, 'Close'), dropButton)));

  async function drop() {
    dropButton.disabled = true;
    try {
      await execute(`DROP ALARM IF EXISTS ${quoteName(rule.alarm)}`);
      update(outcome, notice('good', `${rule.alarm} is dropped.`));
      dropButton.hidden = true;
      onChange();
    } catch (error) {
      update(outcome, notice('bad', error.message, error.unanswered && ' The statement may have taken effect.'));
      dropButton.disabled = false;
    }
  }

  signal.addEventListener('abort', () => dialog.close());
  document.body.append(dialog);
  dialog.showModal();
}

// These parts of a statement are a text, a name in backquotes, or a comparison with a number or a FOR, which are captured.
const ruleParts = /'(?:[^'\\]|\\.)*'|((?:UNTIL )?(?:`[^`]*`|\w+) (?:[<>]=?|=|<>|!=) |FOR )(-?\d[\d.]*(?:e[+-]?\d+)?[a-z]?)|`[^`]*`/g;

/** Opens the dialog that changes the numbers of a rule. It calls onChange after a change. */
function openChangeDialog(rule, signal, onChange) {
  const fields = html('div.stack');
  const statement = html('textarea', { rows: 4, 'aria-label': 'Statement', spellcheck: 'false', autocapitalize: 'off', oninput: showFields },
    rule.sql.replace('CREATE ', 'CREATE OR REPLACE '));
  const outcome = html('div.stack', { role: 'alert' });
  const form = html('form.stack.limit', { onsubmit: replace, oninput: check },
    html('h2', null, `Change ${rule.alarm}`),
    note('The new rule applies from now on. An active alarm stays active until the new rule clears it.'),
    fields, statement, outcome,
    html('div.row', null, html('button', { type: 'button', onclick: () => dialog.close() }, 'Close'), html('button.primary', null, 'Save')));
  const dialog = html('dialog', { 'aria-label': 'Change an alarm', onclose: () => dialog.remove() }, form);

  /** Shows a field for each number of the statement as it is now, so that editing a number keeps what was typed. */
  function showFields() {
    const typed = statement.value;
    const showNumbers = () => {
      const values = [...fields.querySelectorAll('input')].map((input) => input.value);
      statement.value = typed.replace(ruleParts, (part, label) => (label ? label + values.shift() : part));
    };
    fields.replaceChildren(...[...typed.matchAll(ruleParts)].filter(([, label]) => label).map(([, label, value]) => {
      const kind = label === 'FOR ' ? { type: 'text', pattern: '\\d+[a-z]', title: 'Such as 30s or 5m' } : { type: 'number', step: 'any' };
      return html('label', null, html('span', null, label), html('input', { ...kind, value, required: true, oninput: showNumbers }));
    }));
  }

  /** Marks a foreign statement, and numbers that contradict each other. That also removes the outcome of the form before its edit. */
  function check() {
    const inputs = [...fields.querySelectorAll('input')];
    const problems = clearingProblems(inputs.map((input) => ({ label: input.previousSibling.textContent, value: input.valueAsNumber })));
    inputs.forEach((input, i) => input.setCustomValidity(problems[i]));
    statement.setCustomValidity(replacementProblem(statement.value, rule.alarm));
    update(outcome, [statement.validationMessage, ...problems].map((problem) => problem !== '' && notice('warn', problem)));
  }

  async function replace(event) {
    event.preventDefault();
    check();
    if (!form.reportValidity()) return;
    try {
      const { column_meta: columns, data } = await execute(statement.value);
      update(outcome, notice('good', 'The rule is changed.'), columns.at(-1)[0] === 'warning' && notice('warn', 'But ', data[0].at(-1)));
      onChange();
    } catch (error) {
      update(outcome, notice('bad', error.message, error.unanswered && ' The statement may have taken effect.'));
    }
  }

  showFields();
  signal.addEventListener('abort', () => dialog.close());
  document.body.append(dialog);
  dialog.showModal();
}
