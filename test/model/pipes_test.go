package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// With pipes, a run has two clusters and one model. The steps send
// their statements to run.cluster, which must equal the model after each step.
// The remote cluster must become equal to it, except during an outage.

// pipes is the state of a run with two clusters.
type pipes struct {
	remote   *cluster   // the sink of run.cluster; nil without pipes
	sources  []*cluster // the clusters that are a source of the pipe p
	owner    *cluster   // the schema owner; nil unless pipes lead both ways
	stopped  bool       // STOP PIPE is in effect at all sources
	readOnly bool       // of the one-way sink

	// droppedInOutage maps each table that was dropped during an outage to the cluster
	// that dropped it. The other cluster may have an outdated copy of it, or none.
	droppedInOutage map[*table]*cluster
}

var oneWaySteps = []step{
	{4, (*run).startOutage},
	{8, (*run).endOutage},
	{3, (*run).toggleReadOnly},
	{5, (*run).writeToSink},
	{1, (*run).splitRemote},
}

var twoWaySteps = []step{
	{4, (*run).startOutage},
	{8, (*run).endOutage},
	{8, (*run).switchSides},
	{5, (*run).changeBothSides},
	{2, (*run).takeOwnership},
}

// join starts the remote cluster and creates the pipes.
func (r *run) join(remote *programs.Cluster, twoWay bool) {
	r.remote = startCluster("b", remote)
	connect := func(source, sink *cluster) {
		source.exec("CREATE PIPE p WITH SOURCE ('source.databases'='d') WITH SINK ('sink.merge'='true', 'sink.node-urls'='%s')", sink.gateway.HTTP)
		r.sources = append(r.sources, source)
		r.settle()
	}
	connect(r.cluster, r.remote)
	if twoWay {
		connect(r.remote, r.cluster)
		r.owner = r.cluster
	}
}

func (r *run) twoWay() bool { return r.owner != nil }

func (r *run) ownsSchema() bool { return !r.twoWay() || r.owner == r.cluster }

// connected reports whether there are pipes and they can deliver.
func (r *run) connected() bool {
	return r.remote != nil && !r.stopped && r.remote.serves() && !r.sinkIsBehind()
}

// startOutage stops the pipes or kills a remote host. Later steps continue without it.
func (r *run) startOutage() {
	switch kill := r.IntN(3) == 0; {
	case !r.connected():
	case kill && r.remote == r.sited: // the pipes must continue with the other hosts
		r.remote.restart()
		r.remote.kill(pick(r, r.remote.Hosts))
	case kill:
		r.remote.crash(r.remote.gateway)
	default:
		r.stopPipes()
	}
}

func (r *run) stopPipes() {
	for _, c := range r.sources {
		c.exec("STOP PIPE p")
	}
	r.stopped = true
}

func (r *run) endOutage() {
	if r.sinkIsBehind() {
		r.correctClock()
	}
	if r.remote.down != nil {
		r.remote.restart()
	}
	r.resumePipes()
}

func (r *run) resumePipes() {
	if r.stopped {
		for _, c := range r.sources {
			c.exec("START PIPE p")
		}
		r.stopped = false
	}
}

// settle ends any outage and waits until the pipes have shipped all earlier steps.
// Both clusters must then equal the model. Equal content alone would not show
// that: a DROP and its UNDROP may both be on their way.
func (r *run) settle() {
	if r.remote == nil {
		return
	}
	r.endOutage()
	want := r.db.lines()
	r.remote.await("d", want)
	r.await("d", want)
	// A delivery can give the reverse pipe something to ship, so each pipe gets a second turn.
	for _, c := range slices.Repeat(r.sources, 2) {
		c.awaitShipped()
	}
	r.remote.check("d", want)
	r.check("d", want)
}

// awaitShipped waits until every stream runs, and has passed what is now the end of its log.
// The streams need not become idle, because the collector keeps writing.
func (c *cluster) awaitShipped() {
	ends := map[string]int64{} // by vgroup
	programs.AwaitSeen(c.T, c.name+": the pipe ships its log", func() (bool, string) {
		streams := programs.Query(c.T, c.Client, "SHOW REPLICATION STREAMS")
		shipped := 0
		for i, vgroup := range programs.Column(c.T, streams, "vgroup_id") {
			latest, _ := streams.Int(i, streams.Index("latest"))
			current, known := streams.Int(i, streams.Index("current"))
			if !known || streams.Text(i, streams.Index("status")) != "RUNNING" {
				continue
			}
			ends[vgroup] = cmp.Or(ends[vgroup], latest)
			if current >= ends[vgroup] {
				shipped++
			}
		}
		return shipped > 0 && shipped == len(streams.Data), fmt.Sprint(streams.Data)
	})
}

func (r *run) splitRemote() {
	if r.remote.serves() {
		r.remote.splitWhile(r.insert)
	}
}

func (r *run) toggleReadOnly() {
	if r.remote.serves() {
		r.readOnly = !r.readOnly
		r.remote.exec("ALTER DATABASE d READONLY %d", map[bool]int{true: 1}[r.readOnly])
	}
}

// writeToSink removes data at a one-way sink by mistake. A read-only sink must
// refuse that. Otherwise REPAIR PIPE must bring the data back.
func (r *run) writeToSink() {
	name, t := r.pickTable(r.db.tables)
	if t == nil || !r.connected() {
		return
	}
	r.settle()
	// A resync does not send the rows that KEEP hides, so the mistake spares them.
	from, to := r.timeRange()
	mistakes := []string{fmt.Sprintf("DELETE FROM d.%s WHERE ts >= %d AND ts <= %d", name, max(from, r.db.oldest), max(to, r.db.oldest))}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(t.rows)), func(ts int64) bool { return ts < r.db.oldest }) {
		mistakes = append(mistakes, "DROP TABLE d."+name)
	}
	if r.readOnly {
		insert := fmt.Sprintf("INSERT INTO d.%s (ts, %s) VALUES (%d, 1)", name, t.columns[0], r.newest.UnixMilli())
		for _, statement := range append(mistakes, insert, "ALTER STABLE d."+superTable+" ADD COLUMN x INT") {
			r.remote.refuses("read-only", "%s", statement)
		}
		return
	}
	r.remote.exec("%s", pick(r, mistakes))
	r.exec("REPAIR PIPE p")
	r.settle()
}

// switchSides sends all further statements to the other cluster.
func (r *run) switchSides() {
	if !r.connected() {
		return
	}
	r.settle()
	r.cluster, r.remote = r.remote, r.cluster
	programs.Await(r.T, "the cluster knows the schema owner", func() bool {
		return programs.ColumnHasOnly(r.T, r.Client, "SHOW REPLICATION DATABASES", "schema_owner", "local") == (r.owner == r.cluster)
	})
}

func (r *run) takeOwnership() {
	r.exec("ALTER DATABASE d SCHEMA OWNER LOCAL")
	r.owner = r.cluster
}

// changeBothSides stops the pipes and changes one table on both clusters. The
// remote cluster inserts rows at unused timestamps, so the merged result does
// not depend on the order of the changes or on the clocks.
func (r *run) changeBothSides() {
	name, t := r.pickTable(r.db.tables)
	if t == nil || !r.connected() {
		return
	}
	r.purgeSameName(name)
	r.stopPipes()
	unused := slices.DeleteFunc(r.visibleTimestamps(), func(ts int64) bool { return t.rows[ts] != nil })
	r.Shuffle(len(unused), func(i, j int) { unused[i], unused[j] = unused[j], unused[i] })
	half := len(unused) / 2
	changes := []func(){
		func() { r.insertRows(r.remote, name, "", t, unused[:min(half, 3)]) },
		pick(r, []func(){
			func() { r.insertRows(r.cluster, name, "", t, unused[half:min(len(unused), half+3)]) },
			func() { r.exec("DROP TABLE d.%s", name); r.exec("UNDROP TABLE d.%s", name) },
			func() { r.exec("DROP TABLE d.%s", name); delete(r.db.tables, name) },
		}),
	}
	r.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
	for _, change := range changes {
		change()
	}
	r.settle()
	// The DROP has taken the remote cluster's new rows along. UNDROP on either side brings them back.
	if r.db.tables[name] == nil {
		pick(r, r.sources).exec("UNDROP TABLE d.%s", name)
		r.db.tables[name] = t
		r.settle()
	}
}
