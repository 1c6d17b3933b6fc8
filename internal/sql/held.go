package sql

import (
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file has the two rules for statements with HELD_AVG or another function that holds each value until the next one:
//
//   - It states the limit, after which a series has ended. A wrong guess would invent values.
//   - WHERE tests no value. A row that it removes would not end the previous value, but prolong it.
//
// A stored stream may predate both rules. MakeHeldExplicit restates it so that it keeps both rules and its meaning.
// Therefore no other code needs to know whether a statement was typed, stored or restored.

// Held is the name of the function HELD.
const Held = "held"

// HeldAvg is the name of the function HELD_AVG.
const HeldAvg = "held_avg"

// HeldTotal is the name of the function HELD_TOTAL.
const HeldTotal = "held_total"

// PreviousHeld is the name of the function PREV_HELD.
const PreviousHeld = "prev_held"

// IsHeldFigure reports whether name is that of HELD_AVG, or of another function that takes a star and a limit like it.
func IsHeldFigure(name string) bool {
	return slices.Contains([]string{HeldAvg, HeldTotal, "held_min", "held_max", "held_starts", "held_longest"}, name)
}

// impliedHoldLimit is the limit of a HELD_AVG that states none, in a stored stream.
var impliedHoldLimit = Duration{N: 366, Unit: 'd'}

// HeldCall returns e if it is a call of HELD_AVG or HELD_TOTAL with arguments, and otherwise nil. A stream may have these.
func HeldCall(e Expr) *Call {
	if c, ok := e.(*Call); ok && (c.Name == HeldAvg || c.Name == HeldTotal) && len(c.Args) > 0 {
		return c
	}
	return nil
}

// CheckHoldLimit refuses a call of a held function that states no limit.
func CheckHoldLimit(c *Call) error {
	holds := IsHeldFigure(c.Name) || c.Name == PreviousHeld || c.Name == Held
	if !holds || len(c.Args) != 1 {
		return nil
	}
	code := Code(errcode.ArgumentCount)
	if c.Name == HeldAvg || c.Name == PreviousHeld { // clients know this code
		code = errcode.Invalid
	}
	return errorf(code, "Invalid parameters: %[1]s needs a limit: how long a working device may be silent. "+
		"A series that has ended still counts for that long, and a longer silence becomes a gap. "+
		"If all devices are polled, allow a few missed polls, as in %[1]s(%[2]s, 1h). "+
		"If some send only changes, allow their longest time without a change, as in %[1]s(%[2]s, 30d). "+
		"See tnode help data/queries#values-that-are-sent-on-change", strings.ToUpper(c.Name), Brief(c.Args[0]))
}

// MisplacedHeld returns the error for a HELD at a position of the statement at which it has no meaning.
func MisplacedHeld(pos int) error {
	return &Error{Code: errcode.NotSupported, Pos: pos, Text: UnsupportedUse("HELD in this place",
		"HELD describes time, and not rows. Use it in STATE_WINDOW, in PARTITION BY or GROUP BY beside an aggregate, "+
			"or within a held function or INCREASE. See tnode help data/reports").Error()}
}

// TestedValue returns a column that a condition of WHERE tests, and for which isValue is true, or nil. It ignores those
// within IS NOT NULL. That test says that the other rows have no reading, so it is right to hold the previous one.
func TestedValue(condition Expr, isValue func(*Ref) bool) (tested *Ref) {
	Walk(condition, func(e Expr) bool {
		if r, ok := e.(*Ref); ok && isValue(r) {
			tested = r
		}
		test, isTest := e.(*IsNull)
		return !isTest || !test.Not
	})
	return tested
}

// CheckHeldCondition refuses a condition of WHERE that has a TestedValue, in a stream with a HeldCall.
func CheckHeldCondition(condition Expr, isValue func(*Ref) bool) error {
	r := TestedValue(condition, isValue)
	if r == nil {
		return nil
	}
	return UnsupportedUse("a held value with a condition on the column "+r.Name+" in WHERE",
		"the previous value would be held through the excluded time. "+
			"For a mean while running, store two means, and divide them in the query: "+
			"HELD_AVG(IF(kw > 5, kw, 0), 1h) / HELD_AVG(kw > 5, 1h). "+
			"To skip bad readings, and hold the last good one, write WHERE IF(quality = 'good', kw, NULL) IS NOT NULL")
}

// MakeHeldExplicit gives each HELD_AVG of a stored stream a limit, and restates the conditions of its WHERE
// with IS NOT NULL. The results and the names of their columns do not change.
func (s *CreateStream) MakeHeldExplicit() {
	for i, item := range s.Query.Items {
		c := HeldCall(item.Expr)
		if c == nil {
			continue
		}
		s.Query.Where = restated(s.Query.Where)
		if len(c.Args) > 1 {
			continue
		}
		c.Args = append(c.Args, impliedHoldLimit)
		if _, isStar := c.Args[0].(*Star); !isStar {
			s.Query.Items[i].Alias = item.Name() // otherwise the name would follow the new text
		}
	}
}

// restated returns a condition that is true for the same rows as e, and that CheckHeldCondition accepts for every schema.
func restated(e Expr) Expr {
	if b, ok := e.(*Binary); ok && b.Op == OpAnd {
		return &Binary{Op: OpAnd, X: restated(b.X), Y: restated(b.Y)}
	}
	if CheckHeldCondition(e, MayBeValue) == nil {
		return e
	}
	return asNullTest(e)
}

// MayBeValue reports whether r can be a column other than the timestamp, in some table.
func MayBeValue(r *Ref) bool { return r.Name != "tbname" && r.Name != "_rowts" && r.Name != "_c0" }

// asNullTest returns IF(condition, 1, NULL) IS NOT NULL.
func asNullTest(condition Expr) Expr {
	one, null := &Literal{Value: col.Value{Type: col.TypeBigInt, Int: 1}}, &Literal{}
	return &IsNull{X: &Call{Name: "if", Args: []Expr{condition, one, null}}, Not: true}
}

// Unrestated returns the original of a condition that MakeHeldExplicit has restated, and otherwise e. MakeHeldExplicit
// does not know the name of the timestamp, so it also restates a time range such as ts > '2026-01-01'.
func Unrestated(e Expr) Expr {
	if test, ok := e.(*IsNull); ok {
		if c, ok := test.X.(*Call); ok && len(c.Args) > 0 && Equal(e, asNullTest(c.Args[0])) {
			return c.Args[0]
		}
	}
	return e
}
