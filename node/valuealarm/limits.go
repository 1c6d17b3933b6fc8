package valuealarm

import (
	"encoding/json"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// This file finds the limits in a condition, for the charts of the console.

// maxTermsBytes limits the column limit_terms. Only a condition with dozens of limits and terms exceeds it.
const maxTermsBytes = 32 << 10

// A term is a condition that must hold together with a limit. If it reads only tags, it selects the series of that limit.
type term struct {
	SQL   string   `json:"sql"`
	Reads []string `json:"reads"` // the names of its fields and tags
}

// limits has the numbers with which a condition compares each column, and the terms of each number.
type limits struct {
	values map[string][]float64
	terms  map[string][][]term
}

// describeLimits returns the fields of limits in JSON. The condition may be nil.
func describeLimits(condition sql.Expr) (values, terms string) {
	l := limits{map[string][]float64{}, map[string][][]term{}}
	l.collect(condition, []term{})

	// Encoding cannot fail, because literals are finite.
	valuesJSON, _ := json.Marshal(l.values)
	termsJSON, _ := json.Marshal(l.terms)
	if len(termsJSON) > maxTermsBytes {
		return string(valuesJSON), "{}"
	}
	return string(valuesJSON), string(termsJSON)
}

// collect adds the limits in e, which counts only where all of outer hold.
func (l limits) collect(e sql.Expr, outer []term) {
	sql.Walk(e, func(e sql.Expr) bool {
		x, isBinary := e.(*sql.Binary)
		if isBinary && x.Op == sql.OpAnd {
			l.collect(x.X, slices.Concat(outer, termsOf(x.Y)))
			l.collect(x.Y, slices.Concat(outer, termsOf(x.X)))
			return false
		}

		if isBinary && expr.IsComparison(x.Op) {
			l.add(x.X, x.Y, outer)
			l.add(x.Y, x.X, outer)
		}
		if x, ok := e.(*sql.Between); ok {
			l.add(x.X, x.Low, outer)
			l.add(x.X, x.High, outer)
		}
		return true
	})
}

func (l limits) add(column, bound sql.Expr, terms []term) {
	ref, isColumn := column.(*sql.Ref)
	literal, isLiteral := bound.(*sql.Literal)
	if !isColumn || !isLiteral {
		return
	}
	if number, ok := expr.Number(literal.Value); ok {
		l.values[ref.Name] = append(l.values[ref.Name], number)
		l.terms[ref.Name] = append(l.terms[ref.Name], terms)
	}
}

// termsOf divides a condition at each AND.
func termsOf(e sql.Expr) []term {
	if x, ok := e.(*sql.Binary); ok && x.Op == sql.OpAnd {
		return append(termsOf(x.X), termsOf(x.Y)...)
	}

	t := term{SQL: e.String(), Reads: []string{}}
	sql.Walk(e, func(e sql.Expr) bool {
		if ref, ok := e.(*sql.Ref); ok {
			addOnce(&t.Reads, ref.Name)
		}
		return true
	})
	return []term{t}
}
