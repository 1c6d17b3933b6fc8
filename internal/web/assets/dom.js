// This module builds elements and keeps them up to date. Strings always become text nodes, so data
// from the server is never parsed as markup.

/**
 * Returns an HTML element. The tag may have classes, as in "p.muted". An attribute whose value is a
 * function, such as onclick, becomes an event handler. False and null attributes and children are omitted.
 */
export const html = (tag, attributes, ...children) => create('http://www.w3.org/1999/xhtml', tag, attributes, children);

/** Like html, for an SVG element. */
export const svg = (tag, attributes, ...children) => create('http://www.w3.org/2000/svg', tag, attributes, children);

const present = (value) => value != null && value !== false;

function create(namespace, tag, attributes, children) {
  const [name, ...classes] = tag.split('.');
  const element = document.createElementNS(namespace, name);
  element.classList.add(...classes);
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (typeof value === 'function') element[key] = value;
    else if (present(value)) element.setAttribute(key, value);
  }
  element.append(...children.flat(Infinity).filter(present));
  return element;
}

/**
 * Gives parent the new children. It changes only the nodes that differ, which preserves the focus,
 * the selection and scroll positions. An element with equal attributes keeps its old event handlers,
 * so an attribute such as aria-label must identify what a button acts on.
 */
export function update(parent, ...children) {
  const wanted = [...html('div', null, children).childNodes];
  const current = [...parent.childNodes];
  wanted.forEach((node, i) => {
    const old = current[i];
    if (!old) parent.append(node);
    else if (old.isEqualNode(node)) return;
    else if (old.cloneNode().isEqualNode(node.cloneNode())) update(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
  current.slice(wanted.length).forEach((node) => node.remove());
}

/**
 * Calls refresh now and then repeatedly, until signal is aborted. The pause between two calls is
 * pauseMs(). Calls never overlap, and none is made while the tab is hidden. refresh must not throw.
 */
export async function poll(signal, pauseMs, refresh) {
  while (!signal.aborted) {
    if (!document.hidden) await refresh();
    await new Promise((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        document.removeEventListener('visibilitychange', wake);
        resolve();
      };
      const timer = setTimeout(wake, pauseMs());
      document.addEventListener('visibilitychange', wake);
    });
  }
}

const overdueMs = 5000;

/** Waits for the promise of a refresh. If that is overdue, element is grey meanwhile, because it shows old data. */
export function refreshing(element, promise) {
  const timer = setTimeout(() => element.classList.add('outdated'), overdueMs);
  return promise.finally(() => {
    clearTimeout(timer);
    element.classList.remove('outdated');
  });
}

/** Returns a function that calls f once there has been no further call for delayMs. */
export function debounce(f, delayMs) {
  let timer;
  return () => {
    clearTimeout(timer);
    timer = setTimeout(f, delayMs);
  };
}

/** Makes button switch between the light and the dark theme. The default follows the system. */
export function connectThemeButton(button) {
  const system = matchMedia('(prefers-color-scheme: dark)');
  const isDark = () => (localStorage.theme ? localStorage.theme === 'dark' : system.matches);
  const apply = () => {
    document.documentElement.classList.toggle('dark', isDark());
    button.textContent = isDark() ? 'Light theme' : 'Dark theme';
    dispatchEvent(new Event('themechange'));
  };
  button.onclick = () => {
    localStorage.theme = isDark() ? 'light' : 'dark';
    apply();
  };
  system.onchange = apply;
  apply();
}
