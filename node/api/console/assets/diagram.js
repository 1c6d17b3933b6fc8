// This module draws the machines and their links. Data hosts are in two columns, one for each site,
// and the arbitrator is below them. Lengths are in pixels.
//
// The responding host knows its own links, and the links that other online hosts have to the
// arbitrator. Links between two other data hosts are not drawn.

import { html, svg } from './dom.js';
import { allDatabases, hasSites, isUnused, machineState } from './labels.js';
import { badge } from './widgets.js';

const boxHeight = 108;
const rowHeight = 134;
const margin = 8;
const siteTitleHeight = 32;

/** Returns the diagram of a cluster status. */
export function diagram(status, width) {
  const boxWidth = Math.min(200, (width - 60) / 2 - margin);
  const sites = hasSites(status) ? status.sites.slice(0, 2) : [];
  const top = sites.length > 0 ? siteTitleHeight : margin;
  const centre = (width - boxWidth) / 2;
  const columnX = status.machines.length === 1 ? [centre] : [margin, width - margin - boxWidth];
  const hosts = arrange(status.machines.filter((m) => m.dnode), sites).flatMap((machines, column) =>
    machines.map((machine, row) => ({ machine, column, x: columnX[column], y: top + row * rowHeight, width: boxWidth })));
  const bottom = (boxes) => Math.max(...boxes.map((box) => box.y)) + boxHeight;
  const arbitrators = status.machines.filter((m) => !m.dnode).map((machine) => ({ machine, x: centre, y: bottom(hosts) + 70, width: boxWidth }));
  const boxes = [...hosts, ...arbitrators];
  const self = hosts.find((host) => host.machine.dnode === status.dnode);
  const height = bottom(boxes) + 2 * margin;
  return svg('svg.diagram', { width, height, viewBox: `0 0 ${width} ${height}`, role: 'group', 'aria-label': 'Machines and links' },
    sites.map((site, column) => siteFrame(site, columnX[column], boxWidth)),
    self && hosts.filter((host) => host !== self).map((host) => hostLink(self, host)),
    arbitrators.filter((a) => !isUnused(a.machine)).map((a) => hosts.map((host) => arbitratorLink(host, a))),
    boxes.map((box) => machineBox(box, status)));
}

/** Returns the hosts of the two columns. A host outside both sites goes below them. */
function arrange(hosts, sites) {
  const columns = [0, 1].map((i) => hosts.filter((host) => sites[i]?.dnodes.includes(host.dnode)));
  for (const host of hosts) {
    if (!columns.flat().includes(host)) columns[columns[0].length > columns[1].length ? 1 : 0].push(host);
  }
  return columns;
}

function siteFrame(site, x, width) {
  const height = siteTitleHeight + (site.dnodes.length - 1) * rowHeight + boxHeight + margin;
  return svg('g.site', null,
    svg('rect', { x: x - margin, width: width + 2 * margin, height, rx: 14 }),
    svg('text', { x: x + width / 2, y: 21 }, `site ${site.name}`, site.primary && ' (primary)'));
}

/** Returns the middle of the side of a host's box that faces the other column. */
const port = (host) => ({ x: host.column === 0 ? host.x + host.width : host.x, y: host.y + boxHeight / 2 });

function hostLink(self, other) {
  const [from, to] = [port(self), port(other)];
  const bulge = self.column === other.column ? [50, -50][self.column] : 0;
  const control = { x: (from.x + to.x) / 2 + bulge, y: (from.y + to.y) / 2 };
  return link(`${self.machine.name} to ${other.machine.name}`, other.machine.connected ? 'up' : 'down', from, control, to);
}

function arbitratorLink(host, arbitrator) {
  const { name, state, reaches_arbitrator: reaches } = host.machine;
  const from = { x: port(host).x, y: host.y + boxHeight - 16 };
  const to = { x: arbitrator.x + arbitrator.width / 2 + [-24, 24][host.column], y: arbitrator.y };
  const otherwise = state === 'offline' ? 'unknown' : 'down';
  return link(`${name} to arbitrator`, reaches ? 'up' : otherwise, from, { x: to.x, y: (from.y + to.y) / 2 }, to);
}

/** Returns a quadratic curve. A link that is not up has a label in its middle. */
function link(name, state, from, control, to) {
  const middle = (axis) => (from[axis] + 2 * control[axis] + to[axis]) / 4;
  const [tone, label] = { up: ['good'], down: ['bad', '✕ down'], unknown: ['info', '?'] }[state];
  return svg(`g.link.${tone}`, { role: 'img' },
    svg('title', null, `${name}: ${state}`),
    svg('path', { d: `M${from.x} ${from.y} Q${control.x} ${control.y} ${to.x} ${to.y}` }),
    label && svg('text', { x: middle('x'), y: middle('y') + 4 }, label));
}

function machineBox({ machine, x, y, width }, status) {
  const [tone, label] = machineState(machine);
  return svg('foreignObject', { x, y, width, height: boxHeight }, html(`div.machine.${tone}`, { title: machine.reason },
    html('b', null, machine.name),
    html('span.muted', { title: machine.end_point }, machine.end_point),
    html('span', null, badge(tone, label)),
    !['offline', 'unused'].includes(machine.state) && role(machine, allDatabases(status))));
}

function role(machine, databases) {
  if (!machine.dnode) {
    const state = ['engaged', 'releasing'].find((s) => databases.some((d) => d.arbitrator === s));
    return state ? html('span.master', null, state) : html('span', null, 'idle: votes only');
  }
  if (machine.leads > 0) return html('span.master', null, `★ leads ${machine.leads} of ${machine.groups}`);
  if (databases[0].masters.includes(machine.name)) return html('span.master', null, '★ leads metadata');
  return html('span', null, machine.learner ? 'learner' : 'replica');
}
