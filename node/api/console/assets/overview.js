// This module is the overview page. It needs only the status, which a host provides even without a master.

import { valueAlarmCard } from './alarms.js';
import { diagram } from './diagram.js';
import { html, update } from './dom.js';
import * as format from './format.js';
import { pipeCard, sourceCard } from './operations.js';
import { databaseName, machineState, modeTone, present } from './labels.js';
import { periodHash, periodWith } from './period.js';
import { senderCard } from './senders.js';
import { alarmCard, answer, badge, card, note, notice, numeric, table } from './widgets.js';

const maxShownDatabases = 8;
const maxShownSources = 8;
const longOutageMs = 15000;

export function overviewPage(root, signal) {
  const answers = html('div.quarters', { 'aria-live': 'polite' });
  const drawing = html('div');
  const details = html('div.stack');
  const footer = html('div.stack');
  const failover = html('div');
  const pipeNotices = html('div.stack');
  root.append(answers, valueAlarmCard(signal), pipeNotices,
    html('div.halves', null, html('div.stack', null, card('Cluster', drawing), failover), details), senderCard(signal), footer);
  return (status) => {
    const { health } = status;
    const mayFail = present(health.switch_off);
    if (health.may_stop) mayFail.text = [mayFail.text, ' ', html('a', { href: '#operations' }, 'Check first')];
    update(answers,
      answer('Is it serving?', present(health.serving)),
      answer('How safe is my data?', present(health.data)),
      answer('What may I switch off now?', mayFail),
      answer('Is data arriving?', present(health.arriving)));
    update(drawing, diagram(status, Math.max(280, drawing.clientWidth)),
      status.spare_arbitrator && spareLine(status.spare_arbitrator),
      note(`As seen by dnode ${status.dnode}, which serves this page. `,
        status.machines.filter((m) => m.dnode).length > 2 && 'Links between other data hosts are not drawn. ',
        '★ marks a master, with the number of vgroups (shards) that it leads. An engaged arbitrator stands in for a replica.'),
      status.service === 'none' && otherConsoles(status));
    update(details, alarmCard(status.alarms), databaseCard(status.databases));
    update(failover, failoverCard(status));
    update(pipeNotices, status.pipes?.map((p) => p.status !== 'RUNNING' && p.note && notice('warn', html('b', null, `Pipe ${p.name}: `), p.note)),
      health.arriving.cause?.startsWith('source_') && troubledSources(status));
    update(footer, status.pipes && pipeCard(status.pipes), status.checklist && checklistCard(status.checklist),
      note(`Cluster ${status.name ? `${status.name} (${status.cluster})` : status.cluster}, version ${status.version}`));
  };
}

/** Returns links to the consoles of the other data hosts, or false if none is known. */
export function otherConsoles(status) {
  const others = status.machines.filter((m) => /^https?:\/\//.test(m.url) && m.url !== location.origin);
  return others.length > 0 && html('p.row', null, 'Another host may still be serving. Open the console of',
    others.map((m) => html('a', { href: m.url }, `${m.name} (${new URL(m.url).hostname})`)));
}

const spareLine = (spare) => html('p.row', null, `Spare arbitrator at ${spare.end_point}`, badge(...machineState(spare)));

function databaseCard(databases) {
  const unsafeFirst = databases.toSorted((a, b) => (a.mode === 'sync') - (b.mode === 'sync'));
  const rows = unsafeFirst.slice(0, maxShownDatabases).map((d) => [
    databaseName(d), format.list(d.masters) || 'none', badge(modeTone(d.mode), d.mode), d.replicas,
  ]);
  return card('Databases',
    table(['Database', 'Master', 'Mode', numeric('Replicas')], rows),
    databases.length > rows.length && html('a', { href: '#data' }, 'All databases'));
}

function checklistCard(steps) {
  const rows = steps.map((step) => [
    step.command ? badge('info', 'to do') : badge('good', 'done'),
    html('div', null, step.text,
      step.event && `; ${step.event}: ${step.last ? format.time(step.last) : 'never'}`,
      step.command && html('div', null, html('code', null, step.command))),
  ]);
  return card('Checklist for production', table(['State', 'Step'], rows));
}

function troubledSources({ incoming = [], at }) {
  const troubled = incoming.filter((source) => source.state !== 'connected');
  const element = sourceCard({ incoming: troubled.slice(0, maxShownSources), at });
  if (troubled.length > maxShownSources) element.append(html('a', { href: '#operations' }, 'All pipes'));
  return troubled.length > 0 && element;
}

/** A long outage is often followed by a brief change of master, which must not hide it. */
function failoverCard({ failovers: recent, at }) {
  const shown = new Set([recent[0], recent.find((f) => f.ms >= longOutageMs)].filter(Boolean));
  const link = (f) => html('a', { href: periodHash(periodWith(Date.parse(f.at), Date.parse(at))) }, 'Timeline');
  return card('Last change of master or outage',
    [...shown].map((f) => html('p', null, describeFailover(f), ' ', link(f))),
    shown.size === 0 && note('None is recorded.'));
}

function describeFailover({ last_contact: lastContact, at, cause, info, from, to, ms }) {
  if (!lastContact) return `Master since ${format.time(at)}: ${info}. The length of the outage is unknown.`;
  if (cause === 'blackout') return `${format.time(lastContact)}: ${info}.`;
  if (!from || from === to) return `${format.time(lastContact)}: there was no master for ${format.duration(ms)} (${info}).`;
  return `${format.time(lastContact)}: ${info}; ${to} took over after ${format.duration(ms)}.`;
}
