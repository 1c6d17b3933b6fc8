// This module owns the login form, the navigation and the cluster status, which it polls for all pages.
//
// A page is a function (root, signal). It fills the element root, and stops its own requests when
// signal is aborted. It may return a function, which then receives each new status.

import { alarmsPage } from './alarmpage.js';
import { watchAlarmCount } from './alarms.js';
import * as api from './api.js';
import { ignoreRepeatedClicks } from './clicks.js';
import { dataPage } from './data.js';
import { connectThemeButton, html, poll, update } from './dom.js';
import { keepFocus } from './focus.js';
import * as format from './format.js';
import { historyPage } from './history.js';
import { showNotLive } from './live.js';
import { operationsPage } from './operations.js';
import { otherConsoles, overviewPage } from './overview.js';
import { queryPage } from './query.js';
import { notLive } from './result.js';
import { trashPage } from './trash.js';
import { allDatabases, present } from './labels.js';
import { trendsPage } from './trends/page.js';
import { valuesPage } from './values.js';
import { notice } from './widgets.js';

const pages = new Map([
  ['#overview', overviewPage], ['#alarms', alarmsPage], ['#values', valuesPage], ['#trends', trendsPage], ['#history', historyPage],
  ['#data', dataPage], ['#query', queryPage], ['#trash', trashPage], ['#operations', operationsPage],
]);
const pagesWithoutStatus = ['#alarms', '#values', '#trends', '#query', '#trash'];
const statusTimeoutMs = 4000;
const minPauseMs = 2000;
const pauseMsPerVgroup = 3;

const byId = (id) => document.getElementById(id);
let pageLifetime = new AbortController();
let lastStatus; // kept while the host does not answer
let alarmCount = ''; // see watchAlarmCount
let clusterTitle = 'tnode';

/** Stops the current page, and shows the login form or the page that the URL names. */
function navigate() {
  pageLifetime.abort();
  pageLifetime = new AbortController();
  const user = api.currentUser();
  if (user && user !== sessionStorage.user) {
    sessionStorage.clear(); // it may hold another user's statement
    sessionStorage.user = user;
  }
  const root = html('div.stack');
  byId('page').replaceChildren(root);
  showNotLive();
  byId('login').hidden = Boolean(user);
  byId('logout').hidden = document.querySelector('nav').hidden = !user;
  byId('identity').textContent = user ? `${user} at ${location.host}` : '';
  if (!user) {
    lastStatus = undefined;
    showName();
    showAlarmCount('');
    showTitle('tnode');
    byId('login').user.focus();
    return;
  }
  const [requested] = location.hash.split('?'); // the rest belongs to the page
  const hash = pages.has(requested) ? requested : '#overview';
  for (const link of document.querySelectorAll('nav a')) link.setAttribute('aria-current', link.hash === hash ? 'page' : 'false');
  const { signal } = pageLifetime;
  watchStatus(hash, signal, pages.get(hash)(root, signal));
  watchAlarmCount(signal, showAlarmCount);
}

/** Puts the number of active alarms on values into the navigation and the title. */
function showAlarmCount(count) {
  alarmCount = count;
  byId('alarm-count').textContent = count;
  byId('alarm-count').hidden = !count;
  showTitle(clusterTitle);
}

/** Sets the title to a text about the cluster, after the number of active alarms on values. */
function showTitle(text) {
  clusterTitle = text;
  const isKnown = alarmCount && alarmCount !== '?';
  document.title = isKnown ? `${alarmCount} ${alarmCount === '1' ? 'alarm' : 'alarms'} – ${text}` : text;
}

/** Polls the status for the page with this hash, and keeps the banner up to date. */
function watchStatus(hash, signal, onStatus) {
  if (lastStatus) onStatus?.(lastStatus);
  let wasSilent = false;
  poll(signal, statusPauseMs, async () => {
    let isSilent = false;
    try {
      const status = await api.get('status', statusTimeoutMs);
      if (signal.aborted) return;
      lastStatus = status;
      onStatus?.(status);
      showClusterState(status, hash);
    } catch (error) {
      if (signal.aborted) return;
      isSilent = error.unanswered;
      showFailure(error, hash);
    }
    // The requests of the page may still wait for a host that has lost power.
    if (wasSilent && !isSilent && api.isDisplay()) navigate();
    wasSilent = isSilent;
  });
}

/** Returns the polling interval. Like the cost of a status, it grows with the number of vgroups. */
function statusPauseMs() {
  const vgroups = lastStatus ? allDatabases(lastStatus).reduce((sum, d) => sum + d.vgroups, 0) : 0;
  return minPauseMs + vgroups * pauseMsPerVgroup;
}

/** Puts the state of the cluster into the title and, unless it is healthy, into the banner. */
function showClusterState(status, hash) {
  const { tone, title, text } = present(status.health.serving);
  showTitle([title, status.name, `dnode ${status.dnode}`].filter(Boolean).join(' – '));
  showName(status.name);
  byId('page').classList.remove('outdated');
  byId('page').hidden = false;
  update(byId('banner'), tone !== 'good' && hash !== '#overview' &&
    notice(tone, html('b', null, `${title}. `), text, ' ', html('a', { href: '#overview' }, 'See the overview')));
}

/** Puts the name of the cluster into the header. */
function showName(name = 'tnode') {
  update(byId('name'), name);
  byId('name').title = name;
}

/** Explains why the status is unavailable: the account lacks rights, or the host failed. */
function showFailure(error, hash) {
  const denied = error.status === 403;
  byId('page').classList.toggle('outdated', !denied);
  const needsStatus = !pagesWithoutStatus.includes(hash);
  byId('page').hidden = denied && needsStatus;
  if (denied) {
    showTitle('tnode');
    update(byId('banner'), needsStatus && notice('info',
      'This page needs an account with SYSINFO 1 and at least one grant. Root can give you both. You can still ',
      html('a', { href: '#trends' }, 'see trends'), ' and ', html('a', { href: '#query' }, 'run queries'), '.'));
    return;
  }
  const problem = error.unanswered ? 'This host is not answering' : 'This host cannot show the cluster';
  showTitle(lastStatus?.name ? `${problem} – ${lastStatus.name}` : problem);
  update(byId('banner'), notice('bad',
    html('h2', null, problem),
    html('p', null, error.unanswered ? `Check ${location.host} and your connection to it. The console keeps trying.` : error.message),
    needsStatus && lastStatus && html('p', null, `The page below is out of date: it shows the state at ${format.time(lastStatus.at)}.`),
    lastStatus && otherConsoles(lastStatus)));
}

byId('login').onsubmit = async (event) => {
  event.preventDefault();
  const form = event.target;
  try {
    await api.logIn(form.user.value, form.password.value, form.display.checked);
    form.password.value = '';
    update(byId('banner'));
    navigate();
    document.querySelector('nav [aria-current=page]').focus();
  } catch (error) {
    update(byId('banner'), notice('bad', 'Cannot log in: ', error.message));
  }
};
byId('logout').onclick = async () => {
  const user = api.currentUser();
  const validity = api.isDisplay() ? 'for years' : 'for up to an hour';
  const ended = api.logOut();
  navigate();
  byId('login').hidden = true; // the reload would interrupt the next login
  update(byId('stale'));
  update(byId('banner'), notice('info', 'Logging out…'));
  try {
    await ended;
    location.reload();
  } catch (error) { // a reload would lose the message, and the host may be down
    navigate();
    update(byId('banner'), notice('bad',
      html('h2', null, 'You are logged out only in this browser'),
      html('p', null, `The cluster has not confirmed the end of your login: ${error.message}`),
      html('p', null, `A copy of its token may stay valid ${validity}. A new password for ${user} ends all logins of that account.`)));
  }
};
// api.js dispatches this event when the host refuses the token.
addEventListener('loginended', () => {
  navigate();
  update(byId('banner'), notice('info', 'Your login has expired or was revoked. Log in again.'));
});
// api.js dispatches this event for each answer without a master, and when a master is back.
addEventListener('stalechange', () => {
  const until = api.completeUntil();
  update(byId('stale'), until && notLive(until));
  if (!until && /^#(values|trends)/.test(location.hash)) navigate(); // their old values would look current
});
poll(new AbortController().signal, () => minPauseMs, () => api.currentUser() && api.checkForMaster());
// Another tab has logged in or out.
addEventListener('storage', ({ key }) => {
  if (key !== 'login') return;
  lastStatus = undefined;
  update(byId('banner'));
  navigate();
});
addEventListener('hashchange', ({ oldURL, newURL }) => {
  const [from, to] = [oldURL, newURL].map((url) => new URL(url).hash.split('?')[0]);
  if (from !== to) scrollTo(0, 0); // the focus of a link that has gone is at the top
  navigate();
});
byId('zone').textContent = format.zoneNote;
connectThemeButton(byId('theme'));
keepFocus();
ignoreRepeatedClicks();
navigate();
