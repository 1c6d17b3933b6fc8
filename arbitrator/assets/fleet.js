// This module shows the arbitrator's /status and /alarms. It changes nothing.

import { connectThemeButton, html, poll, update } from './dom.js';
import * as format from './format.js';
import { alarmCard, answer, badge, note, notice, numeric, table } from './widgets.js';

const maxShownClusters = 50;

// The states of a cluster, the most urgent first.
const states = {
  leaderless: { tone: 'bad', meaning: 'Elections keep failing.' },
  offline: { tone: 'bad', meaning: 'No host is connected.' },
  async: { tone: 'warn', meaning: 'Writes depend on this arbitrator.' },
  unknown: { tone: 'warn', meaning: 'Some masters have not reported.' },
  sync: { tone: 'good', meaning: 'The data hosts commit on their own.' },
  standby: { tone: 'info', meaning: 'This arbitrator has no vote there.' },
  left: { tone: 'info', meaning: 'Remove it with tarbitrator forget.' },
};

const byId = (id) => document.getElementById(id);
let clusters = []; // from the last response

async function get(path) {
  const response = await fetch(path, { cache: 'no-store', signal: AbortSignal.timeout(5000) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

function summary(status, alarms) {
  const troubled = clusters.filter((c) => ['bad', 'warn'].includes(states[c.state].tone)).length;
  const dependent = clusters.filter((c) => c.data.async > 0).length;
  const ownAlarm = alarms.find((a) => a.object === 'arbitrator');
  return [
    answer('This arbitrator', ownAlarm
      ? { tone: 'warn', title: 'Needs attention', text: ownAlarm.description }
      : { tone: 'good', title: 'Ready to vote', text: `It listens on ${status.address}, and has ${format.bytes(status.disk_free_bytes)} of free disk space.` }),
    answer('Fleet', {
      tone: troubled ? 'warn' : 'good',
      title: format.count(clusters.length, 'cluster'),
      text: troubled ? `Not in sync: ${troubled}. The console of a data host shows the cause.` : 'None reports a problem.',
    }),
    answer('Do writes depend on it?', dependent
      ? { tone: 'warn', title: `Yes, in ${format.count(dependent, 'cluster')}`, text: 'Do not switch it off now.' }
      : { tone: 'info', title: 'None reported', text: 'Before you switch it off, run tnode safe arbitrator in each cluster.' }),
  ];
}

function showClusters() {
  const order = Object.keys(states);
  const search = byId('filter').value.trim().toLowerCase();
  const matching = clusters
    .filter((c) => [c.cluster, c.name, c.state, ...c.hosts.map((h) => h.end_point)].join(' ').toLowerCase().includes(search))
    .sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state));
  const host = (h) => html('div', null, h.end_point, ' ',
    h.connected ? h.leads > 0 && html('b', null, 'master') : badge('bad', 'not connected'));
  const rows = matching.slice(0, maxShownClusters).map((c) => [
    c.name ? [html('b', null, c.name), note(c.cluster)] : c.cluster,
    [badge(states[c.state].tone, c.state), note(states[c.state].meaning)],
    c.hosts.map(host),
    [...new Set(c.hosts.filter((h) => h.connected).map((h) => h.version ?? 'unknown'))].sort().join(', '),
    c.data.groups,
    c.last_failover ? format.time(c.last_failover) : 'none seen',
  ]);
  update(byId('clusters'),
    table(['Cluster', 'State', 'Hosts', 'Versions', numeric('Groups'), 'Last failover'], rows, 'No clusters.'),
    matching.length > rows.length && note(`${matching.length - rows.length} more are not shown. Use the filter.`));
}

async function refresh() {
  try {
    const [status, alarms] = await Promise.all([get('status'), get('alarms')]);
    clusters = status.clusters;
    update(byId('summary'), summary(status, alarms));
    update(byId('alarms'), alarmCard(alarms));
    update(byId('banner'));
    showClusters();
    byId('page').hidden = false;
  } catch (error) {
    update(byId('banner'), notice('bad', html('b', null, 'The arbitrator is not answering. '),
      `This page is out of date. Run systemctl status tarbitratord on its machine. (${error.message})`));
  }
  byId('page').classList.toggle('outdated', byId('banner').hasChildNodes());
}

byId('zone').textContent = format.zoneNote;
connectThemeButton(byId('theme'));
byId('filter').oninput = showClusters;
// The status is built in the loop that also votes, so a large fleet is polled less often.
poll(new AbortController().signal, () => 2000 + 20 * clusters.length, refresh);
