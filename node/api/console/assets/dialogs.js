// This module holds the dialogs of the operations page. The cluster performs each operation and
// checks it again, so closing a dialog cancels nothing.
//
// A target is a machine or a site: {name, parameter, sql, isOffline}. parameter selects it in /api/v1/safe, and
// sql selects it in an ALTER statement. isOffline() reports its current state.

import * as api from './api.js';
import { html, poll, update } from './dom.js';
import * as format from './format.js';
import { note, notice, progress } from './widgets.js';

// Each check syncs the disks of all machines, so it is not repeated more often.
const pollIntervalMs = 3000;
// The previous answer is removed if the next one takes longer than this.
const staleAfterMs = 2000;

/**
 * Opens a dialog, which closes when pageSignal is aborted.
 *
 * check returns {passed, content}. If there is a statement, a button named action runs it, but only
 * while the check passes. The dialog polls check until the statement has run. It then polls follow,
 * which returns only content. Polling continues while the dialog is open, so its result is never stale.
 */
function openDialog(pageSignal, { title, explanation, check, action, statement, follow }) {
  const body = html('div.stack', { 'aria-live': 'polite' }, note('Checking all machines…'));
  const failure = html('div', { role: 'alert' });
  const actionButton = html('button.primary', { disabled: true, hidden: !statement, onclick: run }, action);
  const dialog = html('dialog', { 'aria-label': title }, html('div.stack', null,
    html('h2', null, title), note(explanation), body, statement && note('Statement: ', html('code', null, statement)), failure,
    html('div.row', null, html('button', { onclick: () => dialog.close() }, 'Close'), actionButton)));
  let polling;

  function watch(load) {
    polling = new AbortController();
    const { signal } = polling;
    if (!dialog.open) return;
    const show = ({ passed, content }) => {
      if (signal.aborted) return;
      actionButton.disabled = !passed;
      update(body, content);
    };
    const expire = () => show({ content: note('Waiting for a current answer…') });
    document.addEventListener('visibilitychange', expire, { signal }); // a hidden tab does not poll
    poll(signal, () => pollIntervalMs, async () => {
      const expiry = setTimeout(expire, staleAfterMs);
      show(await load().catch((error) => ({ content: notice('bad', 'The check failed: ', error.message) })));
      clearTimeout(expiry);
    });
  }

  async function run() {
    polling.abort();
    actionButton.disabled = true;
    update(failure);
    update(body, note('Running…'));
    try {
      await api.execute(statement);
      actionButton.hidden = true;
      watch(async () => ({ content: await follow() }));
    } catch (error) {
      update(failure, notice('bad', error.message, error.unanswered && ' The statement may have taken effect.'));
      watch(check);
    }
  }

  dialog.onclose = () => {
    polling.abort();
    dialog.remove();
  };
  pageSignal.addEventListener('abort', () => dialog.close());
  document.body.append(dialog);
  dialog.showModal();
  watch(check);
}

const fetchSafety = (target) => api.get(`safe?${target.parameter}`);

function verdictNotice(target, { safe, stall_ms: stallMs, reasons, blocks = [] }) {
  if (safe && target.isOffline()) {
    return notice('info', html('b', null, `${target.name} is offline.`), html('p', null, 'All databases are writable without it.'));
  }
  if (safe) {
    return notice('good', html('b', null, `Yes, ${target.name} may be switched off.`),
      html('p', null, `All databases stay writable. Writes wait up to ${format.duration(stallMs)} if it loses power.`));
  }
  const blocked = blocks.map((name) => `database ${name} would refuse writes: to accept a single copy, run ALTER DATABASE ${name} DEGRADE DEFAULT`);
  return notice('bad', html('b', null, `No, do not switch off ${target.name}.`),
    html('ul', null, [...blocked, ...reasons].map((reason) => html('li', null, reason))));
}

async function checkSafety(target) {
  const verdict = await fetchSafety(target);
  return { passed: verdict.safe, content: verdictNotice(target, verdict) };
}

/** Returns the name of a machine with its address, or the name of a site. */
const title = ({ name, address }) => (address ? `${name} (${address})` : name);

/** Shows whether the target may be switched off. */
export function checkDialog(target, signal) {
  openDialog(signal, { title: `Can I reboot ${title(target)}?`, explanation: 'This check changes nothing.', check: () => checkSafety(target) });
}

/** Offers to drain the target if that is safe, and then shows the progress. */
export function drainDialog(target, signal) {
  openDialog(signal, {
    title: `Drain ${title(target)}`,
    explanation: 'Its masters move to other hosts, and other operators see that it is under maintenance.',
    async check() {
      const { passed, content } = await checkSafety(target);
      return { passed, content: passed ? notice('good', `The checks have passed: all databases stay writable without ${target.name}.`) : content };
    },
    action: 'Drain',
    statement: `ALTER ${target.sql} DRAIN`,
    async follow() {
      const verdict = await fetchSafety(target);
      if (!verdict.drained) return notice('bad', 'It was undrained by another command. Do not switch it off.');
      if (verdict.safe && verdict.leads > 0) return notice('info', `Wait: it still leads ${format.count(verdict.leads, 'group')}.`);
      return [verdictNotice(target, verdict), html('p', null, verdict.safe
        ? 'It is drained. Undrain it when the work is done.'
        : 'The cluster needs it now. Keep it running until this check says Yes, or undrain it.')];
    },
  });
}

/** Offers to end the drain of the target. */
export function undrainDialog(target, signal) {
  openDialog(signal, {
    title: `Undrain ${title(target)}`,
    explanation: 'This ends its maintenance.',
    check: async () => ({ passed: true }),
    action: 'Undrain',
    statement: `ALTER ${target.sql} UNDRAIN`,
    follow: async () => notice('good', `The drain of ${target.name} has ended.`),
  });
}

/** Shows the pre-checks of a switchover to site, offers it if they pass, and then shows the progress. */
export function switchoverDialog(site, signal) {
  let previous; // the number of the last switchover before this one
  openDialog(signal, {
    title: `Switch over to site ${site}`,
    explanation: 'The site becomes primary, and all masters move there. Writes stall briefly. A switchover that fails is rolled back.',
    async check() {
      const checks = await api.get(`switchover_check?to=${encodeURIComponent(site)}`);
      previous ??= (await api.get('replication_mode/status')).switchover?.number ?? 0;
      return {
        passed: checks.every((c) => !c.problems),
        content: checks.map(({ name, problems }) => notice(problems ? 'bad' : 'good',
          html('b', null, problems ? 'Failed: ' : 'Passed: '), name, problems?.map((problem) => note(problem)))),
      };
    },
    action: 'Switch over',
    statement: `ALTER CLUSTER SWITCHOVER TO ${api.quoteString(site)}`,
    async follow() {
      const { switchover, sites, groups } = await api.get('replication_mode/status');
      if (!switchover || switchover.number <= previous) return note('Starting…');
      if (switchover.to !== site) return notice('warn', `Another command has since started a switchover to site ${switchover.to}.`);
      if (switchover.failure) return notice('bad', `The switchover was rolled back: ${switchover.failure}`);
      if (!switchover.moving) return notice('good', `Site ${site} is now primary.`);
      const { masters } = sites.find((s) => s.name === site);
      return [note(`${masters} of ${groups} masters have moved.`), progress('Masters moved', masters, groups)];
    },
  });
}
