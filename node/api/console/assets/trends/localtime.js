// This module reads a time that a user has typed in the zone of the browser.

const dayMs = 864e5;

/** @param {number} time */
const offsetMs = (time) => 60000 * new Date(time).getTimezoneOffset();

/**
 * Returns the time of a text such as 2026-10-25T02:30 in Unix milliseconds, or NaN. shown is the time that the field
 * had before. It is the result if the text is unchanged, and it decides if the clocks went back and the text has two meanings.
 *
 * @param {string} text
 * @param {number} shown
 * @returns {number}
 */
export function parseLocalTime(text, shown) {
  const first = Date.parse(text);
  const second = first + offsetMs(first + dayMs) - offsetMs(first);
  const isRepeated = second > first && offsetMs(second) !== offsetMs(first);
  const time = isRepeated && offsetMs(shown) === offsetMs(second) && Math.abs(shown - second) < dayMs ? second : first;
  return time === shown - (shown % 1000) ? shown : time;
}
