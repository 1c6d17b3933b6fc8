package sql

// shows maps the words after SHOW to what is listed, and to what it takes to see
// it: nothing where an answer holds only what its reader may know. The longer of
// two that begin alike comes first, and the spelling that is printed last.
var shows = []struct {
	words []string
	kind  ShowKind
	right Right
}{
	{[]string{"databases"}, ShowDatabases, RightNone},
	{[]string{"tables"}, ShowTables, RightSee},
	{[]string{"stables"}, ShowStables, RightSee},
	{[]string{"dropped", "databases"}, ShowDroppedDatabases, RightSuper},
	{[]string{"dropped", "tables"}, ShowDroppedTables, RightWrite},
	{[]string{"dnodes"}, ShowDnodes, RightSysinfo},
	{[]string{"mnodes"}, ShowMnodes, RightSysinfo},
	{[]string{"vgroups"}, ShowVgroups, RightSysinfo},
	{[]string{"vnodes"}, ShowVnodes, RightSysinfo},
	{[]string{"cluster", "alive"}, ShowClusterAlive, RightNone},
	{[]string{"cluster", "databases"}, ShowClusterDatabases, RightSysinfo},
	{[]string{"cluster", "variables"}, ShowClusterVariables, RightSysinfo},
	{[]string{"cluster"}, ShowCluster, RightSysinfo},
	{[]string{"variables"}, ShowVariables, RightSysinfo},
	{[]string{"dnode"}, ShowDnodeVariables, RightSysinfo},
	{[]string{"users"}, ShowUsers, RightNone},
	{[]string{"user", "privileges"}, ShowGrants, RightNone},
	{[]string{"grants"}, ShowGrants, RightNone},
	{[]string{"failovers"}, ShowFailovers, RightSysinfo},
	{[]string{"alarms"}, ShowAlarms, RightSysinfo},
	{[]string{"transactions"}, ShowTransactions, RightSysinfo},
	{[]string{"balance", "plan"}, ShowBalancePlan, RightSysinfo},
	{[]string{"replications"}, ShowPipes, RightSysinfo},
	{[]string{"pipes"}, ShowPipes, RightSysinfo},
	{[]string{"replication", "streams"}, ShowReplicationStreams, RightSysinfo},
	{[]string{"replication", "tasks"}, ShowReplicationTasks, RightSysinfo},
	{[]string{"replication", "metrics"}, ShowReplicationMetrics, RightSysinfo},
	{[]string{"replication", "skips"}, ShowReplicationSkips, RightSysinfo},
	{[]string{"replication", "databases"}, ShowReplicationDatabases, RightSysinfo},
	{[]string{"replication", "sources"}, ShowReplicationSources, RightSysinfo},
	{[]string{"arbgroups"}, ShowArbgroups, RightSysinfo},
	{[]string{"create", "database"}, ShowCreateDatabase, RightSee},
	{[]string{"create", "stable"}, ShowCreateStable, RightSee},
	{[]string{"create", "table"}, ShowCreateTable, RightRead}, // it has the values of tags
	{[]string{"tags", "from"}, ShowTags, RightRead},
}

// inDatabase reports whether k lists what is in one database, so that SHOW
// db.TABLES may say which.
func (k ShowKind) inDatabase() bool {
	return k == ShowTables || k == ShowStables || k == ShowVgroups || k == ShowDroppedTables
}

// show reads what follows SHOW.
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
		p.unsupported("SHOW ", laterShow)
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

// showKind reads the words that say what is listed, zero if there are none.
func (p *parser) showKind() ShowKind {
	for _, s := range shows {
		if p.accept(s.words...) {
			return s.kind
		}
	}
	return 0
}
