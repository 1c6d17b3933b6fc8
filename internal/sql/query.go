package sql

import (
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file parses queries, and names the columns of their results. window.go parses the window
// clauses and RANGE.

// Limits on the size of a statement. Every side of a join contains a table or a SELECT, so they
// also bound the depth of joins.
const (
	maxTables  = 64
	maxSelects = 128
)

// clauseWords begin a clause but are not reserved. They are aliases only after AS.
var clauseWords = []string{
	"session", "state_window", "event_window", "count_window", "anomaly_window",
	"inner", "left", "right", "full", "cross", "natural", "asof", "on", "range", "every", "except", "intersect",
}

// query parses a SELECT or a UNION.
func (p *parser) query() *Select {
	p.nest("query")
	defer p.unnest()
	parenthesized := p.isSymbol("(")
	s := p.branch()
	if p.is("union") {
		return p.union(s)
	}
	if !parenthesized {
		p.orderAndLimits(s)
	} else {
		p.unsupported("a query in parentheses followed by ", []string{"order by", "slimit", "limit"})
	}
	return s
}

// union parses the rest of a UNION after its first branch.
func (p *parser) union(first *Select) *Select {
	s := &Select{Unions: []Union{{Query: first}}}
	for p.accept("union") {
		s.Unions = append(s.Unions, Union{All: p.accept("all"), Query: p.branch()})
	}
	p.orderAndLimits(s)
	return s
}

// branch parses a query in parentheses, or a SELECT up to its ORDER BY.
func (p *parser) branch() *Select {
	if p.isSymbol("(") {
		return inParentheses(p, p.query)
	}
	p.expect("select")
	p.selects++
	if p.selects > maxSelects {
		p.fail(errorf(errcode.Syntax, "more than %d SELECTs in one statement", maxSelects))
	}
	s := &Select{Distinct: !p.acceptModifier("all") && p.accept("distinct"), Tags: p.accept("tags"), Stored: p.stored}
	s.Items = p.items()
	if p.accept("from") {
		s.From = p.sources()
		p.filtersAndGroups(s)
	} else {
		p.unsupported("SELECT without FROM but with ", []string{"where"})
	}
	p.unsupported("", []string{"anomaly_window", "except", "intersect", "isnull", "notnull", "surround"})
	return s
}

// filtersAndGroups parses the clauses from WHERE to HAVING into s.
func (p *parser) filtersAndGroups(s *Select) {
	if p.accept("where") {
		s.Where = p.expr()
	}
	if p.accept("partition", "by") {
		s.PartitionBy = p.keys(p.partitionKey)
	}
	if p.accept("range") {
		s.Interp = p.interp()
	} else {
		p.unsupported("INTERP without RANGE but with ", []string{"every"})
		s.Window = p.window()
	}
	if p.accept("group", "by") {
		s.GroupBy = p.keys(p.expr)
	}
	if p.accept("having") {
		s.Having = p.expr()
	}
	if s.Window != nil && s.GroupBy != nil {
		p.fail(errorf(errcode.GroupInterval, "GROUP BY and WINDOW-clause can't be used together: write PARTITION BY before the window"))
	}
}

// partitionKey parses a key of PARTITION BY and discards its alias.
func (p *parser) partitionKey() Expr {
	e := p.expr()
	p.alias()
	return e
}

// orderAndLimits parses ORDER BY, SLIMIT and LIMIT into s.
func (p *parser) orderAndLimits(s *Select) {
	p.order(s)
	if p.accept("slimit") {
		s.SLimit = p.limit("soffset")
	}
	if p.accept("limit") {
		s.Limit = p.limit("offset")
	}
}

// explain parses the rest of EXPLAIN. TDengine's options VERBOSE and RATIO have no effect.
func (p *parser) explain() Statement {
	s := &Explain{Analyze: p.accept("analyze")}
	for p.accept("verbose") || p.accept("ratio") {
		if p.tok.kind == decimal || p.is("true") || p.is("false") {
			p.advance()
		}
	}
	p.unsupported("EXPLAIN ", []string{"insert", "delete"})
	s.Query = p.query()
	return s
}

// beforeInsertSelect reports whether SELECT follows the table and columns of an INSERT.
func (p *parser) beforeInsertSelect() bool {
	defer p.reset(p.mark())
	for p.tok.kind != end && !p.is("values") && !p.is("using") && !p.is("select") {
		p.advance()
	}
	return p.is("select")
}

// insertSelect parses the rest of INSERT INTO ... SELECT.
func (p *parser) insertSelect() Statement {
	s := &InsertSelect{Table: p.tableName()}
	if next := p.peek(); p.isSymbol("(") && !next.is("select") && next.kind != symbol {
		s.Columns = p.columnIdents()
	}
	s.Query = p.query()
	return s
}

// items parses the select list.
func (p *parser) items() []Item {
	items, limit := []Item{p.item()}, NarrowColumns
	if p.fragment {
		limit += MaxColumns + MaxTags // an expanded *
	}
	for len(items) <= limit && p.acceptSymbol(",") {
		items = append(items, p.item())
	}
	if len(items) > limit {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: more than %d columns in a result", limit))
	}
	return items
}

// item parses one element of the select list.
func (p *parser) item() Item {
	start := p.tok.pos
	i := Item{Expr: p.argument()}
	if p.err != nil {
		return i
	}
	i.Text = printable.Truncate(strings.TrimSpace(p.src[start:p.last]), maxItemText)
	i.Alias = p.alias()
	return i
}

// maxItemText limits the length of a column name that is derived from an expression, in bytes.
const maxItemText = 512

// alias parses an optional [AS] name. It returns the empty string if there is none.
func (p *parser) alias() string {
	if p.accept("as") || p.tok.kind == quoted {
		if p.tok.kind == text {
			p.fail(errorf(errcode.NotSupported, "a string as an alias is not supported in this version: use backquotes"))
		}
		return p.columnIdent()
	}
	if p.tok.kind == word && !p.endsItem() {
		p.bareAlias = p.tok
		return p.columnIdent()
	}
	return ""
}

// endsItem reports whether the current word begins the next clause.
func (p *parser) endsItem() bool {
	return isReserved(fold(p.tok.text)) || slices.ContainsFunc(clauseWords, p.is)
}

// sources parses the list after FROM. A comma binds less tightly than JOIN.
func (p *parser) sources() *Source {
	s := p.joins()
	for p.acceptSymbol(",") {
		s = &Source{Join: &Join{Left: s, Right: p.joins()}}
	}
	return s
}

// joins parses a source and the joins that follow it, which are left-associative.
func (p *parser) joins() *Source {
	s := p.source()
	for {
		kind, ok := p.joinKind()
		if !ok {
			return s
		}
		j := &Join{Kind: kind, Left: s, Right: p.source()}
		p.unsupported("JOIN ... ", []string{"using"})
		if kind != JoinInner || p.is("on") {
			p.expect("on")
			j.On = p.expr()
		}
		s = &Source{Join: j}
	}
}

var joinWords = [...]string{JoinInner: "inner", JoinLeft: "left", JoinRight: "right", JoinFull: "full"}

// joinKind parses the keywords of a join, and reports whether there is one.
func (p *parser) joinKind() (JoinKind, bool) {
	kind := slices.IndexFunc(joinWords[:], p.is)
	if kind >= 0 {
		p.advance()
	}
	if slices.ContainsFunc([]string{"asof", "window", "semi", "anti", "cross", "natural"}, p.is) {
		p.fail(Unsupported(strings.ToUpper(p.tok.text) + " JOIN"))
	}
	if kind < 0 {
		return JoinInner, p.accept("join")
	}
	if JoinKind(kind) != JoinInner {
		p.accept("outer")
	}
	p.expect("join")
	return JoinKind(kind), true
}

// source parses a table or a subquery with its alias, or a join in parentheses.
func (p *parser) source() *Source {
	if p.isSymbol("(") {
		s := inParentheses(p, p.nestedSource)
		if s.Join == nil && s.Alias == "" {
			s.Alias = p.alias()
		}
		return s
	}
	p.tables++
	if p.tables > maxTables {
		p.fail(errorf(errcode.Syntax, "more than %d tables in one query", maxTables))
	}
	if p.tableStarts != nil {
		p.tableStarts = append(p.tableStarts, p.tok.pos)
	}
	table := p.tableName()
	if table.Database == "" && p.isSymbol("*") {
		p.fail(errorf(errcode.Syntax, "syntax error near %s*: write a database pattern in backquotes, as in `%[1]s*`.table",
			clip(table.Name)))
	}
	return &Source{Table: table, Alias: p.alias()}
}

// nestedSource parses the contents of parentheses in FROM.
func (p *parser) nestedSource() *Source {
	if p.is("select") {
		return &Source{Query: p.query()}
	}
	p.nest("FROM")
	defer p.unnest()
	s := p.sources()
	if s.Query != nil && s.Alias == "" && p.is("union") { // FROM ((SELECT ...) UNION ...)
		s.Query = p.union(s.Query)
	}
	return s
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
		if len(s.OrderBy) > p.scaled(maxKeys) || !p.acceptSymbol(",") {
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
