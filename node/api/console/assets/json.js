// This module reads and prints the JSON of a result without rounding its integers, as JavaScript does above 2^53.

const largeInteger = /^-?\d{16,}$/;
const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|(:\s*)?(-?\d[\d.eE+-]*)/g;
const marker = '\u0000integer';

/**
 * Is like JSON.parse. A long integer becomes a string if it is a cell, and a BigInt if it is in a JSON tag, which
 * has no column type to tell it from a text.
 *
 * @param {string} json
 * @returns {unknown}
 */
export function parseResult(json) {
  if (!/[,[:]\s*-?\d{16}/.test(json)) return JSON.parse(json);
  const protectedJSON = json.replace(stringOrNumber, (token, colon, number = '') => {
    if (!largeInteger.test(number)) return token;
    return colon ? `:${JSON.stringify({ [marker]: number })}` : `"${number}"`;
  });
  return JSON.parse(protectedJSON, (_key, value) => (largeInteger.test(value?.[marker]) ? BigInt(value[marker]) : value));
}

/**
 * Is like JSON.stringify, but accepts a BigInt.
 *
 * @param {unknown} value
 * @returns {string}
 */
function stringify(value) {
  if (typeof value === 'bigint') return String(value);
  if (Array.isArray(value)) return `[${value.map(stringify).join()}]`;
  if (typeof value !== 'object' || value === null) return JSON.stringify(value);
  return `{${Object.entries(value).map(([key, member]) => `${JSON.stringify(key)}:${stringify(member)}`).join()}}`;
}

/**
 * Returns the text of a cell.
 *
 * @param {unknown} value
 * @returns {string}
 */
export const asText = (value) => (typeof value === 'object' ? stringify(value) : String(value));
