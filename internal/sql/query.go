package sql

import (
	"math"
	"slices"
	"strings"
)

// This file parses SELECT, and names the columns of its result. It accepts some forms that this
// version does not run, such as subqueries and FILL; the executor rejects those.

// unsupportedClauses are the clauses of a query that this version does not run.
var unsupportedClauses = []string{
	"session", "state_window", "event_window", "count_window", "anomaly_window",
	"union", "join", "inner", "left", "right", "full", "asof", "range", "every",
}

// query parses a SELECT, including the keyword.
func (p *parser) query() *Select {
	if p.nesting++; p.nesting > maxNesting {
		p.fail(errorf(CodeSyntax, "query is nested more than %d deep", maxNesting))
	}
	defer func() { p.nesting-- }()
	p.expect("select")
	s := &Select{Distinct: p.accept("distinct"), Tags: p.accept("tags")}
	s.Items = append(s.Items, p.item())
	for len(s.Items) <= MaxColumns && p.acceptSymbol(",") {
		s.Items = append(s.Items, p.item())
	}
	if len(s.Items) > MaxColumns && p.err == nil {
		p.fail(errorf(CodeInvalid, "Invalid parameters: more than %d columns in a result", MaxColumns))
	}
	if p.accept("from") {
		s.From = p.source()
		p.unsupported("", unsupportedClauses)
		if p.accept("where") {
			s.Where = p.expr()
		}
		if p.accept("partition", "by") {
			s.PartitionBy = p.keys()
		}
		p.unsupported("", unsupportedClauses)
		if p.is("interval") {
			s.Window = p.window()
		}
		if p.accept("group", "by") {
			s.GroupBy = p.keys()
		}
		if p.accept("having") {
			s.Having = p.expr()
		}
		if s.Window != nil && s.GroupBy != nil && p.err == nil {
			p.fail(errorf(CodeGroupInterval, "GROUP BY and WINDOW-clause can't be used together"))
		}
	}
	p.order(s)
	if p.accept("slimit") {
		s.SLimit = p.limit("soffset")
	}
	if p.accept("limit") {
		s.Limit = p.limit("offset")
	}
	p.unsupported("", unsupportedClauses)
	return s
}

// item parses one element of the select list.
func (p *parser) item() Item {
	start := p.tok.pos
	i := Item{Expr: p.argument()}
	if p.err != nil {
		return i
	}
	i.Text = Truncate(strings.TrimSpace(p.src[start:p.last]), maxItemText)
	i.Alias = p.alias()
	return i
}

// maxItemText limits the length of a column name that is derived from an expression, in bytes.
const maxItemText = 512

// alias parses an optional [AS] name. It returns the empty string if there is none.
func (p *parser) alias() string {
	if p.accept("as") || p.tok.kind == quoted || p.tok.kind == word && !p.endsItem() {
		return p.ident(maxColumnName)
	}
	return ""
}

// endsItem reports whether the current word begins the next clause.
func (p *parser) endsItem() bool {
	return isReserved(fold(p.tok.text)) || slices.ContainsFunc(unsupportedClauses, p.is)
}

// source parses the table or subquery after FROM.
func (p *parser) source() *Source {
	s := &Source{}
	if p.acceptSymbol("(") {
		s.Query = p.query()
		p.expectSymbol(")")
	} else {
		s.Table = p.tableName()
	}
	s.Alias = p.alias()
	if p.isSymbol(",") {
		p.fail(errorf(CodeNotSupported, "a query of several tables is not supported in this version"))
	}
	return s
}

// window parses INTERVAL(w[, offset]) [SLIDING(s)] [FILL(mode[, v, ...])].
func (p *parser) window() *Window {
	w := &Window{}
	p.expect("interval")
	p.expectSymbol("(")
	w.Width = p.duration()
	if p.acceptSymbol(",") {
		w.Offset = p.duration()
	}
	p.expectSymbol(")")
	if p.accept("sliding") {
		p.expectSymbol("(")
		w.Sliding = p.duration()
		p.expectSymbol(")")
		if w.Sliding.N == 0 && p.err == nil {
			p.fail(errorf(CodeOutOfRange, "Value out of range: SLIDING(%s)", w.Sliding))
		}
	}
	sliding, _ := w.Sliding.Fixed()
	if width, ok := w.Width.Fixed(); ok && sliding > width && p.err == nil {
		p.fail(errorf(CodeSliding, "SLIDING(%s) is wider than INTERVAL(%s)", w.Sliding, w.Width))
	}
	if w.Width.N == 0 && p.err == nil {
		p.fail(errorf(CodeOutOfRange, "Value out of range: INTERVAL(%s)", w.Width))
	}
	if p.accept("fill") {
		p.expectSymbol("(")
		p.fill(w)
		p.expectSymbol(")")
	}
	return w
}

var fills = [...]string{
	FillNone: "none", FillNull: "null", FillPrev: "prev", FillNext: "next", FillLinear: "linear", FillValue: "value",
}

func (p *parser) fill(w *Window) {
	for mode, name := range fills {
		if p.accept(name) {
			w.Fill = Fill(mode)
			if w.Fill == FillValue {
				p.expectSymbol(",")
				w.Values = commaList(p, p.expr)
			}
			return
		}
	}
	p.unexpected()
}

// order parses an optional ORDER BY clause into s.
func (p *parser) order(s *Select) {
	if !p.accept("order", "by") {
		return
	}
	for {
		o := Order{Expr: p.expr()}
		if p.accept("desc") {
			o.Desc = true
		} else {
			p.accept("asc")
		}
		switch {
		case p.accept("nulls", "first"):
			o.Nulls = NullsFirst
		case p.accept("nulls", "last"):
			o.Nulls = NullsLast
		}
		s.OrderBy = append(s.OrderBy, o)
		if len(s.OrderBy) > maxKeys || !p.acceptSymbol(",") {
			break
		}
	}
	p.countKeys(len(s.OrderBy))
}

// limit parses "count [OFFSET offset]" or "offset, count". The argument is the offset keyword.
func (p *parser) limit(offset string) *Limit {
	l := &Limit{Count: p.uint(math.MaxInt64)}
	switch {
	case p.accept(offset):
		l.Offset = p.uint(math.MaxInt64)
	case p.acceptSymbol(","):
		l.Offset, l.Count = l.Count, p.uint(math.MaxInt64)
	}
	return l
}

// Name returns the name of the result column: the alias if there is one, otherwise the name of the
// referenced column or the text of the expression.
func (i Item) Name() string {
	if i.Alias != "" {
		return i.Alias
	}
	if r, ok := i.Expr.(*Ref); ok {
		return r.Name
	}
	return asName(i.Text)
}

// asName converts SQL text to a column name. It converts unquoted text to lower case and removes
// the backquotes around identifiers.
func asName(written string) string {
	if !strings.ContainsAny(written, "'\"`") {
		return fold(written)
	}
	name := make([]byte, 0, len(written))
	var open byte // the quote character that is open, or zero
	for i := 0; i < len(written); i++ {
		c := written[i]
		switch {
		case open == 0 && (c == '\'' || c == '"' || c == '`'):
			open = c
		case c == open:
			open = 0
		case open == 0 && 'A' <= c && c <= 'Z':
			c |= 0x20
		case c == '\\' && open != '`' && i+1 < len(written): // an escaped quote does not end the string
			name = append(name, c)
			i++
			c = written[i]
		}
		if c != '`' || open == '\'' || open == '"' {
			name = append(name, c)
		}
	}
	return string(name)
}
