package sql

import (
	"math"
	"strconv"
	"strings"
)

// kind says what a token is.
type kind uint8

const (
	end    kind = iota // of the statement
	word               // an identifier or keyword, as written
	quoted             // an identifier in back quotes, without them
	text               // a string, without its quotes and with its escapes
	integer
	decimal
	span   // a number with a unit of time: 10s
	symbol // an operator or a punctuation mark
	broken // nothing that can stand in a statement
)

// token is one word of a statement. It refers into the statement's text.
type token struct {
	kind  kind
	text  string
	pos   int  // where it starts in the statement
	quote byte // of a text that holds escapes or doubled quotes; else zero
}

// lexer cuts a statement into tokens, one at a time. It is a value: a copy of it
// is a place to come back to.
type lexer struct {
	src string
	pos int // behind the last token
}

// character classes of the first 128 bytes; all others belong to no token
// outside quotes.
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

// skipSpace moves to the next byte that is neither white space nor comment. It
// reports false if a comment does not end.
func (l *lexer) skipSpace() bool {
	for l.pos < len(l.src) {
		c := l.src[l.pos]
		switch {
		case classes[c] == classSpace:
			l.pos++
		case c == '-' && strings.HasPrefix(l.src[l.pos:], "--"):
			n := strings.IndexByte(l.src[l.pos:], '\n')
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

// rest is the token for what can't be cut: all that is left.
func (l *lexer) rest(start int) token {
	l.pos = len(l.src)
	return token{kind: broken, text: l.src[start:], pos: start}
}

// skipText moves over these very bytes, if they come next.
func (l *lexer) skipText(s string) bool {
	if !strings.HasPrefix(l.src[l.pos:], s) {
		return false
	}
	l.pos += len(s)
	return true
}

// skipWord returns the end of the letters, digits and underscores at i.
func (l *lexer) skipWord(i int) int {
	for i < len(l.src) && classes[l.src[i]]&(classLetter|classDigit) != 0 {
		i++
	}
	return i
}

func (l *lexer) skipDigits(i int) int {
	for i < len(l.src) && isDigit(l.src[i]) {
		i++
	}
	return i
}

// number reads 12, 1.5, .5, 1e-3, 0x1F, 0b101 and, with a unit, 10s or 0.5h.
func (l *lexer) number(start int) token {
	i := l.skipDigits(start)
	t := token{kind: integer, pos: start}
	whole := i < len(l.src) && i == start+1 && l.src[start] == '0'
	if whole && (l.src[i] == 'x' || l.src[i] == 'X' ||
		(l.src[i]|0x20 == 'b' && i+1 < len(l.src) && isDigit(l.src[i+1]))) {
		l.pos = l.skipWord(i)
		t.text = l.src[start:l.pos]
		return t
	}
	if i < len(l.src) && l.src[i] == '.' {
		t.kind = decimal
		i = l.skipDigits(i + 1)
	}
	if i < len(l.src) && l.src[i]|0x20 == 'e' {
		j := i + 1
		if j < len(l.src) && (l.src[j] == '+' || l.src[j] == '-') {
			j++
		}
		if k := l.skipDigits(j); k > j {
			t.kind = decimal
			i = k
		}
	}
	if stop := l.skipWord(i); stop > i {
		if stop != i+1 || !isUnit(l.src[i]) {
			l.pos = stop
			return token{kind: broken, text: l.src[start:stop], pos: start}
		}
		t.kind = span
		i = stop
	}
	l.pos = i
	t.text = l.src[start:i]
	return t
}

// string reads a text in single or double quotes.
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
		case "<=", ">=", "<>", "!=", "->":
			n = 2
		}
	}
	l.pos = start + n
	t := token{kind: symbol, text: l.src[start:l.pos], pos: start}
	if n == 1 && !strings.Contains("(),.;*+-/%=<>", t.text) {
		return l.rest(start)
	}
	return t
}

// string is the value of a text token: its escapes resolved. \% and \_ stay for
// LIKE, and so does \x at the beginning, for VARBINARY; before any other character
// that needs none a backslash falls away.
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
				i++ // its twin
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

// Name is what the result's column is called: by its alias, as the column that it
// shows, or as its expression is written.
func (i Item) Name() string {
	if i.Alias != "" {
		return i.Alias
	}
	if r, ok := i.Expr.(*Ref); ok {
		return r.Name
	}
	return asName(i.Text)
}

// asName is a text of SQL in small letters but for what stands in quotes, and
// without back quotes.
func asName(written string) string {
	if !strings.ContainsAny(written, "'\"`") {
		return fold(written)
	}
	name := make([]byte, 0, len(written))
	var open byte // the quote that we are in
	for i := 0; i < len(written); i++ {
		c := written[i]
		switch {
		case open == 0 && (c == '\'' || c == '"' || c == '`'):
			open = c
		case c == open:
			open = 0
		case open == 0 && 'A' <= c && c <= 'Z':
			c |= 0x20
		case c == '\\' && open != '`' && i+1 < len(written): // what follows closes nothing
			name = append(name, c)
			i++
			c = written[i]
		}
		if c != '`' || open == '\'' || open == '"' {
			name = append(name, c)
		}
	}
	return string(name)
}

// pow10 holds the powers of ten that a float64 holds exactly.
var pow10 = [...]float64{
	1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22,
}

// maxExactDigits is how many decimal digits always fit into the 53 bits of a
// float64. Such a number divided by a power of ten that is exact as well is
// rounded once, so it is the nearest float64 (Clinger).
const maxExactDigits = 15

// fastInt reads an optional minus and 1 to 18 digits at s[i:]: what fits into an
// int64 whatever it is. It returns where it stopped, or i if it found none.
func fastInt(s string, i int) (n int64, stop int) {
	j := i
	minus := j < len(s) && s[j] == '-'
	if minus {
		j++
	}
	first := j
	for j < len(s) {
		d := s[j] - '0'
		if d > 9 {
			break
		}
		n = n*10 + int64(d)
		j++
	}
	if j == first || j-first > 18 {
		return 0, i
	}
	if minus {
		n = -n
	}
	return n, j
}

// fastFloat reads an optional minus and a decimal number without exponent at
// s[i:], if its digits are few enough for one exact division. It returns where
// it stopped, or i if the number is not so simple.
func fastFloat(s string, i int) (f float64, stop int) {
	j := i
	minus := j < len(s) && s[j] == '-'
	if minus {
		j++
	}
	var n int64
	first := j
	for j < len(s) {
		d := s[j] - '0'
		if d > 9 {
			break
		}
		n = n*10 + int64(d)
		j++
	}
	digits, decimals := j-first, 0
	if digits > 0 && j < len(s) && s[j] == '.' {
		j++
		first = j
		for j < len(s) {
			d := s[j] - '0'
			if d > 9 {
				break
			}
			n = n*10 + int64(d)
			j++
		}
		decimals = j - first
		digits += decimals
	}
	if digits == 0 || digits > maxExactDigits {
		return 0, i
	}
	f = float64(n)
	if decimals > 0 {
		f /= pow10[decimals]
	}
	if minus {
		f = -f // also of zero
	}
	return f, j
}

// parseNumber is the value of a number token, with a minus before it or not:
// BIGINT, BIGINT UNSIGNED or DOUBLE, the first of them that holds it.
func parseNumber(t token, minus bool) (Value, error) {
	if t.kind == integer {
		base, digits := 10, t.text
		if len(digits) > 2 && digits[0] == '0' {
			switch digits[1] | 0x20 {
			case 'x':
				base, digits = 16, digits[2:]
			case 'b':
				base, digits = 2, digits[2:]
			}
		}
		u, err := strconv.ParseUint(digits, base, 64)
		switch {
		case err == nil && minus && u <= 1<<63:
			return Value{Type: TypeBigInt, Int: -int64(u)}, nil
		case err == nil && !minus && u <= math.MaxInt64:
			return Value{Type: TypeBigInt, Int: int64(u)}, nil
		case err == nil && !minus:
			return Value{Type: TypeUBigInt, Int: int64(u)}, nil
		case base != 10:
			return Value{}, errorf(CodeSyntax, "syntax error near \"%s\": not a number of at most 64 bits", clip(t.text))
		}
	}
	f, err := strconv.ParseFloat(t.text, 64)
	if err != nil {
		return Value{}, errorf(CodeOutOfRange, "Value out of range: %s", clip(t.text))
	}
	if minus {
		f = -f
	}
	return Value{Type: TypeDouble, Float: f}, nil
}

// formatFloat is a spelling of a finite f that parses to a DOUBLE again.
func formatFloat(f float64) string {
	return strconv.FormatFloat(f, 'e', -1, 64)
}
