// This module decides whether the text of the query editor may be stored in the browser.

// A text in quotes, which may be unfinished, a name in backquotes, or a comment.
const quotedOrComment = /'(?:[^'\\]|\\[^])*'?|"(?:[^"\\]|\\[^])*"?|`[^`]*`?|--.*|\/\*[^]*?(?:\*\/|$)/g;

// These apply to the whole text, so that a misplaced quote or a comment hides nothing.
const anywhere = [
  /passw(or)?d/i,
  /\b(create|alter)\s+user\b[^]*(pas|['"])/i,
  /\buser\s+\S+\s+pas/i,
  /\bsink\W*pa/i,
];

/**
 * Reports whether a draft may contain a password. The draft need not be a valid statement.
 * A name such as bypass_valve, or the value 'pass', is no sign of one.
 *
 * @param {string} draft
 * @returns {boolean}
 */
export function mayContainPassword(draft) {
  const outline = draft.replace(quotedOrComment, (part) => ({ "'": "''", '"': "''", '`': ' name ' })[part[0]] ?? ' ');
  return /\bpass[\s=]*'/i.test(outline.replace(/\b(where|and|or|on|when|not)\s+pass\s*=/gi, ' ')) ||
    anywhere.some((pattern) => pattern.test(draft) || pattern.test(outline));
}
