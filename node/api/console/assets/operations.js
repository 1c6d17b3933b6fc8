// This module is the operations page: machines, sites, tasks and pipes. dialogs.js performs its actions.

import * as api from './api.js';
import { checkDialog, drainDialog, switchoverDialog, undrainDialog } from './dialogs.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { hasSites, machineState, siteState } from './labels.js';
import { badge, card, note, numeric, progress, table } from './widgets.js';

const maxShownTasks = 20;

export function operationsPage(root, signal) {
  let recovery = null; // the replication mode while replicas catch up; shown with the next status
  let latest;
  // A button keeps its first handler, so its dialog must look up the current state.
  const page = { signal, status: () => latest };
  return (status) => {
    latest = status;
    if (status.mode === 'sync-recover') api.get('replication_mode/status').then((mode) => { recovery = mode; }, () => { recovery = null; });
    else recovery = null;
    update(root,
      !status.may_operate && note('Only root and administrators can drain a machine or switch over.'),
      machineCard(status, page),
      hasSites(status) && siteCard(status.sites, page),
      taskCard(status, recovery),
      pipeCard(status.pipes ?? []),
      status.incoming && sourceCard(status));
  };
}

const button = (label, name, onclick, disabled) => html('button', { 'aria-label': `${label} ${name}`, onclick, disabled }, label);

function maintenanceButtons(target, drained, { signal, status }) {
  const [label, openDialog] = drained ? ['Undrain…', undrainDialog] : ['Drain…', drainDialog];
  return [
    button('Can I reboot?', target.name, () => checkDialog(target, signal)),
    button(label, target.name, () => openDialog(target, signal), !status().may_operate),
  ];
}

function machineCard({ machines, sites = [] }, page) {
  const rows = machines.map((m) => {
    const target = {
      name: m.name, address: m.end_point, parameter: `host=${m.dnode ?? 'arbitrator'}`, sql: m.dnode ? `DNODE ${m.dnode}` : 'ARBITRATOR',
      isOffline: () => page.status().machines.some(({ name, state }) => name === m.name && state === 'offline'),
    };
    const drainedSite = sites.find((s) => s.drained_since && s.dnodes.includes(m.dnode));
    return [
      [html('b', null, m.name), note(m.end_point)],
      [badge(...machineState(m)), m.reason && note(m.reason)],
      m.dnode ? `${m.leads} of ${format.count(m.groups, 'vgroup')}` : 'votes only',
      m.version ?? '–',
      drainedSite ? note(`Drained with site ${drainedSite.name}`) : html('div.row', null, maintenanceButtons(target, m.drained_since, page)),
    ];
  });
  return card('Machines', table(['Machine', 'State', 'Leads', 'Version', 'Actions'], rows));
}

function siteCard(sites, page) {
  const rows = sites.map((s) => {
    const target = {
      name: `site ${s.name}`, parameter: `site=${encodeURIComponent(s.name)}`, sql: `SITE ${api.quoteString(s.name)}`,
      isOffline: () => page.status().sites?.some(({ name, offline }) => name === s.name && offline),
    };
    return [
      [html('b', null, s.name), s.primary && ' (primary)'],
      badge(...siteState(s)),
      format.list(s.dnodes.map((dnode) => `dnode ${dnode}`)),
      format.count(s.masters, 'group'),
      html('div.row', null, maintenanceButtons(target, s.drained_since, page),
        !s.primary && button('Switch over…', `to ${target.name}`, () => switchoverDialog(s.name, page.signal), !page.status().may_operate)),
    ];
  });
  return card('Sites', table(['Site', 'State', 'Hosts', 'Leads', 'Actions'], rows));
}

const share = (label, fraction) => [`${Math.floor(100 * fraction)}%`, progress(label, fraction, 1)];

function taskCard(status, recovery) {
  const passed = (at) => (at ? `passed ${format.elapsed(at, status.at)} ago` : 'not yet run successfully');
  const rows = [
    ...(recovery ? [['catch up', 'all groups', format.elapsed(status.mode_since, status.at), share('Groups in sync', recovery.progress)]] : []),
    ...status.tasks.map((t) => [t.description, t.object, t.since ? format.elapsed(t.since, status.at) : '–', t.waiting ?? 'running']),
    ...(status.comparing ? [['compare replicas', 'all vgroups', '–', 'running']] : []),
    ...status.machines.filter((m) => m.scrub?.bytes).map((m) => ['verify files', m.name, '–', share('Verified', (m.scrub.done_bytes ?? 0) / m.scrub.bytes)]),
  ];
  return card('Running tasks',
    table(['Task', 'Object', 'Running for', 'Progress'], rows.slice(0, maxShownTasks), 'No task is running.'),
    rows.length > maxShownTasks && note(`${rows.length - maxShownTasks} more are not shown. See SHOW TRANSACTIONS.`),
    note(`Comparison of replicas: ${passed(status.comparison_passed)}. Drill: ${passed(status.drill_passed)}.`));
}

/** A pipe has the state of its worst stream. This note names the databases that it still replicates. */
function runningStreamsNote({ status, streams = [] }) {
  const databases = new Set(streams.filter((s) => s.status === 'RUNNING').map((s) => s.database));
  return status !== 'RUNNING' && databases.size > 0 && note(`The pipe is still running for ${format.list([...databases])}.`);
}

/** Returns the card of the outgoing pipes. */
export function pipeCard(pipes) {
  const rows = pipes.map((p) => [
    html('b', null, p.name),
    format.list(p.sink),
    [badge({ RUNNING: 'good', INTERRUPTED: 'bad' }[p.status] ?? 'warn', (p.state === 'STOPPED' ? p.state : p.status).toLowerCase()),
      p.note && html('p', null, p.note), runningStreamsNote(p)],
    format.number(p.diff),
    p.status === 'RUNNING' ? format.duration(p.metrics.lag_ms) : '–',
  ]);
  return card('Pipes to other clusters',
    table(['Pipe', 'To', 'State', numeric('Log entries behind'), numeric('Mean lag')], rows, 'This cluster does not replicate to another one.'));
}

const sourceLevels = { silent: 'bad', refused: 'bad', late: 'warn', connected: 'good', critical: 'bad', warning: 'warn', ok: 'good' };

/** Returns the card of the incoming pipes. */
export function sourceCard({ incoming, at }) {
  const rows = incoming.map((s) => [
    s.database,
    s.pipe || '–',
    s.from || '–',
    badge(sourceLevels[s.state], s.state),
    s.health ? badge(sourceLevels[s.health.level], s.health.level) : '–',
    s.health?.alarms?.join(', ') ?? '–',
    s.health?.version ?? '–',
    s.last_contact ? `${format.elapsed(s.last_contact, at)} ago` : 'unknown',
    s.lag_seconds === undefined ? '–' : format.elapsed(0, 1000 * s.lag_seconds),
    format.bytes(s.bytes),
  ]);
  return card('Pipes from other clusters', table(['Database', 'Pipe', 'From', 'State', 'Health', 'Alarms', 'Version', 'Last contact', numeric('Lag'), numeric('Received')], rows));
}
