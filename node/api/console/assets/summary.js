// This module interprets a response of /api/v1/status, whose fields client/status.go describes.
// Its functions are pure. An answer has the form {tone, title, text}.

import * as format from './format.js';

export const databaseName = (database) => (database.name || '(metadata)') + (database.read_only ? ' (read-only)' : '');
export const modeTone = (mode) => ({ sync: 'good', unknown: 'bad' })[mode] ?? 'warn';
export const hasSites = (status) => status.sites?.length > 1;

/** Returns the databases, with one entry for those that the account may not see. Answers must cover these too. */
export const allDatabases = ({ databases, hidden_databases: hidden }) => (hidden ? [...databases, { ...hidden, name: 'a hidden database' }] : databases);

/** Reports whether machine is an arbitrator that no group needs. Hosts do not connect to it. */
export const isUnused = (machine) => !machine.dnode && Boolean(machine.reason?.startsWith('not in use'));

/** Returns the tone and the label of a machine's state. */
export function machineState(machine) {
  if (isUnused(machine)) return ['info', 'not in use'];
  if (machine.state === 'offline') return ['bad', machine.drained_since ? 'offline, drained' : 'offline'];
  if (machine.state !== 'ready') return ['warn', machine.state];
  if (machine.reason) return ['warn', machine.reason.split(':')[0]];
  if (machine.catching_up) return ['warn', 'catching up'];
  return machine.drained_since ? ['info', 'drained'] : ['good', 'ready'];
}

const names = (databases) => format.list(databases.map((d) => d.name || 'the metadata'));
const offlineNames = (machines) => machines.filter((m) => m.state === 'offline' && !isUnused(m)).map((m) => m.name);

/** Answers whether the cluster serves reads and writes. */
export function serving(status) {
  const { service, machines } = status;
  const databases = allDatabases(status);
  const offline = offlineNames(machines.concat(status.spare_arbitrator ?? []));
  const cause = offline.length > 0 ? ` Offline: ${format.list(offline)}.` : '';
  if (service === 'none') return { tone: 'bad', title: 'Not serving', text: `This host finds no master, so its reads and writes fail.${cause}` };
  const leaderless = databases.filter((d) => d.led < d.vgroups);
  if (leaderless.length > 0) return { tone: 'bad', title: 'Partly serving', text: `A master is missing for ${names(leaderless)}.${cause}` };
  const refusals = [
    ...machines.filter((m) => m.refuses).map((m) => `${m.name} rejects writes to ${format.list(m.refuses)} (${m.reason})`),
    ...databases.filter((d) => d.blocked).map((d) => `DEGRADE blocks writes to ${d.name}`),
  ];
  if (refusals.length > 0) return { tone: 'bad', title: 'Writes are rejected', text: `Reads continue, but ${format.list(refusals)}.${cause}` };
  const text = 'Every database has a master.';
  if (service === 'full' && !cause) return { tone: 'good', title: 'Serving', text: `${text} All machines are online.` };
  const impaired = machines.filter((m) => machineState(m)[0] === 'warn').map((m) => `${m.name} (${machineState(m)[1]})`);
  return { tone: 'warn', title: 'Serving, degraded', text: text + (cause || ` Not ready: ${format.list(impaired) || 'a replica'}.`) };
}

/** Answers on how many disks the acknowledged rows are. */
export function safety(status) {
  const { mode, alarms, pipes = [] } = status;
  const damage = alarms.find((a) => ['DIVERGED', 'DISK_DAMAGED'].includes(a.code));
  if (damage) return { tone: 'bad', title: 'Copies differ', text: `Follow the alarm ${damage.code} of ${damage.object}.` };
  if (mode === 'unknown') return { tone: 'bad', title: 'Unknown', text: 'Only a master knows which host has the newest rows. Keep all data directories.' };
  const cannotCatchUp = alarms.some((a) => ['DISK_FULL', 'DISK_HUNG', 'DISK_SLOW'].includes(a.code));
  if (mode === 'async' || (mode === 'sync-recover' && cannotCatchUp)) {
    return { tone: 'warn', title: 'A copy is missing', text: hasSites(status) ? 'New rows may be in one site only.' : 'New rows are not stored on every replica.' };
  }
  if (mode === 'sync-recover') return { tone: 'warn', title: 'Catching up', text: 'A replica is receiving the rows that it missed. Keep the machines running.' };
  const single = allDatabases(status).filter((d) => d.replicas === 1);
  if (single.length > 0) return { tone: 'warn', title: 'One copy only', text: `This cluster has no second replica of ${names(single)}.` };
  const text = `Every acknowledged row is on ${hasSites(status) ? 'a disk in each site' : 'at least two hosts'}.`;
  const halted = pipes.filter((p) => p.status !== 'RUNNING').map((p) => `pipe ${p.name} is ${p.status.toLowerCase()}`);
  if (halted.length > 0) return { tone: 'warn', title: 'Remote copy is behind', text: `${text} But ${format.list(halted)}.` };
  return { tone: 'good', title: 'In sync', text };
}

/** Answers which single machine may fail next without an outage. */
export function tolerance(status) {
  const online = status.machines.filter((m) => m.state === 'ready');
  const needed = online.filter((m) => m.stops || m.blocks).map((m) => m.name);
  const dispensable = online.map((m) => m.name).filter((name) => !needed.includes(name));
  const drained = status.machines.filter((m) => m.drained_since).map((m) => m.name);
  if (status.service === 'none' || status.mode === 'unknown') {
    return { tone: 'bad', title: 'Nothing', text: 'First start the missing machines, or repair the network to them.' };
  }
  const neededDespiteDrain = [
    ...drained.filter((name) => needed.includes(name)),
    ...(status.sites ?? []).filter((s) => s.drained_since && !s.offline && (!s.may_fail || s.blocks)).map((s) => `site ${s.name}`),
  ];
  if (neededDespiteDrain.length > 0) return { tone: 'bad', title: 'Nothing', text: `Drained, but needed now: ${format.list(neededDespiteDrain)}.` };
  if (dispensable.length === 0) return { tone: 'warn', title: 'Nothing', text: 'The next machine that fails stops the service.' };
  if (online.some((m) => m.catching_up && !m.reason)) return { tone: 'warn', title: 'Nothing', text: 'Wait until all replicas are in sync.' };
  if (drained.length > 0) return { tone: 'info', title: 'Maintenance in progress', text: `Drained: ${format.list(drained)}. Keep the others running.` };
  const offline = offlineNames(status.machines);
  if (offline.length > 0) return { tone: 'warn', title: 'Nothing', text: `First bring back ${format.list(offline)}.` };
  if (needed.length > 0) {
    return { tone: 'warn', title: `Only ${dispensable.length > 1 ? 'one of ' : ''}${format.list(dispensable)}`, text: `Keep running: ${format.list(needed)}.` };
  }
  const eitherSite = hasSites(status) && status.sites.every((s) => s.may_fail && !s.blocks && !s.offline);
  return { tone: 'good', title: eitherSite ? 'Any one machine or site' : 'Any one machine', text: 'The others continue to serve.' };
}
