package sql

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and prints the window clauses of a query, and RANGE ... EVERY ... FILL.

// window parses a window clause. It returns nil if there is none.
func (p *parser) window() *Window {
	switch {
	case p.accept("interval"):
		return p.interval()
	case p.accept("session"):
		return inParentheses(p, p.session)
	case p.accept("state_window"):
		return &Window{Kind: WindowState, Column: inParentheses(p, p.state), TrueFor: p.trueFor()}
	case p.accept("event_window"):
		p.expect("start", "with")
		start := p.expr()
		p.expect("end", "with")
		return &Window{Kind: WindowEvent, Start: start, End: p.expr(), TrueFor: p.trueFor()}
	case p.accept("count_window"):
		return inParentheses(p, p.countWindow)
	}
	return nil
}

// interval parses the rest of INTERVAL(w[, offset]) [SLIDING(s)] [FILL(mode[, v, ...])].
func (p *parser) interval() *Window {
	p.expectSymbol("(")
	w := &Window{Width: p.nonzero("INTERVAL", p.windowDuration())}
	if p.acceptSymbol(",") {
		w.AutoOffset = p.accept("auto")
		if !w.AutoOffset {
			w.Offset = p.windowOffset()
		}
	}
	p.expectSymbol(")")
	if p.accept("sliding") {
		w.Sliding = p.nonzero("SLIDING", inParentheses(p, p.windowDuration))
	}
	sliding, _ := w.Sliding.Fixed()
	width, fixed := w.Width.Fixed()
	if fixed && sliding > width || w.Sliding.Unit == w.Width.Unit && w.Sliding.N > w.Width.N {
		p.fail(errorf(errcode.Sliding, "SLIDING(%s) is wider than INTERVAL(%s)", w.Sliding, w.Width))
	}
	if p.accept("fill") {
		w.Fill, w.Values = p.fill()
	}
	if w.Fill == FillNear {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: FILL(NEAR) applies only to INTERP"))
	}
	return w
}

// windowOffset parses the offset of INTERVAL: a duration, or a time of day such as '06:00'.
func (p *parser) windowOffset() Duration {
	if p.tok.kind != text || !strings.Contains(p.tok.text, ":") {
		return p.windowDuration()
	}
	written := p.stringLit()
	minutes, ok := calendar.ParseClock(written)
	if !ok {
		p.fail(errorf(errcode.IntervalOffset, "Value out of range: INTERVAL: '%s' is not a time of day such as '06:00'", clip(written)))
	}
	return Duration{N: int64(minutes), Unit: UnitClock}
}

// session parses the arguments of SESSION.
func (p *parser) session() *Window {
	column := p.ref()
	p.expectSymbol(",")
	return &Window{Kind: WindowSession, Column: column, Gap: p.nonzero("SESSION", p.windowDuration())}
}

// state parses the argument of STATE_WINDOW.
func (p *parser) state() Expr {
	e := p.expr()
	if p.isSymbol(",") {
		p.fail(Unsupported("STATE_WINDOW with several arguments"))
	}
	return e
}

// countWindow parses the arguments of COUNT_WINDOW.
func (p *parser) countWindow() *Window {
	count := int64(p.uint(math.MaxInt32))
	w := &Window{Kind: WindowCount, Count: count, Step: count}
	if p.isSymbol(",") && !p.peek().isName() {
		p.advance()
		w.Step = int64(p.uint(math.MaxInt32))
	}
	if p.isSymbol(",") && p.peek().isName() {
		p.fail(Unsupported("COUNT_WINDOW with columns"))
	}
	if w.Step < 1 || w.Step > w.Count {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: %s: the step must be between 1 and the count", w))
	}
	return w
}

// trueFor parses an optional TRUE_FOR(duration).
func (p *parser) trueFor() Duration {
	if !p.accept("true_for") {
		return Duration{}
	}
	return inParentheses(p, p.windowDuration)
}

// interp parses the rest of RANGE(from[, to]) [EVERY(d)] FILL(mode[, v, ...]).
func (p *parser) interp() *Interp {
	p.expectSymbol("(")
	in := &Interp{From: p.expr()}
	if p.acceptSymbol(",") {
		in.To = p.expr()
	}
	if _, distance := in.To.(Duration); distance || p.isSymbol(",") {
		p.fail(Unsupported("RANGE with a maximum distance"))
	}
	p.expectSymbol(")")
	if in.To != nil || p.is("every") {
		p.expect("every")
		in.Every = p.nonzero("EVERY", inParentheses(p, p.windowDuration))
	}
	p.expect("fill")
	in.Fill, in.Values = p.fill()
	return in
}

// windowDuration parses a duration that may be quoted or lack a unit: 10s, '10s' or 10000.
func (p *parser) windowDuration() Duration {
	if p.tok.kind == text {
		l := lexer{src: p.tok.text}
		if t := l.next(); l.next().kind == end && (t.kind == span || t.kind == integer) {
			p.tok.kind, p.tok.text = t.kind, t.text
		}
	}
	if p.tok.kind == integer {
		return Duration{N: int64(p.uint(math.MaxInt64)), Unit: UnitTicks}
	}
	return p.duration()
}

// nonzero returns d, the argument of a clause. It records an error if d has length zero.
func (p *parser) nonzero(clause string, d Duration) Duration {
	if d.N == 0 {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: %s(%s)", clause, d))
	}
	return d
}

var fills = [...]string{
	FillNone: "none", FillNull: "null", FillPrev: "prev", FillNext: "next", FillLinear: "linear", FillValue: "value",
	FillNullForced: "null_f", FillValueForced: "value_f", FillNear: "near",
}

// fill parses (mode[, v, ...]).
func (p *parser) fill() (mode Fill, values []Expr) {
	p.expectSymbol("(")
	i := slices.IndexFunc(fills[:], p.is)
	if i < 0 {
		p.unexpected()
		return FillNone, nil
	}
	p.advance()
	mode = Fill(i)
	if mode == FillValue || mode == FillValueForced {
		p.expectSymbol(",")
		values = commaList(p, p.expr)
	} else if p.isSymbol(",") {
		p.fail(Unsupported("FILL(" + mode.String() + ") with values"))
	}
	p.expectSymbol(")")
	return mode, values
}

// String returns the clause in SQL syntax.
func (w *Window) String() string {
	switch w.Kind {
	case WindowSession:
		return fmt.Sprintf("SESSION(%s, %s)", w.Column, w.Gap)
	case WindowState:
		return fmt.Sprintf("STATE_WINDOW(%s)", w.Column) + durationClause("TRUE_FOR", w.TrueFor)
	case WindowEvent:
		return fmt.Sprintf("EVENT_WINDOW START WITH %s END WITH %s", w.Start, w.End) + durationClause("TRUE_FOR", w.TrueFor)
	case WindowCount:
		return fmt.Sprintf("COUNT_WINDOW(%d, %d)", w.Count, w.Step)
	}
	offset := when(w.AutoOffset, ", AUTO")
	if !w.Offset.IsZero() {
		offset = ", " + w.Offset.String()
	}
	return "INTERVAL(" + w.Width.String() + offset + ")" + durationClause("SLIDING", w.Sliding) +
		when(w.Fill != FillNone, fillClause(w.Fill, w.Values))
}

// String returns the clauses in SQL syntax.
func (in *Interp) String() string {
	bounds := in.From.String()
	if in.To != nil {
		bounds += ", " + in.To.String()
	}
	return "RANGE(" + bounds + ")" + durationClause("EVERY", in.Every) + fillClause(in.Fill, in.Values)
}

// durationClause returns " keyword(d)", or the empty string if d was not given.
func durationClause(keyword string, d Duration) string {
	return when(!d.IsZero(), " "+keyword+"("+d.String()+")")
}

func fillClause(mode Fill, values []Expr) string {
	return " FILL(" + mode.String() + when(len(values) > 0, ", ") + joinExprs(values) + ")"
}

// String returns the keyword of the fill mode.
func (f Fill) String() string {
	if int(f) >= len(fills) {
		return fmt.Sprintf("fill %d", uint8(f))
	}
	return strings.ToUpper(fills[f])
}
