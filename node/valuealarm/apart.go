package valuealarm

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file recognizes a rule that no series can satisfy, because its fields are in different series. A collector causes
// that if it gives each value a tag of its own, such as the topic of MQTT or the node of OPC UA.

// replacedAfter is the time for which a series with all fields may be silent while those with only some continue.
// It then counts as replaced, like imported history, or the series from before a collector got a further tag.
const replacedAfter = 24 * time.Hour

// hasFieldsApart reports whether WHEN can hold in no series, although each field that it reads has a value in some.
// newestAt is the time of the newest row among the series that lack a field.
func (p *pass) hasFieldsApart(u *rule, newestAt instant) bool {
	canHold := false
	present := map[string]bool{}
	p.reader.eachInScope(map[string]*rule{u.alarm.Name: u}, p.reader.series,
		func(u *rule, s *series) bool { return !canHold && s.lastRowAt != 0 && !p.isRetired(u, s) },
		func(u *rule, s *series) {
			var sent, missing []string
			for _, i := range u.fields {
				if name := p.reader.inputs[i].Name; s.values[i].IsNull() {
					missing = append(missing, name)
				} else {
					sent = append(sent, name)
				}
			}

			if !isNever(true, u.condition, missing) {
				canHold = canHold || newestAt.sub(s.lastRowAt) <= replacedAfter
				return
			}
			for _, name := range sent {
				present[name] = true
			}
		})

	// A field that no series has sent yet may still arrive in the right one.
	var unsent []string
	for _, i := range u.fields {
		if name := p.reader.inputs[i].Name; !present[name] {
			unsent = append(unsent, name)
		}
	}
	return !canHold && !isNever(true, u.condition, unsent)
}

// isNever reports whether a condition is sure to differ from result while some fields are NULL, whatever the others are.
func isNever(result bool, condition sql.Expr, missing []string) bool {
	switch x := condition.(type) {
	case *sql.Unary:
		if x.Op == sql.OpNot {
			return isNever(!result, x.X, missing)
		}
	case *sql.Binary:
		if x.Op == sql.OpAnd || x.Op == sql.OpOr {
			left, right := isNever(result, x.X, missing), isNever(result, x.Y, missing)
			needsBothSides := (x.Op == sql.OpAnd) == result // a true AND, or a false OR
			if needsBothSides {
				return left || right
			}
			return left && right
		}
	case *sql.IsNull:
		needsValue := x.Not == result
		return needsValue && isAlwaysNull(x.X, missing)
	case *sql.Between:
		needsBothBounds := x.Not != result
		if needsBothBounds && (isAlwaysNull(x.Low, missing) || isAlwaysNull(x.High, missing)) {
			return true
		}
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
			isNull = isNull || isAlwaysNull(x.X, missing)
		case *sql.In:
			isNull = isNull || isAlwaysNull(x.X, missing)
		}
		return false
	})
	return isNull
}
