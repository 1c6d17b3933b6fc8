package valuealarm

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file recognizes a rule that no series can satisfy, because its fields are in different series. A collector causes
// that if it gives each value a tag of its own, such as the topic of MQTT or the node of OPC UA.

// hasFieldsApart reports whether WHEN can hold in no series, although each field that it reads has a value in some.
func (p *pass) hasFieldsApart(u *rule) bool {
	canHold := false
	present := map[string]bool{}
	p.reader.eachInScope(map[string]*rule{u.alarm.Name: u}, p.reader.series,
		func(u *rule, s *series) bool { return !canHold && s.lastRowAt != 0 && !p.isRetired(u, s) },
		func(u *rule, s *series) {
			var missing []string
			for _, i := range u.fields {
				if name := p.reader.inputs[i].Name; s.values[i].IsNull() {
					missing = append(missing, name)
				} else {
					present[name] = true
				}
			}
			canHold = canHold || !neverHolds(u.condition, missing)
		})

	// A field that no series has sent yet may still arrive in the right one.
	var unsent []string
	for _, i := range u.fields {
		if name := p.reader.inputs[i].Name; !present[name] {
			unsent = append(unsent, name)
		}
	}
	return !canHold && !neverHolds(u.condition, unsent)
}

// neverHolds reports whether a condition is sure not to hold while some fields are NULL, whatever the others are.
func neverHolds(condition sql.Expr, missing []string) bool {
	x, ok := condition.(*sql.Binary)
	switch {
	case ok && x.Op == sql.OpAnd:
		return neverHolds(x.X, missing) || neverHolds(x.Y, missing)
	case ok && x.Op == sql.OpOr:
		return neverHolds(x.X, missing) && neverHolds(x.Y, missing)
	}
	if test, ok := condition.(*sql.IsNull); ok && test.Not {
		condition = test.X
	}
	return isAlwaysNull(condition, missing)
}

// nullTolerant lists the functions that can have a result although an argument is NULL.
var nullTolerant = []string{"if", "ifnull", "nvl", "nvl2", "nullif", "coalesce", "isnull", "isnotnull", "char"}

// isAlwaysNull reports whether e is sure to be NULL while some fields are.
func isAlwaysNull(e sql.Expr, missing []string) (isNull bool) {
	sql.Walk(e, func(e sql.Expr) bool {
		switch x := e.(type) {
		case *sql.Ref:
			isNull = isNull || slices.Contains(missing, x.Name)
		case *sql.Binary:
			return x.Op != sql.OpAnd && x.Op != sql.OpOr
		case *sql.Call:
			return !slices.Contains(nullTolerant, x.Name)
		case *sql.Unary:
			return true
		case *sql.Between:
			hasNullBound := !x.Not && (isAlwaysNull(x.Low, missing) || isAlwaysNull(x.High, missing))
			isNull = isNull || hasNullBound || isAlwaysNull(x.X, missing)
		case *sql.In:
			isNull = isNull || isAlwaysNull(x.X, missing)
		}
		return false
	})
	return isNull
}
