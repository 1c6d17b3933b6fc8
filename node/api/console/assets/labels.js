// This module maps values of /api/v1/status, whose fields client/status.go describes, to labels and
// colours. The server draws all conclusions.

const tones = { ok: 'good', notice: 'info', warning: 'warn', critical: 'bad' };

export const databaseName = (database) => (database.name || '(metadata)') + (database.read_only ? ' (read-only)' : '');
export const modeTone = (mode) => ({ sync: 'good', unknown: 'bad' })[mode] ?? 'warn';
export const hasSites = (status) => status.sites?.length > 1;

/** Returns the databases, with one entry for those that the account may not see. */
export const allDatabases = ({ databases, hidden_databases: hidden }) => (hidden ? [...databases, { ...hidden, name: 'a hidden database' }] : databases);

/** Reports whether machine is an arbitrator that no group needs. Hosts do not connect to it. */
export const isUnused = (machine) => machine.condition.cause === 'not_in_use';

/** Returns the tone and the label of a machine's state. */
export const machineState = ({ condition }) => [tones[condition.level], condition.title];

/** Returns the tone and the label of a site's state. */
export function siteState({ offline, drained_since: drained }) {
  if (offline) return ['bad', drained ? 'offline, drained' : 'offline'];
  return drained ? ['info', 'drained'] : ['good', 'ready'];
}

/** Returns one of the server's answers in the form {tone, title, text}, with its text as a sentence. */
export const present = ({ level, title, text }) => ({ tone: tones[level], title, text: `${text.replace(/^(?!dnode)./, (c) => c.toUpperCase())}.` });
