package expr

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements LIKE, for expressions and for SHOW TABLES, and MATCH. As in TDengine, LIKE ignores
// the case of ASCII letters, and in NCHAR and JSON that of all letters. MATCH is case-sensitive.

// compilePattern compiles LIKE, NOT LIKE, MATCH and NMATCH.
func (c *compiler) compilePattern(e *sql.Binary, x, y *Expr) (*Expr, error) {
	args := []*Expr{c.coerce(x, varcharType(0)), c.coerce(y, varcharType(0))}
	for _, arg := range args {
		if t := arg.Column.Type; !isText(t) {
			return nil, invalid(e, errcode.Operand, "%s requires text, not %s", e.Op, t)
		}
		if n := len(arg.value.Text); n > maxRereadBytes {
			return nil, errorAt(e, errcode.Operand,
				fmt.Sprintf("Invalid operation: a %s constant has %d bytes, at most %d", e.Op, n, maxRereadBytes))
		}
	}

	if e.Op == sql.OpLike || e.Op == sql.OpNotLike {
		foldsAll := x.Column.Type != col.TypeVarchar
		return c.like(args[0], args[1], e.Op == sql.OpLike, foldsAll), nil
	}

	re, err := c.compileRegexp(args[1])
	if err != nil {
		return nil, invalid(e, errcode.Operand, "%v", err)
	}
	return c.strict(boolType, args, func(v []col.Value) col.Value {
		return col.Bool(re.MatchString(v[0].Text) == (e.Op == sql.OpMatch))
	}), nil
}

// like returns a node that reports whether the result of x LIKE y is want. With foldsAll, it ignores the
// case of all letters. It is a kernel, because free text has no dictionary and is matched row by row.
func (env *Env) like(x, y *Expr, want, foldsAll bool) *Expr {
	if x.isNull() || y.isNull() {
		return env.null(boolType)
	}

	return env.node(boolType, []*Expr{x, y}, func(out *col.Values, b *Batch) {
		texts := x.Eval(b)
		var patterns *col.Values // nil for a constant, which Eval would copy for each row
		if !y.isConstant {
			patterns = y.Eval(b)
		}

		results := alloc.Extend(out.Memory, &out.Ints, b.Rows)
		work := 0
		for i := range results {
			s, pattern := borrowText(texts, i), y.value.Text
			if patterns != nil {
				pattern = borrowText(patterns, i)
			}

			work += 1 + len(s) + len(pattern)
			if work > bytesPerCancelCheck {
				work = 0
				if env.isCancelled() {
					clear(results[i:])
					break
				}
			}

			if foldsAll {
				s, pattern = foldBeyondASCII(s), foldBeyondASCII(pattern)
			}
			results[i] = bit(Like(s, pattern, env.isCancelled) == want)
		}

		copyNulls(out, texts)
		if patterns != nil {
			copyNulls(out, patterns)
		}
	})
}

// foldBeyondASCII returns s in lower case. It saves the copy if s is all ASCII, whose case Like ignores anyway.
func foldBeyondASCII(s string) string {
	var bits byte
	for i := range len(s) {
		bits |= s[i]
	}
	if bits < utf8.RuneSelf {
		return s
	}
	return strings.ToLower(s)
}

// Limits on regular expressions. The length of a pattern does not bound its cost, because a{1000}
// expands to a thousand instructions.
const (
	maxRegexps            = 64 // in one expression
	maxRegexpInstructions = 512
)

func (c *compiler) compileRegexp(pattern *Expr) (*regexp.Regexp, error) {
	if !pattern.isConstant {
		return nil, errors.New("the pattern must be a constant")
	}
	c.regexps++
	if c.regexps > maxRegexps {
		return nil, fmt.Errorf("more than %d regular expressions", maxRegexps)
	}
	tree, err := syntax.Parse(pattern.value.Text, syntax.Perl&^syntax.UnicodeGroups) // each \p{...} takes kilobytes
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil || len(program.Inst) > maxRegexpInstructions {
		return nil, errors.New("the pattern is too complex; use smaller repeat counts")
	}
	for _, inst := range program.Inst { // package regexp keeps the program, and a one-pass form of it
		c.Memory.Charge(4 * (alloc.Size[syntax.Inst](1) + alloc.Size[rune](len(inst.Rune))))
	}
	return regexp.Compile(pattern.value.Text)
}

// stepsPerCancelCheck is the number of steps between cancellation checks in Like, about 0.1 ms.
const stepsPerCancelCheck = 1 << 15

// Like reports whether s matches a LIKE pattern: % matches any text, _ matches one character,
// and a backslash escapes only these two. It backtracks only to the last %, so it takes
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
			// Ignoring the case bit also stops at some bytes that are not letters. matchOne rejects those.
			for retryText < len(s) && s[retryText]|caseBit != b|caseBit {
				retryText++
			}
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
	case strings.HasPrefix(pattern, `\%`), strings.HasPrefix(pattern, `\_`):
		if s[0] == pattern[1] {
			return 1, 2
		}
		return 0, 0
	case lowerASCII(s[0]) == lowerASCII(pattern[0]):
		return 1, 1
	}
	return 0, 0
}

// caseBit is the difference between an ASCII letter in upper and in lower case.
const caseBit = 0x20

func lowerASCII(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		return b | caseBit
	}
	return b
}
