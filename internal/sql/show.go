package sql

import "strings"

// This file parses SHOW. Its table of statements also gives the right that each one requires, and
// its line in the manual.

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
	{"user databases", ShowDatabases, RightNone, "", "the names of the databases"},
	{"databases", ShowDatabases, RightNone, "", "the names of the databases"},
	{"tables", ShowTables, RightDescribe, " [LIKE 'pattern']", "tables"},
	{"stables", ShowStables, RightDescribe, " [LIKE 'pattern']", "super tables"},
	{"views", ShowViews, RightDescribe, " [LIKE 'pattern']", "views"},
	{"topics", ShowTopics, RightNone, "", "nothing; there are no subscriptions"},
	{"functions", ShowFunctions, RightNone, "", "nothing; users cannot define any"},
	{"dropped databases", ShowDroppedDatabases, RightSuper, "", "databases that UNDROP can restore"},
	{"dropped tables", ShowDroppedTables, RightWrite, "", "tables that UNDROP can restore"},
	{"deletes", ShowDeletes, RightRead, "", "DELETE statements that UNDELETE can undo"},
	{"dnodes", ShowDnodes, RightSysinfo, "", "the data hosts and the arbitrator"},
	{"mnodes", ShowMnodes, RightSysinfo, "", "the replicas of the metadata"},
	{"vgroups", ShowVgroups, RightSysinfo, "", "shards and their replication state"},
	{"vnodes", ShowVnodes, RightSysinfo, " [ON DNODE id]", "the replicas of the shards"},
	{"disk usage", ShowDiskUsage, RightSysinfo, "", "what fills the disk of each data host"},
	{"cluster alive", ShowClusterAlive, RightNone, "", "whether the cluster is available"},
	{"cluster databases", ShowClusterDatabases, RightSysinfo, "", "databases with options and state"},
	{"cluster variables", ShowClusterVariables, RightSysinfo, "", "the cluster settings, with their sources"},
	{"cluster", ShowCluster, RightSysinfo, "", "the cluster's identity and level"},
	{"local variables", ShowVariables, RightSysinfo, "", "the settings of the connected host"},
	{"variables", ShowVariables, RightSysinfo, "", "the settings of the connected host"},
	{"dnode", ShowDnodeVariables, RightSysinfo, " id VARIABLES", "the settings of one data host"},
	{"users", ShowUsers, RightNone, "", "accounts"},
	{"user privileges", ShowGrants, RightNone, "", "the privileges of users"},
	{"grants", ShowGrants, RightNone, "", "the privileges of users"},
	{"arbitrators", ShowArbitrators, RightSysinfo, "", "the arbitrator and its spare"},
	{"failovers", ShowFailovers, RightSysinfo, "", "changes of master, with their causes"},
	{"alarms", ShowAlarms, RightSysinfo, "", "active alarms of the cluster"},
	{"value alarms", ShowValueAlarms, RightNone, "", "active alarms on values"},
	{"alarm rules", ShowAlarmRules, RightNone, "", "alarms on values, with their statements"},
	{"leases", ShowLeases, RightSysinfo, "", "leases, with their holders and tokens"},
	{"queries", ShowQueries, RightNone, "", "running queries"},
	{"senders", ShowSenders, RightNone, "", "writers, with rates and rejected samples"},
	{"streams", ShowStreams, RightNone, "", "streams, with their lag and errors"},
	{"transactions", ShowTransactions, RightSysinfo, "", "cluster changes and stored jobs"},
	{"balance plan", ShowBalancePlan, RightSysinfo, "", "planned moves, with reasons and times"},
	{"placement", ShowPlacement, RightSysinfo, "", "the site and role of each data host"},
	{"replication mode", ShowReplicationMode, RightSysinfo, "", "whether each database is in sync"},
	{"replications", ShowPipes, RightSysinfo, "", "pipes to other clusters, with status"},
	{"pipes", ShowPipes, RightSysinfo, "", "pipes to other clusters, with status"},
	{"replication streams", ShowReplicationStreams, RightSysinfo, "", "progress of each pipe at each vgroup"},
	{"replication tasks", ShowReplicationTasks, RightSysinfo, "", "pending, failed and recent batches"},
	{"replication metrics", ShowReplicationMetrics, RightSysinfo, " [LAST 30s]", "batches, lag and rows of each pipe"},
	{"replication skips", ShowReplicationSkips, RightSysinfo, "", "tasks skipped with SKIP PIPE"},
	{"replication databases", ShowReplicationDatabases, RightSysinfo, "", "pipes, schema owner and READONLY of each"},
	{"replication sources", ShowReplicationSources, RightSysinfo, "", "incoming pipes and their progress"},
	{"replication sites", ShowReplicationSites, RightSysinfo, "", "contact, lag and bytes of each source"},
	{"arbgroups", ShowArbgroups, RightSysinfo, "", ""},
	{"create database", ShowCreateDatabase, RightDescribe, " db", "the options of a database"},
	{"create stable", ShowCreateStable, RightDescribe, " stable", "its current definition as a statement"},
	{"create table", ShowCreateTable, RightRead, " table", "the same for any table"}, // RightRead, because the output includes tag values
	{"create view", ShowCreateView, RightRead, " view", "the same for a view"},
	{"summaries from", ShowSummaries, RightRead, " table", "where streams summarize its fields"},
	{"tags from", ShowTags, RightRead, " table", "its tags, with their values"},
}

// inDatabase reports whether k lists the contents of one database and therefore accepts a database
// prefix, as in SHOW db.TABLES.
func (k ShowKind) inDatabase() bool {
	return k == ShowTables || k == ShowStables || k == ShowViews || k == ShowVgroups || k == ShowDroppedTables || k == ShowDeletes
}

// show parses the rest of a SHOW statement.
func (p *parser) show() Statement {
	if p.accept("table", "tags") {
		return p.showTableTags()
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

	p.unsupported("SHOW ", unsupportedShow)
	before := p.mark()
	s.Kind = p.showKind()
	wrongDatabase := inDatabase && !s.Kind.inDatabase()
	wrongFilter := (s.Normal || s.Child) && s.Kind != ShowTables
	if s.Kind == 0 || wrongDatabase || wrongFilter {
		p.reset(before)
		p.unexpected()
	}

	switch s.Kind {
	case ShowTables, ShowStables, ShowViews:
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
	case ShowCreateTable, ShowCreateStable, ShowCreateView:
		s.Table = p.tableName()
	case ShowTags, ShowSummaries:
		s.Table = p.tableFromDatabase()
	}

	if p.is("like") {
		p.fail(Unsupported(clip(s.String()) + " with LIKE"))
	}
	return s
}

// showTableTags parses the rest of SHOW TABLE TAGS [tag, ...] FROM t as the equivalent query.
func (p *parser) showTableTags() *Select {
	s := &Select{Tags: true, Items: []Item{{Expr: &Star{}, Text: "*"}}}
	if !p.is("from") {
		s.Items = p.items()
	}
	p.expect("from")
	s.From = &Source{Table: p.tableFromDatabase()}
	return s
}

// tableFromDatabase parses [db.]t or t FROM db.
func (p *parser) tableFromDatabase() TableName {
	t := p.tableName()
	if t.Database == "" && p.accept("from") {
		t.Database = p.ident(MaxDatabaseName)
	}
	return t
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
