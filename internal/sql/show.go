package sql

import "strings"

// shows lists the SHOW statements for the parser and the manual. If one entry's words
// are a prefix of another's, the longer comes first. If a kind has several spellings,
// the last one is printed.
var shows = []struct {
	words string // after SHOW
	kind  ShowKind
	right Right  // RightNone if the answer holds only what the account may know
	args  string // for the manual: the syntax after words
	lists string // for the manual; empty if this version does not run the statement
}{
	{"databases", ShowDatabases, RightNone, "", "the names of the databases"},
	{"tables", ShowTables, RightSee, " [LIKE 'pattern']", "tables"},
	{"stables", ShowStables, RightSee, " [LIKE 'pattern']", "super tables"},
	{"dropped databases", ShowDroppedDatabases, RightSuper, "", "databases that UNDROP can bring back"},
	{"dropped tables", ShowDroppedTables, RightWrite, "", "tables that UNDROP can bring back"},
	{"dnodes", ShowDnodes, RightSysinfo, "", "the data hosts and the arbitrator"},
	{"mnodes", ShowMnodes, RightSysinfo, "", "the replicas of the metadata"},
	{"vgroups", ShowVgroups, RightSysinfo, "", "shards, and how safe their rows are"},
	{"vnodes", ShowVnodes, RightSysinfo, "", ""},
	{"cluster alive", ShowClusterAlive, RightNone, "", "whether the cluster serves"},
	{"cluster databases", ShowClusterDatabases, RightSysinfo, "", "databases with options and state"},
	{"cluster variables", ShowClusterVariables, RightSysinfo, "", "settings that all hosts must share"},
	{"cluster", ShowCluster, RightSysinfo, "", "the cluster's identity and level"},
	{"variables", ShowVariables, RightSysinfo, "", "the settings of the host that answers"},
	{"dnode", ShowDnodeVariables, RightSysinfo, "", ""},
	{"users", ShowUsers, RightNone, "", "accounts"},
	{"user privileges", ShowGrants, RightNone, "", "who may read and write what"},
	{"grants", ShowGrants, RightNone, "", "who may read and write what"},
	{"failovers", ShowFailovers, RightSysinfo, "", "changes of master, with their causes"},
	{"alarms", ShowAlarms, RightSysinfo, "", "what is wrong now"},
	{"transactions", ShowTransactions, RightSysinfo, "", "changes of the cluster under way"},
	{"balance plan", ShowBalancePlan, RightSysinfo, "", "what balancing moves next, why and when"},
	{"replications", ShowPipes, RightSysinfo, "", "pipes to other clusters, and how they do"},
	{"pipes", ShowPipes, RightSysinfo, "", "pipes to other clusters, and how they do"},
	{"replication streams", ShowReplicationStreams, RightSysinfo, "", "how far each pipe is at each vgroup"},
	{"replication tasks", ShowReplicationTasks, RightSysinfo, "", "pending, failed and recent batches"},
	{"replication metrics", ShowReplicationMetrics, RightSysinfo, " [LAST 30s]", "batches, lag and rows of each pipe"},
	{"replication skips", ShowReplicationSkips, RightSysinfo, "", "all that SKIP PIPE has passed over"},
	{"replication databases", ShowReplicationDatabases, RightSysinfo, "", "pipes, schema owner and READONLY of each"},
	{"replication sources", ShowReplicationSources, RightSysinfo, "", "who ships to this cluster, and how far"},
	{"arbgroups", ShowArbgroups, RightSysinfo, "", ""},
	{"create database", ShowCreateDatabase, RightSee, " db", "the options of a database"},
	{"create stable", ShowCreateStable, RightSee, " stable", "the statement that makes it as it is now"},
	{"create table", ShowCreateTable, RightRead, " table", "the same for any table"}, // it has the values of tags
	{"tags from", ShowTags, RightRead, " table", "its tags, with their values"},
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
		if p.accept(strings.Fields(s.words)...) {
			return s.kind
		}
	}
	return 0
}
