// This module writes the REST response to a statement as a CSV file (RFC 4180) that a spreadsheet opens correctly.

import { asText } from './json.js';

/** @typedef {{column_meta: [name: string, type: string, ...rest: unknown[]][], data: unknown[][]}} Result */

// Without it, Excel reads the file in the code page of the system.
const byteOrderMark = '\ufeff';

// A spreadsheet would run such a text, some even after spaces.
// One that already looks guarded matches too, so that tnode import can reverse the guard.
const formula = /^(?=[' ]*[=+\-@\t\r])/;

// A spreadsheet that expects the other delimiter ignores the quotes, and starts a cell within the text.
const innerFormula = /[,;\t\r\n](?=[' "]*[=+\-@\t\r])/g;

/**
 * Returns the text of the file, and the number of texts that got an apostrophe. Numbers never get one.
 * The rule is that of tnode export.
 *
 * Where numbers have a decimal comma, Excel expects semicolons between the cells, and would put each line into one cell.
 *
 * @param {Result} result
 * @param {string} locale of the reader, such as de-DE
 * @returns {{text: string, guarded: number}}
 */
export function csvFile({ column_meta: columns, data }, locale) {
  const hasDecimalComma = (1.5).toLocaleString(locale).includes(',');
  const delimiter = hasDecimalComma ? ';' : ',';
  let guarded = 0;

  /** @param {unknown} value */
  const numberField = (value) => (hasDecimalComma ? String(value).replace('.', ',') : String(value));

  /** @param {unknown} value */
  function textField(value) {
    const plain = asText(value);
    const text = plain.replace(formula, "'").replace(innerFormula, (start) => (start === delimiter ? start : `${start}'`));
    if (text !== plain) guarded++;
    return `"${text.replaceAll('"', '""')}"`;
  }

  const writers = columns.map(([, type]) => (/INT|FLOAT|DOUBLE|DECIMAL/.test(type) ? numberField : textField));
  const records = [
    columns.map(([name]) => textField(name)),
    ...data.map((row) => row.map((value, i) => (value == null ? '' : writers[i](value)))),
  ];
  return { text: byteOrderMark + records.map((fields) => `${fields.join(delimiter)}\r\n`).join(''), guarded };
}

/**
 * Saves a result as a file. The caller must show the returned message, which is empty unless a cell was guarded.
 *
 * @param {Result} result
 * @param {string} fileName
 * @returns {string}
 */
export function download(result, fileName) {
  const { text, guarded } = csvFile(result, navigator.language);
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text], { type: 'text/csv' }));
  link.download = fileName;
  link.click();
  URL.revokeObjectURL(link.href);

  if (guarded === 0) return '';
  return `In ${fileName}, ${guarded === 1 ? '1 text has' : `${guarded} texts have`} an apostrophe, ` +
    'so that a spreadsheet runs no formula. tnode import removes it.';
}
