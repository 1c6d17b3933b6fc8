// This module decides when a wall display that stands still returns, and to which range. The page is rebuilt after a reload
// and after each silence of its host, so the state is in sessionStorage.

/** @typedef {{range?: {last: string}, hash?: string, since?: number}} State hash is the view that has stood still since that time */

export const returnMinutes = 2; // after the last change of the view
const returnMs = returnMinutes * 60000;

/** @returns {State} */
const load = () => JSON.parse(sessionStorage.getItem('display') ?? '{}');

/** @param {State} state */
const save = (state) => sessionStorage.setItem('display', JSON.stringify(state));

/**
 * Records that the display is live.
 *
 * @param {{last: string}} range
 */
export const noteLive = (range) => save({ range });

/** Returns the range in which the display was last live, if it has been. */
export const lastLiveRange = () => load().range;

/**
 * Records that the display stands still, and returns the milliseconds until its return.
 *
 * @param {string} hash of its view
 * @returns {number}
 */
export function notePaused(hash) {
  const state = load();
  const now = Date.now();
  const since = state.hash === hash ? Math.min(state.since ?? now, now) : now; // the clock may have been set back
  save({ ...state, hash, since });
  return Math.max(since + returnMs - now, 0);
}
