package sql

import "github.com/tarbitrator/tarbitrator/internal/col"

// Without quotes, 2027-01-07 is a subtraction, whose result is a time in January 1970. This file recognizes
// such a date, so that package expr can refuse it where a time is expected.
//
// A stored stream or alarm may predate that rule. MakeArithmeticExplicit restates it so that it keeps its meaning.

// SpellsDate reports whether b has a form such as 2027-01-07, 7/1/27, 2027-01 or 01-2027.
func SpellsDate(b *Binary) bool {
	last, ok := datePartOf(b.Y)
	if !ok || b.Op != OpSub && b.Op != OpDiv {
		return false
	}
	if first, ok := datePartOf(b.X); ok {
		return isYear(first) && isMonth(last) || isMonth(first) && isYear(last)
	}
	start, ok := b.X.(*Binary)
	if !ok || start.Op != b.Op {
		return false
	}
	_, hasFirst := datePartOf(start.X)
	middle, hasMiddle := datePartOf(start.Y)
	return hasFirst && hasMiddle && middle >= 1 && middle <= 31
}

// SubtractsDate reports whether e has a form such as ts - 2027-01-07, which the parser reads as ((ts - 2027) - 1) - 7.
func SubtractsDate(e Expr) bool {
	var parts [3]int64 // the day, the month and the year
	for i := range parts {
		b, ok := e.(*Binary)
		if !ok || b.Op != OpSub {
			return false
		}
		parts[i], ok = datePartOf(b.Y)
		if !ok {
			return false
		}
		e = b.X
	}
	return parts[0] <= 31 && parts[1] <= 12 && isYear(parts[2])
}

// datePartOf returns the value of e if that is a literal of up to four digits.
func datePartOf(e Expr) (n int64, ok bool) {
	l, ok := e.(*Literal)
	if !ok || l.Value.Type != col.TypeBigInt {
		return 0, false
	}
	return l.Value.Int, l.Value.Int >= 0 && l.Value.Int <= 9999
}

func isYear(n int64) bool  { return n >= 1970 && n < 2200 }
func isMonth(n int64) bool { return n >= 1 && n <= 12 }

// MakeArithmeticExplicit restates each date without quotes in a stored stream. The results and the names of
// their columns do not change.
func (s *CreateStream) MakeArithmeticExplicit() {
	s.Query.Where = explicitArithmetic(s.Query.Where)
	for i, item := range s.Query.Items {
		if explicit := explicitArithmetic(item.Expr); !Equal(explicit, item.Expr) {
			s.Query.Items[i].Expr = explicit
			s.Query.Items[i].Alias = item.Name() // otherwise the name would follow the new text
		}
	}
}

// MakeArithmeticExplicit restates each date without quotes in a stored alarm. The conditions keep their values.
func (s *CreateAlarm) MakeArithmeticExplicit() {
	s.When, s.Until = explicitArithmetic(s.When), explicitArithmetic(s.Until)
}

// explicitArithmetic returns a copy of e in which no arithmetic looks like a date: 2027-01-07 becomes
// 2027 - CAST(1 AS BIGINT) - 7. It does not know the schema, so it also restates such arithmetic where no time is expected.
func explicitArithmetic(e Expr) Expr {
	e = Rewrite(e, func(Expr) Expr { return nil })
	Walk(e, func(e Expr) bool {
		b, ok := e.(*Binary)
		if !ok || !SpellsDate(b) && !SubtractsDate(b) {
			return true
		}
		if withoutLast, ok := b.X.(*Binary); ok { // the first two numbers may spell a date too
			b = withoutLast
		}
		b.Y = &Call{Name: "cast", Args: []Expr{b.Y}, Type: col.Column{Type: col.TypeBigInt, Length: 8}}
		return true
	})
	return e
}
