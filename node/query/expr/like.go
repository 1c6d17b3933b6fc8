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

// stepsPerCancelCheck is the number of steps between cancellation checks in Like, about 0.1 ms.
const stepsPerCancelCheck = 1 << 15

// Like reports whether s matches a LIKE pattern: % matches any text, _ matches one character,
// and a backslash escapes the next character. It backtracks only to the last %, so it takes
// O(len(s) * len(pattern)) time at worst. It returns false early if cancelled returns true.
func Like(s, pattern string, cancelled func() bool) bool {
	textPos, patternPos := 0, 0       // positions in s and pattern
	retryText, retryPattern := -1, -1 // backtracking positions, after the last %
	for steps := 1; textPos < len(s) || patternPos < len(pattern); steps++ {
		if steps%stepsPerCancelCheck == 0 && cancelled() {
			return false
		}
		if patternPos < len(pattern) && pattern[patternPos] == '%' {
			patternPos++
			if patternPos == len(pattern) {
				return true
			}
			retryText, retryPattern = textPos, patternPos
			continue
		}
		if textBytes, patternBytes := matchOne(s[textPos:], pattern[patternPos:]); patternBytes > 0 {
			textPos += textBytes
			patternPos += patternBytes
			continue
		}
		if retryText < 0 || retryText >= len(s) {
			return false
		}
		// % consumes more text, then skips to the next possible match. A literal cannot match
		// inside a character, but _ could, so before _ it must consume a whole character.
		textBytes := 1
		if pattern[retryPattern] == '_' {
			_, textBytes = utf8.DecodeRuneInString(s[retryText:])
		}
		retryText += textBytes
		if b := pattern[retryPattern]; b != '_' && b != '\\' {
			skip := strings.IndexByte(s[retryText:], b)
			if skip < 0 {
				return false
			}
			retryText += skip
		}
		textPos, patternPos = retryText, retryPattern
	}
	return true
}

// matchOne matches the start of s against one pattern element other than %. It returns the
// bytes consumed from s and from pattern; patternBytes is zero if there is no match.
func matchOne(s, pattern string) (textBytes, patternBytes int) {
	if s == "" || pattern == "" {
		return 0, 0
	}
	switch {
	case pattern[0] == '_':
		_, textBytes = utf8.DecodeRuneInString(s)
		return textBytes, 1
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
