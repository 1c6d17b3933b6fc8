// This module keeps the keyboard's place. A browser moves the focus to the body when the focused control is removed,
// hidden or disabled, and a screen reader then starts again at the top.

/** @param {HTMLElement} element */
const isUsable = (element) => element.isConnected && !element.matches(':disabled') && element.checkVisibility();

/**
 * Returns element and the containers around it that can take the focus, the innermost first.
 *
 * @param {HTMLElement} element
 * @returns {HTMLElement[]}
 */
function trailOf(element) {
  const container = /** @type {HTMLElement | null | undefined} */ (element.parentElement?.closest('[tabindex]'));
  return container ? [element, ...trailOf(container)] : [element];
}

/**
 * Returns what a control does, as far as the user can tell.
 *
 * @param {HTMLElement} element
 */
const purposeOf = (element) =>
  [element.ariaLabel ?? element.textContent, ...['href', 'name', 'value'].map((name) => element.getAttribute(name))].join('\n');

/**
 * Returns the element that takes over the focus: the nearest usable one of a trail, unless that contains exactly one
 * replacement for the element before it. A redraw replaces a control whose state or place has changed.
 *
 * @param {HTMLElement[]} trail
 * @returns {HTMLElement | undefined}
 */
function successorIn(trail) {
  const i = trail.findIndex(isUsable);
  if (i < 1 || trail[i - 1].isConnected) return trail[i];
  const lost = trail[i - 1];
  const similar = /** @type {NodeListOf<HTMLElement>} */ (trail[i].querySelectorAll(lost.localName));
  const twins = [...similar].filter((element) => purposeOf(element) === purposeOf(lost) && isUsable(element));
  return twins.length === 1 ? twins[0] : trail[i];
}

/**
 * From now on, a lost focus moves to the replacement of its control, or to the nearest container that has a tabindex. It never
 * moves to another button, which a second Enter would press. After a dialog, it moves to the opener, or else to a container of that.
 */
export function keepFocus() {
  /** @type {HTMLElement[]} */
  let inPage = [];
  /** @type {HTMLElement[]} */
  let trail = [];

  document.addEventListener('focusin', ({ target }) => {
    if (!(target instanceof HTMLElement)) return;
    const dialog = target.closest('dialog');
    if (dialog) dialog.tabIndex = -1;
    else inPage = trailOf(target);
    trail = dialog ? [...trailOf(target), ...inPage] : inPage;
  });

  new MutationObserver(() => {
    const [last] = trail;
    const isLost = last && [last, document.body].some((element) => element === document.activeElement) && !isUsable(last);
    if (isLost) successorIn(trail)?.focus({ preventScroll: true });
  }).observe(document.body, { subtree: true, childList: true, attributeFilter: ['disabled', 'hidden', 'open'] });
}
