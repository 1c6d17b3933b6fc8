package sql

import (
	"math"
	"slices"
	"strings"
)

// This file parses SELECT and SHOW. It accepts some forms that this version does not run, such as
// subqueries and FILL; the executor rejects those. The shows table also gives the right that each
// SHOW requires, and its line in the manual.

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

// shows lists the SHOW statements for the parser and the manual. If one entry's words
// are a prefix of another's, the longer comes first. If a kind has several spellings,
// the last one is printed.
var shows = []struct {
	words string // the keywords after SHOW
	kind  ShowKind
	right Right  // RightNone if the result lists only objects visible to the account
	args  string // for the manual: the syntax after words
	lists string // for the manual; empty if this version does not run the statement
}{
	{"databases", ShowDatabases, RightNone, "", "the names of the databases"},
	{"tables", ShowTables, RightDescribe, " [LIKE 'pattern']", "tables"},
	{"stables", ShowStables, RightDescribe, " [LIKE 'pattern']", "super tables"},
	{"dropped databases", ShowDroppedDatabases, RightSuper, "", "databases that UNDROP can restore"},
	{"dropped tables", ShowDroppedTables, RightWrite, "", "tables that UNDROP can restore"},
	{"dnodes", ShowDnodes, RightSysinfo, "", "the data hosts and the arbitrator"},
	{"mnodes", ShowMnodes, RightSysinfo, "", "the replicas of the metadata"},
	{"vgroups", ShowVgroups, RightSysinfo, "", "shards and their replication state"},
	{"vnodes", ShowVnodes, RightSysinfo, "", ""},
	{"cluster alive", ShowClusterAlive, RightNone, "", "whether the cluster is available"},
	{"cluster databases", ShowClusterDatabases, RightSysinfo, "", "databases with options and state"},
	{"cluster variables", ShowClusterVariables, RightSysinfo, "", "settings that all hosts must share"},
	{"cluster", ShowCluster, RightSysinfo, "", "the cluster's identity and level"},
	{"variables", ShowVariables, RightSysinfo, "", "the settings of the connected host"},
	{"dnode", ShowDnodeVariables, RightSysinfo, "", ""},
	{"users", ShowUsers, RightNone, "", "accounts"},
	{"user privileges", ShowGrants, RightNone, "", "the privileges of users"},
	{"grants", ShowGrants, RightNone, "", "the privileges of users"},
	{"failovers", ShowFailovers, RightSysinfo, "", "changes of master, with their causes"},
	{"alarms", ShowAlarms, RightSysinfo, "", "active alarms"},
	{"transactions", ShowTransactions, RightSysinfo, "", "cluster changes in progress"},
	{"balance plan", ShowBalancePlan, RightSysinfo, "", "planned moves, with reasons and times"},
	{"replications", ShowPipes, RightSysinfo, "", "pipes to other clusters, with status"},
	{"pipes", ShowPipes, RightSysinfo, "", "pipes to other clusters, with status"},
	{"replication streams", ShowReplicationStreams, RightSysinfo, "", "progress of each pipe at each vgroup"},
	{"replication tasks", ShowReplicationTasks, RightSysinfo, "", "pending, failed and recent batches"},
	{"replication metrics", ShowReplicationMetrics, RightSysinfo, " [LAST 30s]", "batches, lag and rows of each pipe"},
	{"replication skips", ShowReplicationSkips, RightSysinfo, "", "tasks skipped with SKIP PIPE"},
	{"replication databases", ShowReplicationDatabases, RightSysinfo, "", "pipes, schema owner and READONLY of each"},
	{"replication sources", ShowReplicationSources, RightSysinfo, "", "incoming pipes and their progress"},
	{"arbgroups", ShowArbgroups, RightSysinfo, "", ""},
	{"create database", ShowCreateDatabase, RightDescribe, " db", "the options of a database"},
	{"create stable", ShowCreateStable, RightDescribe, " stable", "its current definition as a statement"},
	{"create table", ShowCreateTable, RightRead, " table", "the same for any table"}, // RightRead, because the output includes tag values
	{"tags from", ShowTags, RightRead, " table", "its tags, with their values"},
}

// inDatabase reports whether k lists the contents of one database and therefore accepts a database
// prefix, as in SHOW db.TABLES.
func (k ShowKind) inDatabase() bool {
	return k == ShowTables || k == ShowStables || k == ShowVgroups || k == ShowDroppedTables
}

// show parses the rest of a SHOW statement.
func (p *parser) show() Statement {
	if p.accept("table", "tags", "from") {
		return &Select{Tags: true, Items: []Item{{Expr: &Star{}, Text: "*"}}, From: &Source{Table: p.tableName()}}
	}
	s := &Show{}
	if !p.beforeDot() {
		s.Normal = p.accept("normal")
		s.Child = !s.Normal && p.accept("child")
	}
	inDatabase := p.beforeDot()
	if inDatabase {
		s.Database = p.ident(MaxDatabaseName)
		p.expectSymbol(".")
	}
	before := p.mark()
	s.Kind = p.showKind()
	if inDatabase && !s.Kind.inDatabase() || (s.Normal || s.Child) && s.Kind != ShowTables {
		p.reset(before)
		p.unexpected()
	} else if s.Kind == 0 {
		p.unsupported("SHOW ", unsupportedShow)
		p.unexpected()
	}
	switch s.Kind {
	case ShowTables, ShowStables:
		if p.accept("like") {
			s.Like = p.stringLit()
		}
	case ShowReplicationMetrics:
		s.Last = p.lastSpan()
	case ShowVnodes:
		if p.accept("on") {
			p.expect("dnode")
			s.Dnode = p.id()
		}
	case ShowDnodeVariables:
		s.Dnode = p.id()
		p.expect("variables")
	case ShowCreateDatabase:
		s.Database = p.ident(MaxDatabaseName)
	case ShowCreateTable, ShowCreateStable, ShowTags:
		s.Table = p.tableName()
	}
	return s
}

// beforeDot reports whether a dot follows the current token.
func (p *parser) beforeDot() bool {
	defer p.reset(p.mark())
	p.advance()
	return p.isSymbol(".")
}

// showKind parses the keywords after SHOW and returns their kind, or zero if none match.
func (p *parser) showKind() ShowKind {
	for _, s := range shows {
		if p.accept(strings.Fields(s.words)...) {
			return s.kind
		}
	}
	return 0
}
