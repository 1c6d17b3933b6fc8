package query

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// maxRereadBytes bounds a constant that an expression reads many times: either side of LIKE when it
// backtracks, and a quoted number or time for each item of IN. Without the bound, their cost
// would be the square of the statement's length.
const maxRereadBytes = 256

// likeness is x LIKE y, or NOT LIKE.
func likeness(e *sql.Binary, x, y operand) (operand, error) {
	for _, o := range []operand{x, y} {
		if t := o.column.Type; t != sql.TypeVarchar && t != sql.TypeNChar && t != sql.TypeNull {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: "Invalid operation: " + sql.Brief(e) + ": LIKE is for text, not for " + t.String()}
		}
		if o.fixed && o.column.Length > maxRereadBytes {
			return operand{}, &sql.Error{Code: sql.CodeOperand, Text: fmt.Sprintf("Invalid operation: a constant of LIKE has %d bytes, at most %d", o.column.Length, maxRereadBytes)}
		}
	}
	return boolean(func(c *cursor) (bool, bool) {
		a, b := x.eval(c), y.eval(c)
		return like(a.Text, b.Text, c.left) == (e.Op == sql.OpLike), !a.IsNull() && !b.IsNull()
	}, x.fixed && y.fixed), nil
}

// stepsAtOnce is how far like goes without asking whether anybody waits: a tenth
// of a millisecond.
const stepsAtOnce = 1 << 15

// like reports whether s matches a pattern of LIKE: % is any text, _ any
// character, a backslash takes the next character as it is. It goes back at
// most to the last %, so its time is the product of the two lengths at worst;
// it gives up when gone says so.
func like(s, pattern string, gone func() bool) bool {
	at, from := 0, 0             // how far s and pattern match
	retryAt, retryFrom := -1, -1 // where to go on if they no longer do: after the last %
	for steps := 1; at < len(s) || from < len(pattern); steps++ {
		if steps%stepsAtOnce == 0 && gone() {
			return false
		}
		if from < len(pattern) && pattern[from] == '%' {
			from++
			if from == len(pattern) {
				return true
			}
			retryAt, retryFrom = at, from
			continue
		}
		if size, width := matchOne(s[at:], pattern[from:]); width > 0 {
			at += size
			from += width
			continue
		}
		if retryAt < 0 || retryAt >= len(s) {
			return false
		}
		retryAt++ // % takes one byte more, or all to the next that can begin a match
		if b := pattern[retryFrom]; b != '_' && b != '\\' {
			skip := strings.IndexByte(s[retryAt:], b)
			if skip < 0 {
				return false
			}
			retryAt += skip
		}
		at, from = retryAt, retryFrom
	}
	return true
}

// matchOne matches the start of s with one element of a pattern that is no %:
// how much of both it took, zero width if it does not match.
func matchOne(s, pattern string) (size, width int) {
	if s == "" || pattern == "" {
		return 0, 0
	}
	switch {
	case pattern[0] == '_':
		_, size = utf8.DecodeRuneInString(s)
		return size, 1
	case pattern[0] == '\\' && len(pattern) > 1:
		if s[0] == pattern[1] {
			return 1, 2
		}
		return 0, 0
	case s[0] == pattern[0]:
		return 1, 1
	}
	return 0, 0
}
