// This module presents the alarms on values: the overview's card, and the marks on the page of values.
// trends/limits.js draws and sets them.

import * as api from './api.js';
import { html, poll, update } from './dom.js';
import * as format from './format.js';
import { parseView, viewHash } from './trends/view.js';
import { badge, card, note, notice, table } from './widgets.js';

export const historyDatabase = 'alarm_log';
const pauseMs = 5000;
const maxShownAlarms = 20;

/** Returns the rows of SHOW VALUE ALARMS. Each also has view, which is that of its chart. */
export async function activeAlarms(signal) {
  const active = await api.query('SHOW VALUE ALARMS', signal);
  return active.map((alarm) => ({ ...alarm, view: parseView(alarm.trend) }));
}

/** Reports whether an active alarm concerns a column of a child table. */
export const concerns = (alarm, database, child, column) =>
  alarm.db_name === database && alarm.child === child && alarm.view.fields.includes(column);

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
  const unready = rules.filter((rule) => rule.status !== 'ready');
  const calm = unready.length === 0 && html('p.row', null, badge('good', 'None is active'), `${format.count(rules.length, 'alarm')} defined.`);
  return [
    unready.slice(0, maxShownAlarms).map((rule) => notice('warn', html('b', null, rule.alarm), ' is not being evaluated. ', rule.error)),
    active.length > 0 ? table(['Alarm', 'Series', 'Raised by', 'Since'], active.slice(0, maxShownAlarms).map(row)) : calm,
    active.length > maxShownAlarms && note(`${active.length - maxShownAlarms} more are active. SHOW VALUE ALARMS lists them.`),
  ];
}

const row = ({ alarm, series, reading, since, view }) => [
  badge('bad', alarm),
  html('a', { href: viewHash({ ...view, range: { last: '6h' }, live: true }) }, series),
  reading,
  format.time(since),
];
