// This module sends all requests of the console, and owns the login token. The token is kept in
// localStorage, which all tabs share, and sent in a header, so other sites cannot use it. The password is not kept.

import { zone } from './format.js';
import { parseResult } from './json.js';

const maxResponseBytes = 16e6;
const defaultTimeoutMs = 15000;
const codeAuthFailure = 0x0357;
const codesNoMaster = [0x000b, 0x0020];
const codeNoDatabase = 0x0388;
const codeNoTable = 0x2603;
const codeDenied = 0x2644;
const codeNotSupported = 0x0100;

// Statements read and return times in the zone of the pages. The host accepts only named zones, and otherwise returns UTC.
const zoneHasName = /^[A-Z]/.test(zone) && zone !== 'Etc/Unknown';
const sqlPath = zoneHasName ? `rest/sql?conn_tz=${encodeURIComponent(zone)}` : 'rest/sql';

/** A failed request. status is the HTTP status, or 0 if the host did not answer. code is that of an SQL error. */
export class RequestError extends Error {
  constructor(status, message, code) {
    super(message);
    this.status = status;
    this.unanswered = status === 0;
    this.noDatabase = code === codeNoDatabase;
    this.noTable = code === codeNoTable;
    this.unavailable = status === 0 || status >= 500 || codesNoMaster.includes(code);
    this.denied = code === codeDenied;
    this.unsupported = code === codeNotSupported;
  }
}

let stale; // {until, statement, elapsedMs} since a host without a master has answered

const login = () => JSON.parse(localStorage.login ?? '{}');

/** Returns the name of the user who is logged in, or undefined. */
export const currentUser = () => login().user;

/** Reports whether the login is that of a wall display. */
export const isDisplay = () => login().display === true;

/** Exchanges a password for a token. That of a display lasts until it is revoked. */
export async function logIn(user, password, display) {
  const authorization = `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;
  const { token } = await send(`api/v1/login?display=${Number(display)}`, authorization, { method: 'POST' });
  localStorage.login = JSON.stringify({ user, token, display });
}

/**
 * Removes the token from this browser, and the saved statement from this tab. Then it ends the token on the hosts,
 * and throws a RequestError if they may still accept it.
 */
export async function logOut() {
  const { token } = login();
  delete localStorage.login;
  sessionStorage.clear();
  stale = undefined;
  try {
    await send('api/v1/logout', `Taosd ${token}`, { method: 'POST', keepalive: true });
  } catch (error) {
    if (error.status !== 401) throw error; // 401: the token had already ended
  }
}

/** Returns the JSON response of a path below /api/v1. */
export const get = (path, timeoutMs = defaultTimeoutMs) => request(`api/v1/${path}`, { signal: AbortSignal.timeout(timeoutMs) });

/** Runs a statement and returns the REST response. If signal is given, it replaces the timeout. */
export async function execute(statement, signal) {
  const start = performance.now();
  const result = await request(sqlPath, { method: 'POST', body: statement, signal });
  const elapsedMs = performance.now() - start;
  if (result.completeUntil) {
    stale = { ...(stale?.elapsedMs < elapsedMs ? stale : { statement, elapsedMs }), until: result.completeUntil };
    dispatchEvent(new Event('stalechange'));
  }
  return result;
}

/** Returns until when the results are complete, in Unix milliseconds, or undefined while masters answer. */
export const completeUntil = () => stale?.until;

/** Repeats the quickest statement that had no master. completeUntil ends if a master answers or refuses it. It does not throw. */
export async function checkForMaster() {
  if (!stale) return;
  const isStale = await execute(stale.statement).then((result) => result.completeUntil, (error) => error.unavailable);
  if (isStale) return;
  stale = undefined;
  dispatchEvent(new Event('stalechange'));
}

/** Runs a statement and returns its rows as objects, keyed by column name. */
export async function query(statement, signal) {
  const { column_meta: columns, data } = await execute(statement, signal);
  return data.map((row) => Object.fromEntries(row.map((value, i) => [columns[i][0], value])));
}

/** Returns text as an SQL string literal. */
export const quoteString = (text) => `'${text.replace(/['\\]/g, '\\$&')}'`;

/** Returns name as an SQL identifier. */
export function quoteName(name) {
  if (name.includes('`')) throw new Error(`The name ${name} cannot be written in SQL.`);
  return `\`${name}\``;
}

/** Like send, with the token. If the host refuses the token, the window gets a "loginended" event. */
async function request(path, options) {
  const { token } = login();
  try {
    return await send(path, `Taosd ${token}`, options);
  } catch (error) {
    if (error.status === 401 && token && token === login().token) {
      delete localStorage.login;
      dispatchEvent(new Event('loginended'));
    }
    throw error;
  }
}

/** Returns the JSON body of a successful response. It throws a RequestError for any other outcome. */
async function send(path, authorization, { method, body, keepalive, signal = AbortSignal.timeout(defaultTimeoutMs) }) {
  const headers = { Authorization: authorization, 'X-Requested-With': 'tnode-console', Prefer: 'stale' };
  let response, result;
  try {
    response = await fetch(path, { method, body, keepalive, signal, headers, cache: 'no-store' });
    const text = await readText(response);
    if (!response.headers.get('Content-Type')?.includes('json')) throw new RequestError(response.status, text.trim());
    result = path === sqlPath ? parseResult(text) : JSON.parse(text);
  } catch (error) {
    throw error instanceof RequestError ? error : new RequestError(0, `${location.host} did not send a complete response.`);
  }
  if (result.code || !response.ok) throw new RequestError(result.code === codeAuthFailure ? 401 : response.status, result.desc, result.code);
  const until = response.headers.get('Complete-Until');
  return until ? { ...result, completeUntil: Date.parse(until) } : result;
}

async function readText(response) {
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let text = '';
  for (let size = 0; size <= maxResponseBytes;) {
    const { done, value } = await reader.read();
    if (done) return text;
    size += value.length;
    text += decoder.decode(value, { stream: true });
  }
  await reader.cancel();
  throw new RequestError(response.status, `The result exceeds ${maxResponseBytes / 1e6} MB. Add a LIMIT, or use tnode export.`);
}
