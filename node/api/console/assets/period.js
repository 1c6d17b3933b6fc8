// This module stores the view of the history page in the URL, so that it survives a reload and can be sent.

/** @typedef {{spanMs: number, endMs: number | undefined, statistic: string}} Period Without an end, it follows the present. */

export const hourMs = 3600e3;

/** @type {[label: string, ms: number][]} */
export const spans = [['1 hour', hourMs], ['24 hours', 24 * hourMs], ['7 days', 7 * 24 * hourMs], ['30 days', 30 * 24 * hourMs]];

/**
 * Returns the period in the hash of a URL. A missing or invalid part has its default.
 *
 * @param {string} hash
 * @returns {Period}
 */
export function parsePeriod(hash) {
  const parameters = new URLSearchParams(hash.split('?')[1]);
  const spanMs = Number(parameters.get('hours')) * hourMs;
  const endMs = Date.parse(parameters.get('end') ?? '');
  return {
    spanMs: spans.some(([, ms]) => ms === spanMs) ? spanMs : hourMs,
    endMs: endMs > 0 ? endMs : undefined,
    statistic: parameters.get('show') === 'mean' ? 'mean' : 'max',
  };
}

/**
 * Returns the hash that parsePeriod reads.
 *
 * @param {Period} period
 * @returns {string}
 */
export function periodHash({ spanMs, endMs, statistic }) {
  const end = endMs ? `&end=${new Date(endMs).toISOString()}` : '';
  return `#history?hours=${spanMs / hourMs}${end}${statistic === 'mean' ? '&show=mean' : ''}`;
}

/**
 * Returns the shortest period that ends now and includes a time, or else the day of that time.
 *
 * @param {number} time
 * @param {number} now
 * @returns {Period}
 */
export function periodWith(time, now) {
  const [, spanMs] = spans.find(([, ms]) => now - time < 0.9 * ms) ?? [];
  return { spanMs: spanMs ?? 24 * hourMs, endMs: spanMs ? undefined : time + hourMs, statistic: 'max' };
}
