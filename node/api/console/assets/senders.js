// This module is the overview's card of senders. It presents SHOW SENDERS, which works without a master.

import * as api from './api.js';
import { html, poll, update } from './dom.js';
import * as format from './format.js';
import { shortener } from './longlist.js';
import { badge, card, note, notice, numeric, table } from './widgets.js';

const pauseMs = 10000;
const maxShownSenders = 10;

const ms = (time) => (time ? Date.parse(time) : 0);

const stateTones = { silent: 'bad', failing: 'warn', idle: 'info', active: 'good' }; // the most urgent first
const rank = ({ state }) => Object.keys(stateTones).indexOf(state);

/** Sorts by the state. Then a stranger, which has never written, comes last, and otherwise the newest error or the longest silence first. */
const worstFirst = (a, b) => rank(a) - rank(b) || !a.last_write - !b.last_write ||
  ms(b.last_failure) - ms(a.last_failure) || ms(a.last_write) - ms(b.last_write);

/** Returns a card that keeps itself up to date until signal is aborted. */
export function senderCard(signal) {
  const content = html('div.stack.senders', null, note('Loading…'));
  let senders = [];
  const shorten = shortener(maxShownSenders, 'sender', show);
  function show() {
    const { shown, button } = shorten(senders);
    update(content,
      table(['Account', 'State', 'Address', 'Database', 'Last write', numeric('Rows/s'), numeric('Rejected'), numeric('Changed'),
        'Last error'],
        shown.map(row), 'No sender is listed.'),
      button);
  }
  poll(signal, () => pauseMs, async () => {
    try {
      senders = (await api.query('SHOW SENDERS')).sort(worstFirst);
      show();
    } catch (error) {
      update(content, notice('warn', 'Cannot list the senders: ', error.message));
    }
  });
  return card('Senders', content, note('Root and administrators see all senders, and other accounts their own. A host forgets its rates and errors when it stops.'));
}

const row = (sender) => [
  sender.user_name, badge(stateTones[sender.state], sender.state), sender.address || '–', sender.db_name || '–',
  sender.last_write ? format.time(sender.last_write) : 'none recorded',
  format.number(sender.rows_per_second), format.number(sender.rejected), format.number(sender.changed_values ?? 0),
  sender.last_failure && `${format.time(sender.last_failure)}: ${sender.last_reason}`,
];
