// This module presents the alarms on values: their number, the overview's card, and the marks on the page of values.
// alarmpage.js lists all of them, and trends/limits.js draws and sets them.

import { acknowledgement } from './acknowledge.js';
import * as api from './api.js';
import { html, poll, update } from './dom.js';
import * as format from './format.js';
import { parseView, viewHash } from './trends/view.js';
import { badge, card, notice, table } from './widgets.js';

export const historyDatabase = 'alarm_log';
const pauseMs = 5000;
const maxShownAlarms = 20;
const maxListedAlarms = 10000; // by SHOW VALUE ALARMS

/** Returns the rows of SHOW VALUE ALARMS. Each also has view, which is that of its chart. */
export async function activeAlarms(signal) {
  const active = await api.query('SHOW VALUE ALARMS', signal);
  return active.map((alarm) => ({ ...alarm, view: parseView(alarm.trend) }));
}

/** Reports whether an active alarm concerns a column of a child table. */
export const concerns = (alarm, database, child, column) =>
  alarm.db_name === database && alarm.child === child && alarm.view.fields.includes(column);

/**
 * Calls show with the number of active alarms as a text, until signal is aborted. The text is empty if there are none, and "?" if
 * the host cannot tell. Unlike poll, it continues while the tab is hidden, because its title is still visible.
 */
export async function watchAlarmCount(signal, show) {
  while (!signal.aborted) {
    const count = await api.execute('SHOW VALUE ALARMS').then(({ data }) => data.length, () => undefined);
    if (signal.aborted) return;
    if (count === undefined) show('?');
    else show(count === 0 ? '' : `${format.number(count)}${count === maxListedAlarms ? '+' : ''}`);
    await new Promise((resolve) => { setTimeout(resolve, pauseMs); });
  }
}

/** Returns a card that keeps itself up to date until signal is aborted. It is hidden while there are no alarms on values. */
export function valueAlarmCard(signal) {
  const content = html('div.stack');
  const element = card('Alarms on values', content);
  element.classList.add('value-alarms');
  element.hidden = true;

  poll(signal, () => pauseMs, async () => {
    try {
      const rules = await api.query('SHOW ALARM RULES');
      element.hidden = rules.length === 0;
      if (rules.length > 0) update(content, summary(rules, await activeAlarms()));
    } catch (error) {
      update(content, notice('warn', 'Cannot list the alarms on values: ', error.message));
    }
  });
  return element;
}

function summary(rules, active) {
  const isCalm = rules.every((rule) => rule.status === 'ready');
  const calm = isCalm && html('p.row', null, badge('good', 'None is active'), `${format.count(rules.length, 'alarm')} defined.`);
  return [
    ruleNotices(rules),
    active.length > 0 ? activeTable(active, maxShownAlarms) : calm,
    active.length > maxShownAlarms && html('a', { href: '#alarms' }, `All ${format.number(active.length)} active alarms`),
  ];
}

/** Returns a warning for each of the first rules that may miss a wrong value. */
export function ruleNotices(rules) {
  const unready = rules.filter((rule) => rule.status !== 'ready');
  return [
    unready.slice(0, maxShownAlarms).map((rule) =>
      notice('warn', html('b', null, rule.alarm), rule.error ? ` is ${rule.status}: ${rule.error}` : ' is not being evaluated yet.')),
    unready.length > maxShownAlarms && notice('warn', `${unready.length - maxShownAlarms} more rules are not ready. See SHOW ALARM RULES.`),
  ];
}

/** Returns a table of up to limit active alarms. The rules with the fewest come first, so that a flood of one hides no other. */
export function activeTable(active, limit) {
  const byRule = [...Map.groupBy(active, ({ alarm }) => alarm).values()].sort((a, b) => a.length - b.length);
  return table(['Alarm', 'Series', 'Values when raised', 'Since'], byRule.flat().slice(0, limit).map(row));
}

// The button is in the first column, which a phone shows without scrolling.
const row = (active) => [
  [badge(active.ack ? 'warn' : 'bad', active.alarm), acknowledgement(active)],
  html('a', { href: viewHash({ ...active.view, range: { last: '6h' }, live: true }) }, active.series),
  active.reading,
  format.time(active.since),
];
