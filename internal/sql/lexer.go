package sql

import (
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file splits a statement into tokens, and resolves the quotes and escapes in them. Keywords
// are ordinary words here; the parser recognizes them.

// kind is the lexical class of a token.
type kind uint8

const (
	end    kind = iota // the end of the statement
	word               // an identifier or keyword, as written
	quoted             // a backquoted identifier, without the quotes
	text               // a string, without the quotes; escapes are unresolved
	integer
	decimal
	span    // a number with a unit of time: 10s
	symbol  // an operator or a punctuation mark
	illegal // invalid input
)

// token is one lexical element of a statement. Its text is a substring of the statement.
type token struct {
	kind  kind
	text  string
	pos   int  // offset of the token in the statement
	quote byte // the quote of a string with escapes or doubled quotes; otherwise zero
}

// is reports whether t is this keyword, in any case.
func (t token) is(keyword string) bool {
	return t.kind == word && len(t.text) == len(keyword) && strings.EqualFold(t.text, keyword)
}

// isName reports whether t is a word or a backquoted identifier.
func (t token) isName() bool { return t.kind == word || t.kind == quoted }

// lexer splits a statement into tokens on demand. It is a value type, so a copy saves the position
// for backtracking.
type lexer struct {
	src string
	pos int // offset after the last token
}

// Character classes. Only ASCII bytes have a class; other bytes are valid only inside quotes.
const (
	classSpace = 1 << iota
	classLetter
	classDigit
)

var classes = func() (c [256]uint8) {
	for _, b := range " \t\r\n\f\v" {
		c[b] = classSpace
	}
	for b := '0'; b <= '9'; b++ {
		c[b] = classDigit
	}
	for b := 'a'; b <= 'z'; b++ {
		c[b], c[b-'a'+'A'] = classLetter, classLetter
	}
	c['_'] = classLetter
	return c
}()

func isDigit(b byte) bool { return b-'0' < 10 }

// skipSpace skips white space and comments. It returns false if a comment is unterminated.
func (l *lexer) skipSpace() bool {
	for l.pos < len(l.src) {
		c := l.src[l.pos]
		switch {
		case classes[c] == classSpace:
			l.pos++
		case c == '-' && strings.HasPrefix(l.src[l.pos:], "--"):
			n := strings.IndexAny(l.src[l.pos:], "\r\n")
			if n < 0 {
				n = len(l.src) - l.pos
			}
			l.pos += n
		case c == '/' && strings.HasPrefix(l.src[l.pos:], "/*"):
			n := strings.Index(l.src[l.pos+2:], "*/")
			if n < 0 {
				return false
			}
			l.pos += n + 4
		default:
			return true
		}
	}
	return true
}

// next returns the next token.
func (l *lexer) next() token {
	if !l.skipSpace() {
		return l.rest(l.pos)
	}
	start := l.pos
	if start == len(l.src) {
		return token{kind: end, pos: start}
	}
	c := l.src[start]
	switch {
	case classes[c] == classLetter:
		l.pos = l.skipWord(start)
		return token{kind: word, text: l.src[start:l.pos], pos: start}
	case isDigit(c), c == '.' && start+1 < len(l.src) && isDigit(l.src[start+1]):
		return l.number(start)
	case c == '\'' || c == '"':
		return l.string(start)
	case c == '`':
		n := strings.IndexByte(l.src[start+1:], '`')
		if n < 0 {
			return l.rest(start)
		}
		l.pos = start + n + 2
		return token{kind: quoted, text: l.src[start+1 : l.pos-1], pos: start}
	}
	return l.symbol(start)
}

// rest consumes the remaining input, from start on, as one illegal token.
func (l *lexer) rest(start int) token {
	l.pos = len(l.src)
	return token{kind: illegal, text: l.src[start:], pos: start}
}

// skipText consumes s if the input continues with exactly s, and reports whether it did.
func (l *lexer) skipText(s string) bool {
	if !strings.HasPrefix(l.src[l.pos:], s) {
		return false
	}
	l.pos += len(s)
	return true
}

// skipWord returns the offset after the run of letters, digits and underscores that starts at i.
func (l *lexer) skipWord(i int) int {
	for i < len(l.src) && classes[l.src[i]]&(classLetter|classDigit) != 0 {
		i++
	}
	return i
}

// number scans a number, such as 12, 1.5, .5, 1e-3, 0x1F or 0b101, or a duration, such as 10s or
// 0.5h.
func (l *lexer) number(start int) token {
	i, isInteger := col.ScanNumber(l.src, start)
	t := token{kind: decimal, pos: start}
	if isInteger {
		t.kind = integer
	}

	if stop := l.skipWord(i); stop > i {
		if stop != i+1 || !isUnit(l.src[i]) {
			l.pos = stop
			return token{kind: illegal, text: l.src[start:stop], pos: start}
		}
		t.kind = span
		i = stop
	}

	l.pos = i
	t.text = l.src[start:i]
	return t
}

// string scans a string literal in single or double quotes.
func (l *lexer) string(start int) token {
	quote := l.src[start]
	t := token{kind: text, pos: start}
	for i := start + 1; i < len(l.src); i++ {
		switch l.src[i] {
		case '\\':
			t.quote = quote
			i++
		case quote:
			if i+1 < len(l.src) && l.src[i+1] == quote {
				t.quote = quote
				i++
				continue
			}
			l.pos = i + 1
			t.text = l.src[start+1 : i]
			return t
		}
	}
	return l.rest(start)
}

func (l *lexer) symbol(start int) token {
	n := 1
	if start+1 < len(l.src) {
		switch l.src[start : start+2] {
		case "<=", ">=", "<>", "!=", "==", "->":
			n = 2
		}
	}
	l.pos = start + n
	t := token{kind: symbol, text: l.src[start:l.pos], pos: start}
	if n == 1 && !strings.Contains("(),.;*+-/%=<>&|?", t.text) {
		return l.rest(start)
	}
	return t
}

// string returns the value of a text token, with its escapes resolved. It preserves \% and \_ for
// LIKE, and a leading \x for VARBINARY. It drops the backslash before any other character that
// needs no escape.
func (t token) string() string {
	if t.quote == 0 {
		return t.text
	}

	var b strings.Builder
	b.Grow(len(t.text))
	for i := 0; i < len(t.text); i++ {
		c := t.text[i]
		if c != '\\' {
			b.WriteByte(c)
			if c == t.quote {
				i++ // skip the second of the doubled quotes
			}
			continue
		}

		i++ // a backslash is never the last byte: it would have escaped the quote
		switch e := t.text[i]; e {
		case 'n':
			b.WriteByte('\n')
		case 't':
			b.WriteByte('\t')
		case 'r':
			b.WriteByte('\r')
		default:
			if e == '%' || e == '_' || e == 'x' && i == 1 {
				b.WriteByte('\\')
			}
			b.WriteByte(e)
		}
	}
	return b.String()
}
