// This module holds the elements that several pages use. A tone is "good", "warn", "bad" or "info".
// Each has a symbol and comes with a text, so no state is shown by colour alone.

import { html } from './dom.js';
import * as format from './format.js';

const symbols = { good: '✓', warn: '!', bad: '✕', info: 'i' };
const maxShownAlarms = 20;
const maxShownStarts = 4;

export const icon = (tone) => html(`span.icon.${tone}`, { 'aria-hidden': 'true' }, symbols[tone]);
export const badge = (tone, text) => html(`span.badge.${tone}`, null, icon(tone), text);
export const alarmBadge = (level) => badge({ critical: 'bad', warning: 'warn' }[level] ?? 'info', level);
export const note = (...text) => html('p.muted', null, text);
export const notice = (tone, ...text) => html(`div.notice.${tone}`, null, icon(tone), html('div', null, text.map(withLinks)));
export const card = (title, ...content) => html('section.card', { tabindex: -1 }, html('h2', null, title), content);
export const progress = (label, value, max) => html('progress', { 'aria-label': label, value, max: max || 1 });

const hasManual = Boolean(document.getElementById('help')); // the arbitrator has none
const helpLink = (topic, text) => html('a', { href: `help?page=${topic}` }, text);
export const alarmLink = (code, text) => helpLink(`reference/alarms#${code.toLowerCase()}`, text);

/** Turns the citations of the manual in a message into links. Other content is unchanged. */
function withLinks(content) {
  if (!hasManual || typeof content !== 'string') return content;
  const parts = content.split(/tnode help ([\w-]+\/[\w#-]+)/); // every second one is a topic
  return parts.map((part, i) => (i % 2 ? helpLink(part, `tnode help ${part}`) : part));
}

/** Returns a large answer to a question, with an explanation. */
export function answer(question, { tone, title, text }) {
  return html(`section.card.answer.${tone}`, null,
    html('h2', null, question), html('strong', null, icon(tone), title), html('p', null, text));
}

/** Marks a heading of table as that of a column of numbers. */
export const numeric = (name) => ({ name, align: 'number' });

/** Returns a table, or the text empty if there are no rows. On a phone, each row becomes a labelled list. */
export function table(headings, rows, empty) {
  if (rows.length === 0) return note(empty);
  const columns = headings.map((heading) => (typeof heading === 'string' ? { name: heading } : heading));
  const cell = (content, i) => html('td', { class: columns[i].align, 'data-label': columns[i].name }, html('div', null, content));
  return html('div.scroll', null, html('table', null,
    html('thead', null, html('tr', null, columns.map((c) => html('th', { scope: 'col', class: c.align }, c.name)))),
    html('tbody', null, rows.map((row) => html('tr', null, row.map(cell))))));
}

/** Returns a card of alarms with their remedies. It merges alarms that differ only in their object and start. */
export function alarmCard(alarms) {
  const groups = [...Map.groupBy(alarms, (a) => [a.code, a.description, a.action].join('\n')).values()];
  const item = (group) => {
    const [{ code, level, description, action }] = group;
    const starts = [...Map.groupBy(group, ({ since }) => (since ? `, since ${format.time(since)}` : ''))]
      .map(([since, members]) => format.list(members.map((a) => a.title ?? a.object)) + since);
    return html('article.alarm', null,
      html('h3', null, alarmBadge(level), code, html('span.muted', null, starts.slice(0, maxShownStarts).join('; '),
        starts.length > maxShownStarts && '; and more, which SHOW ALARMS lists')),
      html('p', null, description),
      html('p.remedy', null, html('b', null, 'What to do: '), withLinks(action)),
      hasManual ? html('p', null, alarmLink(code, `Help for ${code}`)) : note(`On a data host, tnode help ${code} explains this alarm.`));
  };
  return card('Alarms',
    groups.length === 0 && note('No cluster alarm is raised.'),
    groups.slice(0, maxShownAlarms).map(item),
    groups.length > maxShownAlarms && note(`${groups.length - maxShownAlarms} more are not shown.`));
}
