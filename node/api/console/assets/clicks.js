// This module makes a double click on a button count as one click. The second click would repeat a statement that has
// just succeeded, or press whichever button has moved under the pointer.

/** From now on, only the buttons within an element that has the attribute data-repeatable get the second click. */
export function ignoreRepeatedClicks() {
  document.addEventListener('click', (event) => {
    const button = event.target instanceof Element && event.target.closest('button');
    if (event.detail < 2 || !button || button.closest('[data-repeatable]')) return;
    event.preventDefault();
    event.stopPropagation();
  }, { capture: true });
}
