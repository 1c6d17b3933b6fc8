// This module shortens a long list until the user asks for all of it.

import { html } from './dom.js';
import * as format from './format.js';

/**
 * Returns a function that divides a list into the items to show, and the button that shows the others. The button
 * is false if there are no others. After it was pressed, no list is shortened any more.
 *
 * @param {number} length of a shortened list
 * @param {string} noun for one item
 * @param {() => void} redraw must call the function again
 * @returns {<T>(items: T[]) => {shown: T[], button: Element | false}}
 */
export function shortener(length, noun, redraw) {
  let limit = length;
  function onclick() {
    limit = Infinity;
    redraw();
  }
  return (items) => ({
    shown: items.slice(0, limit),
    button: items.length > limit && html('button', { onclick }, `Show all ${format.count(items.length, noun)}`),
  });
}
