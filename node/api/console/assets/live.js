// This module keeps a page up to date, and says so when it cannot.
//
// A request to a host that was unplugged gets neither an answer nor an error, even after the service address has moved.
// So a refresh that takes much longer than the one before is abandoned and repeated.

import { html, poll, refreshing, update } from './dom.js';
import * as format from './format.js';
import { notice } from './widgets.js';

const minPatienceMs = 10000;
const patienceFactor = 3; // times the duration of the previous attempt

/**
 * Says why the page is not live, in a place that stays in sight. Without content, it withdraws that.
 *
 * @param {...unknown} content
 */
export const showNotLive = (...content) => update(document.getElementById('live'), content);

/**
 * Calls refresh repeatedly, until signal is aborted.
 *
 * @param {AbortSignal} signal
 * @param {object} options
 * @param {Element} options.content is grey while a refresh is overdue
 * @param {(elapsedMs: number) => number} options.pauseMs
 * @param {(signal: AbortSignal) => Promise<number | undefined>} refresh returns the host's time of what it has shown, if it has.
 *   It must not throw, and must change nothing once its signal is aborted.
 */
export function keepLive(signal, { content, pauseMs }, refresh) {
  let elapsedMs = 0;
  /** @type {number | undefined} */
  let shownTime;

  async function refreshUntilDone() {
    while (!signal.aborted) {
      // Nothing is known about the duration of the first load, and it replaces nothing that looks live.
      const patienceMs = Math.ceil(Math.max(patienceFactor * elapsedMs, minPatienceMs));
      const attempt = shownTime === undefined ? signal : AbortSignal.any([signal, AbortSignal.timeout(patienceMs)]);
      const start = performance.now();
      const time = await refresh(attempt);
      elapsedMs = performance.now() - start;
      if (signal.aborted) return;

      if (!attempt.aborted) {
        shownTime = time ?? shownTime;
        showNotLive();
        return;
      }
      showNotLive(notice('bad', html('b', null, `Not live: last updated at ${format.time(shownTime)}`),
        '. The host has not answered since then. This page keeps trying.'));
    }
  }

  showNotLive();
  poll(signal, () => pauseMs(elapsedMs), () => refreshing(content, refreshUntilDone()));
}
