// This module connects a chart with the alarms on its field: it loads their limits and periods, and has the
// dialog that sets a limit.

import { activeAlarms, historyDatabase } from '../alarms.js';
import { execute, query, quoteName, quoteString } from '../api.js';
import { html, update } from '../dom.js';
import { note, notice } from '../widgets.js';
import { clearingProblem, freeName, maxNameLength } from './rule.js';
import { anyOf, listDatabases, rows, timeLiteral, where } from './source.js';
import { parseView } from './view.js';

const maxEvents = 5000;
const collectorTag = 'host'; // Telegraf's; an alarm that tests it misses the rows of a replaced gateway

/** Returns the names of the tables on which an alarm watches series of a chart: its own, their child tables, and its super table. */
async function watchedTables(source, children, signal) {
  const isChild = source.tagColumns.length > 0 && children.includes(source.table);
  return [...new Set([source.table, ...children, isChild && await source.superTable(signal)].filter(Boolean))];
}

/** Returns those of the rows of SHOW ALARM RULES that concern a field. Each also has values, the numbers that it compares the field with, and their terms. */
function rulesOf(source, field, watched, all) {
  const column = source.column(field);
  const isOnField = (rule) => column === field || rule.sql.includes(quoteString(field)); // all metrics share one column
  return all
    .filter((rule) => rule.db_name === source.database && watched.includes(rule.table_name) && isOnField(rule))
    .map((rule) => ({ ...rule, values: JSON.parse(rule.limits)[column] ?? [], terms: JSON.parse(rule.limit_terms ?? '{}')[column] ?? [] }));
}

/** Returns the limits of the rules that apply to at least one of the child tables. */
async function limitsOf(source, rules, tables, signal) {
  const isTag = (name) => name === 'tbname' || source.hasTagColumn(name);
  const limits = rules.flatMap((rule) => rule.values.map((value, i) => {
    const onTags = (rule.terms[i] ?? []).filter((term) => term.reads.every(isTag));
    return { value, label: rule.alarm, scope: onTags.map((term) => `(${term.sql})`).join(' AND ') };
  }));

  const applies = new Map([['', true]]);
  const isDrawn = anyOf(tables.map((table) => `tbname = ${quoteString(table)}`));
  for (const { scope } of limits) {
    if (applies.has(scope)) continue;
    const found = isDrawn ? await rows(`SELECT TAGS tbname FROM ${source.from} ${where(isDrawn, scope)} LIMIT 1`, signal) : [];
    applies.set(scope, found.length > 0);
  }
  return limits.filter(({ scope }) => applies.get(scope));
}

/**
 * Returns {limits, periods, isPartial, completeSince} for the child tables of a chart. A limit is {value, label}, and a period {from, to}.
 * The periods include those of dropped rules. isPartial means that the account may not read the history, so that only the active
 * alarms have a period. completeSince is set if earlier periods are omitted.
 */
export async function loadAlarms(source, { field, tables, range }, signal) {
  const watched = await watchedTables(source, tables, signal);
  const rules = rulesOf(source, field, watched, await query('SHOW ALARM RULES', signal));
  const limits = await limitsOf(source, rules, tables, signal);
  const mayHaveEvents = tables.length > 0 && (rules.length > 0 || (await listDatabases(signal)).includes(historyDatabase));
  if (!mayHaveEvents) return { limits, periods: [] };

  let events, completeSince;
  let isPartial = false;
  try {
    ({ events, completeSince } = await history(source.database, watched, tables, range, signal));
  } catch (error) {
    if (rules.length === 0 && (error.denied || error.noTable)) return { limits, periods: [] };
    if (!error.denied) throw error;
    isPartial = true;
    const active = (await activeAlarms(signal)).filter((alarm) => alarm.db_name === source.database && tables.includes(alarm.child));
    events = active.map((alarm) => [alarm.since, 'raised', alarm.trend]);
  }

  const periods = events.flatMap(([time, state, trend, key], i) => {
    if (state !== 'raised' || !parseView(trend).fields.includes(source.column(field))) return [];
    const [end, , , nextKey] = events[i + 1] ?? [];
    return [{ from: Math.max(Date.parse(time), completeSince ?? 0), to: key && key === nextKey ? Date.parse(end) : Infinity }];
  });
  return { limits, periods, isPartial, completeSince };
}

/**
 * Returns {events, completeSince}: the events in a range and the last before it as [time, state, trend, key], ordered by key and time.
 * If the range has too many, it is shortened to begin at completeSince.
 */
async function history(database, watched, tables, range, signal) {
  const isAmong = (tag, values) => `${tag} IN (${values.map(quoteString).join(', ')})`;
  const spellings = (name) => [name, quoteName(name)]; // the tag source has backquotes only where SQL needs them
  const sources = spellings(database).flatMap((prefix) => watched.flatMap(spellings).map((table) => `${prefix}.${table}`));
  const from = (time) => `FROM ${historyDatabase}.history
    ${where(isAmong('source', sources), isAmong('child', tables), "state <> 'withdrawn'", time)}`;
  const within = (start) => from(`ts >= ${timeLiteral(start)} AND ts < ${timeLiteral(range.to)}`);

  const [[newestOmitted] = []] = await rows(`SELECT ts ${within(range.from)} ORDER BY ts DESC LIMIT 1 OFFSET ${maxEvents}`, signal);
  const completeSince = newestOmitted && Date.parse(newestOmitted) + 1;
  const start = completeSince ?? range.from;
  const events = await rows(`SELECT * FROM (
    (SELECT LAST(ts) AS t, LAST(state), LAST(trend), tbname AS k ${from(`ts < ${timeLiteral(start)}`)} PARTITION BY tbname) UNION ALL
    (SELECT ts, state, trend, tbname ${within(start)})) ORDER BY k, t`, signal);
  return { events, completeSince };
}

/**
 * Opens the dialog that sets a limit on a field. It offers each of filters, which must be a result of
 * source.readableFilters, as a condition. tables are the child tables of the chart. It calls onChange after a change.
 */
export function openLimitDialog(source, { field, filters, tables }, signal, onChange) {
  const input = (name, attributes) => html('input', { name, type: 'number', step: 'any', ...attributes });
  const labelled = (text, ...controls) => html('label', null, html('span', null, text), controls);
  const statement = html('code');
  const problem = html('div.stack', { role: 'status' });
  const existing = html('div.stack');
  const outcome = html('div.stack', { role: 'alert' });
  const choices = [...filters].map(([tag, values]) => {
    const box = html('input', { type: 'checkbox', value: tag, checked: tag !== collectorTag });
    return { tag, values, box };
  });
  const clearLabel = html('span');
  const submit = html('button.primary', null, 'Set the limit');
  let takenNames = [];
  let hasOwnName = false; // the user has typed the name
  let isRunning = false;
  let isSet = false; // the form is unchanged since its limit was set
  const scope = choices.length > 0 ? ' that has the ticked tags' : '';
  const form = html('form.stack.limit', { oninput: edited, onsubmit: create },
    html('h2', null, `Set a limit on ${field}`),
    note(`It applies to each series of ${source.table}${scope}. The targets of tnode alerts get a message when it is passed.`),
    choices.map(({ tag, values, box }) => html('label.scope', null, box, `${tag}=${values.join(', ')}`,
      tag === collectorTag && html('small.muted', null, 'changes when the collector is replaced'))),
    labelled('Raise an alarm', html('select', { name: 'side' }, html('option', { value: '>' }, 'above'), html('option', { value: '<' }, 'below')),
      input('limit', { required: true, autofocus: true, 'aria-label': 'Limit' })),
    labelled('after this many seconds', input('seconds', { min: 0, step: 1, value: 60, required: true })),
    html('label', null, clearLabel, input('until', { placeholder: 'the limit' })),
    labelled('Name', input('alarm', { type: 'text', required: true, maxlength: maxNameLength, pattern: '\\w+' })),
    problem, statement, existing, outcome,
    html('div.row', null, html('button', { type: 'button', onclick: () => dialog.close() }, 'Close'), submit));
  const dialog = html('dialog', { 'aria-label': 'Set a limit', onclose: () => dialog.remove() }, form);

  const tickedChoices = () => choices.filter(({ box }) => box.checked);

  function edited({ target }) {
    hasOwnName ||= target.name === 'alarm';
    isSet = false;
    update(outcome); // "The limit is set" would seem to describe the edited form
    check();
  }

  /** Proposes a name, marks what is wrong, and shows the statement. */
  function check() {
    const { side, limit, until, alarm } = form.elements;
    submit.ariaDisabled = isRunning || isSet; // a disabled button would lose the focus
    if (isSet) return;

    if (!hasOwnName) alarm.value = freeName([source.table, field, ...tickedChoices().flatMap(({ values }) => values)], takenNames);
    alarm.setCustomValidity(takenNames.includes(alarm.value) ? 'Another alarm has this name. Choose a different one.' : '');
    until.setCustomValidity(clearingProblem(side.value, limit.valueAsNumber, until.valueAsNumber));
    update(clearLabel, side.value === '>' ? 'Clear it below' : 'Clear it above');
    update(statement, form.checkValidity() && statementOf(form));
    update(problem, [until, alarm].filter(({ validity }) => validity.customError).map((input) => notice('warn', input.validationMessage)));
  }

  function statementOf({ elements: { side, limit, seconds, until, alarm } }) {
    const column = quoteName(source.column(field));
    const series = [source.fieldCondition([field]), ...tickedChoices().map(({ tag, values }) => source.tagCondition(tag, values))];
    return [
      `CREATE ALARM ${quoteName(alarm.value)} ON ${source.from}`,
      `WHEN ${[`${column} ${side.value} ${limit.valueAsNumber}`, ...series].filter(Boolean).join(' AND ')}`,
      seconds.valueAsNumber > 0 && `FOR ${seconds.valueAsNumber}s`,
      until.value && `UNTIL ${column} ${side.value === '>' ? '<' : '>'} ${until.valueAsNumber}`,
    ].filter(Boolean).join(' ');
  }

  /** Runs a statement, unless one is running. creates tells whether it is that of the form. */
  async function run(text, success, creates) {
    if (isRunning) return;
    isRunning = true;
    check();
    try {
      const { column_meta: columns, data } = await execute(text);
      isSet = creates;
      const ignored = columns[0][0] === 'ignored_series' && ` It ignores ${data.length} series that ended long ago, such as ${data[0][0]}.`;
      update(outcome, notice('good', success, ignored), columns.at(-1)[0] === 'warning' && notice('warn', 'But ', data[0].at(-1)));
      onChange();
      await listExisting();
    } catch (error) {
      update(outcome, notice('bad', error.message, error.unanswered && ' The statement may have taken effect.'));
    }
    isRunning = false;
    check();
  }

  function create(event) {
    event.preventDefault();
    if (!isSet) run(statementOf(form), 'The limit is set.', true);
  }

  async function listExisting() {
    const all = await query('SHOW ALARM RULES', signal);
    takenNames = all.map((rule) => rule.alarm);
    check();

    const watched = await watchedTables(source, tables, signal);
    const rules = rulesOf(source, field, watched, all).filter((rule) => rule.values.length > 0);
    update(existing, rules.map(({ alarm, sql }) => html('div.rule', null, html('code', null, sql), html('button', {
      type: 'button', 'aria-label': `Drop: ${alarm}`, onclick: () => confirmDrop(alarm),
    }, 'Drop'))), rules.length > 0 && html('a', { href: '#alarms' }, 'Change a limit on the page Alarms'));
  }

  function confirmDrop(alarm) {
    const drop = () => run(`DROP ALARM ${quoteName(alarm)}`, `${alarm} is dropped.`, false);
    outcome.replaceChildren(notice('warn', html('p', null, `Drop ${alarm}? It then watches no series, and its active alarms end.`),
      html('div.row', null,
        html('button', { type: 'button', onclick: () => update(outcome) }, 'Do not drop it'),
        html('button', { type: 'button', onclick: drop }, 'Drop it'))));
  }

  signal.addEventListener('abort', () => dialog.close());
  document.body.append(dialog);
  check();
  dialog.showModal();
  listExisting().catch((error) => update(outcome, notice('warn', 'Cannot list the alarms: ', error.message)));
}
