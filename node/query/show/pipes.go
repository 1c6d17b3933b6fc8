package show

import (
	"context"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file formats the results of SHOW PIPES and SHOW REPLICATION, and keeps no state. A pipe
// replicates databases to another cluster, the sink. Settings and skipped entries come from the
// metadata, and progress comes from a survey of all hosts. A stream is the part of a pipe for one
// vgroup. A task is a range of a stream's log entries, named by the vgroup and the first index.
// The runway is how long the WAL can be retained for a stream at the current write rate.

var (
	pipeColumn     = varchar("pipe", sql.MaxPipeName)
	vgroupColumn   = column("vgroup_id", col.TypeInt)
	taskColumn     = varchar("task", 32)
	stateColumn    = varchar("state", 8)
	statusColumn   = varchar("status", 11)
	sinkColumn     = varchar("sink", 4096)
	refusalsColumn = varchar("refusals", 5)
	noteColumn     = varchar("note", 4096)
)

// showReplication answers SHOW PIPES and SHOW REPLICATION, without the rows about databases that the
// account may not see.
func (l *Lister) showReplication(ctx context.Context, s access.Session, q *sql.Show) (*route.Part, error) {
	view, u := l.config.Cluster.View(), l.config.Access.UserOf(s)
	if len(view.Pipes) == 0 && (q.Kind == sql.ShowReplicationTasks || q.Kind == sql.ShowReplicationMetrics) {
		return nil, &meta.Error{Code: errcode.Invalid, Text: meta.NoPipes}
	}

	maySee := func(database string) bool { return u.MaySee(database, "", "") }
	survey := func() client.Replication {
		window, _ := q.Last.Fixed()
		return l.config.Pipes.ClusterStatus(ctx, window, q.Kind == sql.ShowReplicationTasks)
	}

	var t *route.Part
	switch q.Kind {
	case sql.ShowReplicationDatabases:
		t = listReplicated(view, l.Databases(s))
	case sql.ShowReplicationSkips:
		t = listSkips(view.Skips, maySee)
	case sql.ShowReplicationSources:
		t = listSources(survey().Sources, maySee)
	case sql.ShowReplicationSites:
		t = listIncoming(survey().Incoming, maySee)
	case sql.ShowReplicationStreams:
		t = listStreams(survey().Pipes, maySee)
	case sql.ShowReplicationTasks:
		t = listTasks(survey().Pipes, maySee)
	case sql.ShowReplicationMetrics:
		t = listMetrics(survey().Pipes)
	default:
		t = listPipes(survey().Pipes, view, u)
	}
	return t, nil
}

// listPipes shows the account at the sink only to a super user, and masks the databases that u may not see.
func listPipes(pipes []client.Pipe, view *meta.View, u meta.User) *route.Part {
	masker := view.Masker(u.Name)
	t := route.NewPart(varchar("name", sql.MaxPipeName), stateColumn, statusColumn, sinkColumn, varchar("sink_cluster", 20),
		varchar("databases", 4096), refusalsColumn, bigint("runway_seconds"), noteColumn, createTime, varchar("sink_user", 24),
		column("copies_users", col.TypeTinyInt), varchar("sink_suffix", 32), column("removals", col.TypeTinyInt),
		bigint("interval_seconds"))
	for _, p := range pipes {
		stored, _ := view.Pipe(p.Name)
		shown := meta.Pipe{All: stored.All}
		for _, name := range stored.Databases {
			shown.Databases = append(shown.Databases, masker.Name(name))
		}
		var user col.Value
		if u.Super {
			user = text(stored.Sink.User)
		}
		t.AddRow(text(p.Name), text(p.State), text(p.Status), text(strings.Join(p.Sink, ",")), text(p.SinkCluster),
			text(shown.DatabaseList()), text(p.Refused()), integerOrNull(p.RunwaySeconds), text(masker.PipeText(p.Note)),
			timeOrNull(p.Created), user, zeroOrOne(stored.Users), text(stored.Suffix), zeroOrOne(!stored.NoRemovals),
			integer(int64(stored.Sink.Interval.Seconds())))
	}
	return t
}

func listStreams(pipes []client.Pipe, maySee func(string) bool) *route.Part {
	t := route.NewPart(pipeColumn, databaseName, vgroupColumn, taskColumn, stateColumn, statusColumn, varchar("source", 134), sinkColumn,
		bigint("current"), bigint("latest"), bigint("diff"), refusalsColumn, column("resync_percent", col.TypeInt), bigint("resynced_rows"),
		bigint("runway_seconds"), noteColumn, column("lingering", col.TypeTinyInt))
	for _, p := range pipes {
		for _, x := range p.Streams {
			if !maySee(x.Database) {
				continue
			}
			var current, latest, diff col.Value // NULL unless a leader has reported them
			if x.Source != "" {
				current, latest, diff = integer(int64(x.Current)), integer(int64(x.Latest)), integer(int64(x.Diff))
			}
			t.AddRow(text(p.Name), text(x.Database), integer(int64(x.Vgroup)), text(x.Task), text(x.State), text(x.Status),
				text(x.Source), text(strings.Join(p.Sink, ",")), current, latest, diff, text(x.Refused()),
				integerOrNull(x.ResyncPercent), integer(x.ResyncedRows), integerOrNull(x.RunwaySeconds), text(x.Note),
				zeroOrOne(x.Lingering))
		}
	}
	return t
}

func listTasks(pipes []client.Pipe, maySee func(string) bool) *route.Part {
	t := route.NewPart(pipeColumn, databaseName, vgroupColumn, taskColumn, varchar("kind", 8), stateColumn, bigint("last_entry"),
		bigint("rows"), column("end_time", col.TypeTimestamp), column("duration_ms", col.TypeDouble), varchar("details", 4096))
	for _, p := range pipes {
		for _, x := range p.Tasks {
			var rows, took col.Value
			if !x.Ended.IsZero() {
				rows, took = integer(x.Rows), doubleValue(x.Milliseconds)
			}
			if maySee(x.Database) {
				t.AddRow(text(p.Name), text(x.Database), integer(int64(x.Vgroup)), text(x.Task), text(x.Kind), text(x.State),
					integer(int64(x.Last)), rows, timeOrNull(x.Ended), took, text(x.Details))
			}
		}
	}
	return t
}

func listMetrics(pipes []client.Pipe) *route.Part {
	t := route.NewPart(pipeColumn, bigint("tasks"), column("mean_ms", col.TypeDouble), column("lag_ms", col.TypeDouble),
		bigint("bytes"), bigint("sent_rows"), bigint("stored_rows"), bigint("filtered_rows"), bigint("resynced_rows"),
		bigint("too_old_rows"), bigint("dropped_rows"), bigint("skipped_rows"), bigint("conflict_rows"))
	for _, p := range pipes {
		m := p.Metrics
		t.AddRow(text(p.Name), integer(m.Tasks), doubleValue(m.MeanMs), doubleValue(m.LagMs), integer(m.Bytes), integer(m.Sent),
			integer(m.Stored), integer(m.Filtered), integer(m.Resynced),
			integer(m.TooOld), integer(m.Dropped), integer(m.Skipped), integer(m.Conflicts))
	}
	return t
}

func listSources(sources []client.PipeSource, maySee func(string) bool) *route.Part {
	t := route.NewPart(pipeColumn, varchar("source_cluster", 20), varchar("source", 134), databaseName, vgroupColumn, bigint("current"),
		column("last_delivery", col.TypeTimestamp), column("connected", col.TypeTinyInt))
	for _, x := range sources {
		if maySee(x.Database) {
			t.AddRow(text(x.Pipe), text(x.Cluster), text(x.From), text(x.Database), integer(int64(x.Vgroup)), integer(int64(x.Current)),
				timeOrNull(x.Delivered), zeroOrOne(x.Connected))
		}
	}
	return t
}

func listIncoming(databases []client.IncomingDatabase, maySee func(string) bool) *route.Part {
	t := route.NewPart(databaseName, varchar("state", 9), column("last_contact", col.TypeTimestamp), bigint("lag_seconds"), bigint("bytes"),
		bigint("interval_seconds"), pipeColumn, varchar("source_cluster", 20), varchar("source", 134),
		varchar("health", 8), varchar("alarms", 512), varchar("version", 40))
	for _, x := range databases {
		if maySee(x.Database) {
			t.AddRow(text(x.Database), text(x.State), timeOrNull(x.LastContact), integerOrNull(x.LagSeconds), integer(x.Bytes),
				integer(x.IntervalSeconds), text(x.Pipe), text(x.Cluster), text(x.From),
				text(x.Health.Level), text(strings.Join(x.Health.Alarms, ",")), text(x.Health.Version))
		}
	}
	return t
}

// listReplicated lists the replication settings of databases. The column enabled is 1 if a
// pipe includes the database, and replicate shows the database's own REPLICATE option.
func listReplicated(view *meta.View, databases []meta.Database) *route.Part {
	t := route.NewPart(databaseName, column("enabled", col.TypeTinyInt), varchar("pipes", 4096), replicateColumn,
		varchar("schema_owner", 300), column("readonly", col.TypeTinyInt))
	for _, db := range databases {
		var names []string
		for _, p := range view.PipesOf(db.Name) {
			names = append(names, p.Name)
		}
		owner := "local"
		if !view.OwnsSchema(db.Name) {
			owner = view.SchemaOwner(db.Name).String()
		}
		t.AddRow(text(db.Name), zeroOrOne(names != nil), text(strings.Join(names, ",")), zeroOrOne(!db.NoReplicate),
			text(owner), zeroOrOne(db.ReadOnly))
	}
	return t
}

var replicateColumn = column("replicate", col.TypeTinyInt)

func listSkips(skips []meta.Skip, maySee func(string) bool) *route.Part {
	t := route.NewPart(pipeColumn, databaseName, vgroupColumn, taskColumn, stateColumn, bigint("last_entry"), tableName,
		varchar("user", 24), column("skip_time", col.TypeTimestamp), varchar("reason", 512), varchar("export", 512))
	for _, k := range skips {
		if maySee(k.Database) {
			t.AddRow(text(k.Pipe), text(k.Database), idOrNull(k.Group), text(fmt.Sprintf("%d-%d", k.Group, k.First)), text("SKIPPED"),
				integer(int64(k.Last)), text(k.Table), text(k.User), timeOrNull(k.At), text(k.Reason), text(exportQuery(k)))
		}
	}
	return t
}

// exportQuery returns a query whose result includes the skipped rows. If they may be in any table
// of the vgroup, the query lists those tables instead.
func exportQuery(k meta.Skip) string {
	if k.Table == "" {
		return fmt.Sprintf("SELECT table_name FROM information_schema.ins_tables WHERE db_name = %s AND vgroup_id = %d",
			text(k.Database).SQL(), k.Group)
	}
	return "SELECT tbname, * FROM " + sql.TableName{Database: k.Database, Name: k.Table}.String()
}
