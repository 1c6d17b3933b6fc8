// This module is the page of current values: the newest value of each field of each series, with its age.
// Its URL holds the search, as in #values?search=pump+3+flow.

import { activeAlarms, concerns } from './alarms.js';
import { completeUntil } from './api.js';
import { withoutLogs } from './changelog.js';
import { debounce, html, update } from './dom.js';
import * as format from './format.js';
import { keepLive } from './live.js';
import { listTables, maxListed, maxSearchLength, naturalOrder, openSource, searchWords, serverTime } from './trends/source.js';
import { viewHash } from './trends/view.js';
import { badge, card, note, notice, numeric, table } from './widgets.js';

const minPauseMs = 5000;
const maxPauseMs = 20000; // a slow refresh may only have waited for a failover
const pauseFactor = 4; // an open page keeps the host busy for a fifth of the time
const searchDelayMs = 300;
const maxSearchedTables = 1000;
const maxTextLength = 200;
// A value has at most five significant digits, but keeps all of its integer part.
const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 5, maximumFractionDigits: 0, roundingPriority: 'morePrecision' });

export function valuesPage(root, signal) {
  let request = new AbortController();
  const search = html('input', {
    type: 'search',
    'aria-label': 'Search values',
    placeholder: 'Search measurements, fields and tags, as in: flow pump=3',
    maxlength: maxSearchLength,
    value: new URLSearchParams(location.hash.replace(/^[^?]*/, '')).get('search')?.slice(0, maxSearchLength),
    oninput: debounce(show, searchDelayMs),
  });
  const result = html('div.stack.values', null, note('Loading…'));

  function show() {
    if (signal.aborted) return;
    history.replaceState(null, '', `#values?${new URLSearchParams({ search: search.value })}`);
    request.abort();
    request = new AbortController();
    const requestSignal = AbortSignal.any([signal, request.signal]);
    const words = searchWords(search.value.toLowerCase());
    const pauseMs = (elapsedMs) => Math.min(Math.max(pauseFactor * elapsedMs, minPauseMs), maxPauseMs);
    keepLive(requestSignal, { content: result, pauseMs }, async (attempt) => {
      const { content, now } = await load(words, attempt)
        .catch((error) => ({ content: notice('bad', 'Cannot load the values: ', error.message) }));
      if (!attempt.aborted) update(result, content);
      return now;
    });
  }

  root.append(card('Current values', search, result));
  show();
}

/** Returns {values, failures}: more than maxListed values of the tables, or all that match. A table that fails hides no other. */
async function find(tables, words, onlyExact, signal) {
  const queue = [...tables];
  const values = [];
  const failures = [];
  for (const { database, table, opened } of queue) {
    if (values.length > maxListed) break;
    try {
      const source = opened ?? await openSource(database, table, signal);
      if (source.isSummary && !opened) queue.push({ database, table, opened: source }); // summaries come last
      else values.push(...await source.currentValues(words, onlyExact, maxListed + 1 - values.length, signal));
    } catch (error) {
      if (error.unanswered) throw error;
      if (!error.denied) failures.push(`${database}.${table}: ${error.message}`);
    }
  }
  return { values, failures };
}

const keyOf = ({ source, child, column }) => JSON.stringify([source.from, child, column]);

/** Returns {content, now}: the table of the values that match all words, the exact matches first, and the host's time. */
async function load(words, signal) {
  const tables = await withoutLogs(await listTables('', '', signal, maxSearchedTables), signal);
  const searched = tables.sort((a, b) => naturalOrder(a.database, b.database) || naturalOrder(a.table, b.table)).slice(0, maxSearchedTables);
  const { values: found, failures } = await find(searched, words, false, signal);

  // If the list is full, the exact matches may be among those that it omits.
  if (found.length > maxListed && words.length > 0) {
    const exact = await find(searched, words, true, signal);
    found.push(...exact.values);
    failures.push(...exact.failures.filter((failure) => !failures.includes(failure)));
  }
  const values = [...new Map(found.map((value) => [keyOf(value), value])).values()].sort((a, b) => b.isExact - a.isExact);

  const alarms = await activeAlarms(AbortSignal.any([signal, AbortSignal.timeout(maxPauseMs)])).catch((error) => {
    failures.push(`the alarms: ${error.message}`);
    return [];
  });
  const now = await serverTime(signal);
  const content = [
    failures.length > 0 && notice('warn', 'Cannot read ', format.list(failures, 1)),
    tables.length > maxSearchedTables && notice('info', `Only ${maxSearchedTables} measurements were searched. Trends finds the others.`),
    values.length > maxListed && notice('info', `Only ${maxListed} values are listed. Search for the others.`),
    table(['Measurement', 'Series', 'Field', numeric('Value'), numeric('Age')],
      values.slice(0, maxListed).map((value) => row(value, now, alarms)), 'No value that you may read matches.'),
    note(`As of ${format.time(completeUntil() ?? now)}. An old value is either unchanged, or its sender is down.`),
  ];
  return { content, now };
}

function row({ source, child, column, field, filters, label, value, time }, now, alarms) {
  const { database, table } = source;
  const modes = new Map([[field, source.initialMode(field)]]);
  const raised = alarms.filter((alarm) => concerns(alarm, database, child, column));
  return [
    `${database}.${table}`,
    html('span.marked', null, label, raised.map(({ alarm }) => badge('bad', alarm))),
    html('a', { href: viewHash({ database, table, fields: [field], modes, filters }) }, field),
    html(completeUntil() ? 'span.muted' : 'b', null,
      typeof value === 'number' ? digits.format(value) : format.clipped(String(value), maxTextLength)),
    html('span', { title: format.time(time) }, time > now ? `${format.elapsed(now, time)} ahead` : format.elapsed(time, now)),
  ];
}
