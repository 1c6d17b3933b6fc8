package influxql

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	ql "github.com/influxdata/influxql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/limits/regexcost"
)

// This file guards InfluxDB's parser, which has no limits and compiles every regular expression.
// Whether a slash or a parenthesis is within a string depends on the parser's state. So the limits
// count all of them, and no quoting can hide one.

// MaxQueryBytes limits the text of a request, together with its bound parameters.
const MaxQueryBytes = 64 << 10

const (
	maxParentheses = 1000   // bounds the parser's recursion
	maxNodes       = 10_000 // of the syntax tree; bounds the recursion over a chain of operators
	parseFactor    = 512    // bytes of syntax trees and stack for each byte of text
)

func parse(ctx context.Context, m *alloc.Allocator, text, encodedParams string) (ql.Statements, error) {
	if len(text)+len(encodedParams) > MaxQueryBytes {
		return nil, fmt.Errorf("the query has more than %d bytes: shorten it, or send its statements separately", MaxQueryBytes)
	}
	if strings.Count(text, "(")-strings.Count(text, `\(`) > maxParentheses {
		return nil, fmt.Errorf("the query has more than %d pairs of parentheses: simplify it", maxParentheses)
	}

	m.Charge(parseFactor * int64(len(text)+len(encodedParams)))
	var params map[string]any
	decoder := json.NewDecoder(strings.NewReader(cmp.Or(encodedParams, "{}")))
	decoder.UseNumber()
	if err := decoder.Decode(&params); err != nil {
		return nil, fmt.Errorf("error parsing query parameters: %w", err)
	}
	if err := reserveExpansions(m, text, params); err != nil {
		return nil, err
	}

	parser := ql.NewParser(yieldingReader{ctx, strings.NewReader(text)})
	parser.SetParams(params)
	q, err := parser.ParseQuery()
	switch {
	case err != nil && strings.Contains(text, "|>"):
		return nil, sql.UnsupportedUse("Flux", "send InfluxQL, or SQL to /rest/sql")
	case isKeywordAsName(err):
		return nil, fmt.Errorf("error parsing query: %w: a name that is a keyword needs double quotes", err)
	case err != nil:
		return nil, fmt.Errorf("error parsing query: %w", err)
	case len(q.Statements) == 0:
		return nil, errors.New(`missing required parameter "q"`)
	}

	nodes := 0
	ql.WalkFunc(q, func(ql.Node) { nodes++ })
	if nodes > maxNodes {
		return nil, fmt.Errorf("the query has more than %d terms: simplify it", maxNodes)
	}
	return q.Statements, nil
}

// isKeywordAsName reports whether the parser has found a keyword where a name may stand.
func isKeywordAsName(err error) bool {
	e, ok := errors.AsType[*ql.ParseError](err)
	return ok && ql.Lookup(e.Found) != ql.IDENT && slices.Contains(e.Expected, "identifier")
}

// reserveExpansions charges the regular expressions and parameters, whose size that of text does not bound.
func reserveExpansions(m *alloc.Allocator, text string, params map[string]any) error {
	var limiter regexcost.Limiter
	reserve := func(pattern string) error {
		if !limiter.Allow(pattern) {
			return errors.New("a regular expression could take too long: use a simpler pattern")
		}
		m.Charge(int64(regexcost.Bytes(pattern)))
		return nil
	}

	// The text has not been parsed yet, so anything between two slashes may be a regular expression.
	between := strings.Split(strings.ReplaceAll(text, `\/`, "_"), "/")
	for i := 1; i < len(between)-1; i++ {
		if err := reserve(between[i]); err != nil {
			return err
		}
	}

	quotedUses := strings.Count(text, `$"`)
	boundBytes := 0
	for name, param := range params {
		value := ql.BindValue(param)
		uses := strings.Count(text, "$"+name) + quotedUses
		boundBytes += uses * len(value.Value())
		if len(text)+boundBytes > MaxQueryBytes {
			return fmt.Errorf("with its parameters, the query has more than %d bytes: shorten it", MaxQueryBytes)
		}
		for ; uses > 0 && value.TokenType() == ql.REGEX; uses-- {
			if err := reserve(value.Value()); err != nil {
				return err
			}
		}
	}
	return nil
}

// A yieldingReader makes the parser yield its CPU slot, and stop when the context ends.
type yieldingReader struct {
	ctx  context.Context
	text io.Reader
}

func (r yieldingReader) Read(b []byte) (int, error) {
	const stepBytes = 64
	if err := cpu.Yield(r.ctx); err != nil {
		return 0, err
	}
	return r.text.Read(b[:min(len(b), stepBytes)])
}

// matches reports whether text contains a match. If ctx ends, it returns early with any result.
func matches(ctx context.Context, pattern *ql.RegexLiteral, text string) bool {
	return pattern.Val.MatchReader(regexcost.Reader(ctx, text))
}
