// This module acknowledges active alarms on values. Only the button in its dialog does that, never a link.

import { execute, isDisplay, quoteName, quoteString } from './api.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { note, notice } from './widgets.js';

/**
 * A row of SHOW VALUE ALARMS.
 * @typedef {object} ActiveAlarm
 * @property {string} alarm
 * @property {string} series
 * @property {string} child
 * @property {string | null} [ack] the account and the comment
 * @property {string | null} [ack_time]
 */

/**
 * Returns the acknowledgement of an active alarm, or else the button for it. A wall display gets no button.
 * @param {ActiveAlarm} active
 */
export function acknowledgement(active) {
  if (active.ack) return note(`${format.time(active.ack_time)} ${active.ack}`);
  if (isDisplay()) return null;

  // The attributes identify the series, so that update replaces the handler when the row changes.
  const attributes = { 'aria-label': `Acknowledge: ${active.alarm} ${active.series}`, 'data-child': active.child };
  return html('p', null, html('button', { ...attributes, onclick: () => { openDialog(active); } }, 'Acknowledge'));
}

/** @param {ActiveAlarm} active */
function openDialog({ alarm, series, child }) {
  const comment = /** @type {HTMLInputElement} */ (html('input', { name: 'comment', type: 'text', autocomplete: 'off' }));
  const forAll = /** @type {HTMLInputElement} */ (html('input', { name: 'all', type: 'checkbox' }));
  const submit = /** @type {HTMLButtonElement} */ (html('button.primary', null, 'Acknowledge it'));
  const outcome = html('div', { role: 'alert' });
  const form = html('form.stack', { onsubmit: acknowledge },
    html('h2', null, `Acknowledge ${alarm}?`),
    html('p', null, series),
    note('This ends the reminders until its next trip. The alarm stays active, and the history records your account.'),
    html('label', null, 'Comment ', comment),
    html('label', null, forAll, ' Also all other active series of this alarm'),
    outcome,
    html('div.row', null, html('button', { type: 'button', onclick: close }, 'Close'), submit));
  const dialog = /** @type {HTMLDialogElement} */ (html('dialog', { 'aria-label': 'Acknowledge an alarm', onclose: remove }, form));

  function close() {
    dialog.close();
  }

  function remove() {
    removeEventListener('hashchange', close);
    dialog.remove();
  }

  /** @param {Event} event */
  async function acknowledge(event) {
    event.preventDefault();
    submit.disabled = true;
    const where = forAll.checked ? '' : ` WHERE tbname = ${quoteString(child)}`;
    try {
      /** @type {{data: [[number]]}} */
      const { data: [[count]] } = await execute(`ACK ALARM ${quoteName(alarm)}${where} COMMENT ${quoteString(comment.value.trim())}`);
      if (count > 0) update(outcome, notice('good', `Acknowledged ${format.number(count)} series.`));
      else update(outcome, notice('info', 'It is no longer active.'));
      submit.hidden = true;
    } catch (error) {
      const { message, unanswered } = /** @type {Error & {unanswered?: boolean}} */ (error);
      update(outcome, notice('bad', message, unanswered === true && ' It may have taken effect. You can safely repeat it.'));
      submit.disabled = false;
    }
  }

  addEventListener('hashchange', close);
  document.body.append(dialog);
  dialog.showModal();
}
