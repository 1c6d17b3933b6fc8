// This module decides which of the values that a search has found are exact matches. Words are in lower case.

/**
 * Returns the words that an exact match has in full. A word with a digit or "=" names a device or a channel, and is
 * part of many longer names. Beside such a word, the others may be abbreviated.
 *
 * @param {string[]} words
 * @returns {string[]}
 */
export function exactWords(words) {
  const names = words.filter((word) => /[\d=]/.test(word));
  return names.length > 0 ? names : words;
}

/**
 * Reports whether each exact word is one of the names.
 *
 * @param {string[]} words
 * @param {string[]} names of the database, the table and the field, and the tags as "3" and as "sensor=3"
 * @returns {boolean}
 */
export const isExactMatch = (words, names) => exactWords(words).every((word) => names.some((name) => name.toLowerCase() === word));
