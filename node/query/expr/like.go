package expr

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements LIKE, for expressions and for SHOW TABLES. Matching is case-sensitive, keeps
// no state and allocates nothing.

// compileLike compiles x LIKE y and x NOT LIKE y.
func compileLike(e *sql.Binary, x, y Operand) (Operand, error) {
	for _, o := range []Operand{x, y} {
		if t := o.Column.Type; t != sql.TypeVarchar && t != sql.TypeNChar && t != sql.TypeNull {
			return Operand{}, &sql.Error{Code: sql.CodeOperand, Text: "Invalid operation: " + sql.Brief(e) + ": LIKE requires text, not " + t.String()}
		}
		if o.isConstant && o.Column.Length > maxRereadBytes {
			return Operand{}, &sql.Error{Code: sql.CodeOperand, Text: fmt.Sprintf("Invalid operation: a LIKE constant has %d bytes, at most %d", o.Column.Length, maxRereadBytes)}
		}
	}
	return boolean(func(c *Cursor) (bool, bool) {
		a, b := x.Eval(c), y.Eval(c)
		return Like(a.Text, b.Text, c.IsCancelled) == (e.Op == sql.OpLike), !a.IsNull() && !b.IsNull()
	}, x.isConstant && y.isConstant), nil
}

// stepsPerCancelCheck is the number of steps between cancellation checks in like, about 0.1 ms.
const stepsPerCancelCheck = 1 << 15

// Like reports whether s matches a LIKE pattern: % matches any text, _ matches one character,
// and a backslash escapes the next character. It backtracks only to the last %, so it takes
// O(len(s) * len(pattern)) time at worst. It returns false early if cancelled returns true.
func Like(s, pattern string, cancelled func() bool) bool {
	at, from := 0, 0             // positions in s and pattern
	retryAt, retryFrom := -1, -1 // backtracking positions, after the last %
	for steps := 1; at < len(s) || from < len(pattern); steps++ {
		if steps%stepsPerCancelCheck == 0 && cancelled() {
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
		// % consumes more text, then skips to the next possible match. A literal cannot match
		// inside a character, but _ could, so before _ it must consume a whole character.
		size := 1
		if pattern[retryFrom] == '_' {
			_, size = utf8.DecodeRuneInString(s[retryAt:])
		}
		retryAt += size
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

// matchOne matches the start of s against one pattern element other than %. It returns the
// bytes consumed from s and from pattern; width is zero if there is no match.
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
