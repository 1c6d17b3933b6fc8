// This module lets the keyboard do in a chart what the mouse does: move the cursor, and hide a series.

/**
 * The parts of uPlot that this module uses.
 *
 * @typedef {object} Plot
 * @property {HTMLElement} root
 * @property {number[][]} data the first list has the times
 * @property {{idx: number | null}} cursor
 * @property {{show: boolean}[]} series
 * @property {(value: number, scale: string) => number} valToPos
 * @property {(position: {left: number, top: number}, fire: boolean, publish: boolean) => void} setCursor
 * @property {(index: number, state: {show: boolean}) => void} setSeries
 */

export const keyHelp = 'Read the values with ←, →, Page Up, Page Down, Home and End.';

const stepsPerChart = 20; // of Page Up and Page Down

/**
 * Returns the index of the time to which a key moves the cursor, or undefined for other keys. Without a cursor, the legend
 * shows the newest values, so the movement starts there.
 *
 * @param {string} key
 * @param {number | null} index
 * @param {number} count
 * @returns {number | undefined}
 */
export function movedCursor(key, index, count) {
  const page = Math.ceil(count / stepsPerChart);
  /** @type {Record<string, number | undefined>} */
  const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -page, PageDown: page, Home: -count, End: count };
  const step = steps[key];
  return step === undefined ? undefined : Math.min(Math.max((index ?? count) + step, 0), count - 1);
}

/**
 * Moves the cursor of a chart while its element has the focus. Screen readers then announce the legend.
 *
 * @param {HTMLElement} element
 * @param {() => Plot | undefined} currentPlot
 */
export function connectKeys(element, currentPlot) {
  element.addEventListener('keydown', (event) => {
    const plot = currentPlot();
    if (!plot || event.altKey || event.ctrlKey || event.metaKey) return;
    const [times] = plot.data;
    const index = movedCursor(event.key, plot.cursor.idx, times.length);
    if (index === undefined) return;

    event.preventDefault();
    element.ariaLive = 'polite';
    plot.setCursor({ left: Math.max(plot.valToPos(times[index], 'x'), 0), top: 0 }, true, true);
  });

  element.addEventListener('focusout', ({ relatedTarget }) => {
    const staysWithin = relatedTarget instanceof Node && element.contains(relatedTarget);
    if (staysWithin || !element.ariaLive) return;
    element.ariaLive = null;
    currentPlot()?.setCursor({ left: -10, top: -10 }, true, true); // outside, where uPlot hides it
  });
}

/**
 * Makes the entries of a legend buttons, if there are several series.
 *
 * @param {Plot} plot
 */
export function connectLegend(plot) {
  const [, ...entries] = /** @type {NodeListOf<HTMLElement>} */ (plot.root.querySelectorAll('.u-series th'));
  if (entries.length < 2) return;
  entries.forEach((entry, i) => {
    entry.tabIndex = 0;
    entry.role = 'button';
    entry.addEventListener('keydown', (event) => {
      if (event.key !== 'Enter' && event.key !== ' ') return;
      event.preventDefault();
      plot.setSeries(i + 1, { show: !plot.series[i + 1].show });
    });
  });
}
