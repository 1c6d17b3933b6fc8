package model

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

var stepCount = flag.Int("steps", 0, "number of steps in a run; 0 means 50 for TestModel, and each step once for the streams")

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

// A layout describes the clusters of a run.
type layout struct {
	name    string
	hosts   int
	grace   bool     // if false, dropGrace is 0: DROP and a shorter KEEP are final
	pipes   int      // 1 for a pipe to a second cluster, 2 for a pipe back as well
	sites   []string // the initial site of each host, if there are sites
	sink    bool     // the sites belong to the second cluster
	absence bool     // halfway through, a host of the pair is offline for longer than the WAL is retained
	steps   []step   // in addition to commonSteps
}

var layouts = []layout{
	{name: "single", hosts: 1, grace: true},
	{name: "pair", hosts: 2, grace: true, absence: true},
	{name: "three", hosts: 3, grace: true},
	{name: "nograce", hosts: 2},
	{name: "one-way", hosts: 1, grace: true, pipes: 1, steps: oneWaySteps},
	{name: "two-way", hosts: 1, grace: true, pipes: 2, steps: twoWaySteps},
	{name: "sites", hosts: 3, sites: []string{"a", "b", "a"}, grace: true, pipes: 1, steps: slices.Concat(oneWaySteps, siteSteps)},
	{name: "site-sink", hosts: 1, sites: []string{"a", "b", "a"}, sink: true, grace: true, pipes: 1, steps: slices.Concat(oneWaySteps, siteSteps)},
	{name: "site-both", hosts: 3, sites: []string{"a", "b", "a"}, grace: true, pipes: 2, steps: slices.Concat(twoWaySteps, siteSteps)},
}

// TestModel runs all layouts at once. They mostly wait for elections and pipes,
// so it does not use t.Parallel, which would run only one for each CPU.
func TestModel(t *testing.T) {
	var wg sync.WaitGroup
	for _, l := range layouts {
		wg.Go(func() {
			t.Run(l.name, func(t *testing.T) { runSteps(t, l) })
		})
	}
	wg.Wait()
}

// The pools of names and timestamps are small, so that statements often reuse a
// dropped name or overwrite a deleted row.
var (
	childNames  = []string{"c0", "c1", "c2", "c3", linesTable}
	plainNames  = []string{"p0", "p1"}
	columnNames = []string{"a", "b", "c", "d"}
)

const (
	sites = 3  // number of distinct tag values
	days  = 30 // number of distinct timestamps, one for each day
)

// A step is something that a run may do, with its relative frequency. A step
// that does not apply in the current state does nothing.
type step struct {
	weight int
	do     func(*run)
}

var commonSteps = []step{
	{30, (*run).insert},
	{4, (*run).insertSelect},
	{4, (*run).insertByName},
	{8, (*run).writeLines},
	{6, (*run).deleteFromTable},
	{4, (*run).deleteFromSuperTable},
	{8, (*run).undelete},
	{1, (*run).purgeDelete},
	{8, (*run).alterColumn},
	{3, (*run).convertColumn},
	{3, (*run).setTag},
	{6, (*run).dropTable},
	{6, (*run).undropTable},
	{3, (*run).undropTableAs},
	{1, (*run).dropAndUndropSuperTable},
	{1, (*run).undropSuperTableWithNameTaken},
	{1, (*run).dropAndUndropDatabase},
	{3, (*run).alterKeep},
	{1, (*run).split},
	{3, (*run).backup},
	{1, (*run).restoreCopy},
	{2, (*run).backupOneChange},
	{5, (*run).restoreMerge},
	{3, (*run).killOrRestart},
	{3, (*run).breakClock},
	{5, (*run).correctClock},
}

// A run applies each step to both the cluster and the model.
type run struct {
	*cluster // receives the statements
	*rand.Rand
	pipes
	placement
	sited  *cluster // the cluster with two sites, or nil
	db     database
	newest time.Time   // the latest timestamp in the pool
	grace  bool        // see layout
	wrong  *wrongClock // nil if all clocks are right

	deletions []*deletion // those that are neither undone nor purged, oldest first

	collector       *collector
	sampleDeletions []sampleDeletion
}

func runSteps(t *testing.T, l layout) {
	seed, count := seeds.For(t), cmp.Or(*stepCount, 50)
	r := startRun(t, l, seed)
	r.startCollector(seed)
	var weighted []func(*run)
	for _, s := range slices.Concat(commonSteps, collectorSteps, l.steps) {
		weighted = append(weighted, slices.Repeat([]func(*run){s.do}, s.weight)...)
	}
	for i := range count {
		if l.absence && i == count/2 {
			r.longAbsence()
		}
		r.collector.hurry()
		pick(r, weighted)(r)
		r.verify()
	}
	r.correctClock()
	r.backup()
	r.insert()
	r.settle()
	r.backup()
	r.restoreCopy()
	r.checkTrash()
	r.checkDiskUsage()
	samples := r.collector.expect()
	r.verifySamples()
	// Killing each host in turn makes the queries read the other hosts' replicas.
	for _, c := range r.clusters() {
		for _, h := range c.Hosts {
			c.restart()
			c.kill(h)
			c.check("d", r.db.lines())
			r.checkSamples(c, "d", samples)
		}
	}
	r.unblockWrites()
	r.settle()
	r.collector.awaitProgress()
	r.verifySamples()
}

// startRun starts the clusters of a layout and creates the database d.
func startRun(t *testing.T, l layout, seed uint64) *run {
	var config []string
	if !l.grace {
		config = []string{"dropGrace 0"}
	}
	if l.absence {
		config = append(config, shortWAL)
	}
	var processes *programs.Cluster
	if l.sites != nil && !l.sink {
		processes = programs.NewSites(t, l.sites, config...)
	} else {
		processes = programs.NewCluster(t, l.hosts, config...)
	}
	r := &run{
		cluster: startCluster("a", processes), grace: l.grace, Rand: rand.New(rand.NewPCG(seed, 0)),
		pipes:  pipes{droppedInOutage: map[*table]*cluster{}},
		db:     database{super: &schema{[]string{"a", "b"}}, tables: map[string]*table{}, trash: map[string]*table{}},
		newest: time.Now().Add(-12 * time.Hour),
	}
	r.exec("CREATE DATABASE d VGROUPS 2 REPLICA %d", min(l.hosts, 2))
	r.exec("CREATE STABLE d.%s (ts TIMESTAMP, a INT, b INT) TAGS (site INT)", superTable)
	switch {
	case l.sink:
		r.join(programs.NewSites(t, l.sites), l.pipes == 2)
	case l.pipes > 0:
		r.join(programs.NewCluster(t, 1), l.pipes == 2)
	}
	if l.sites != nil {
		if r.sited = r.cluster; l.sink {
			r.sited = r.remote
		}
		r.placement = placement{primary: "a", thirdSite: l.sites[2], thirdRole: "DEFAULT"}
		r.sited.exec("ALTER CLUSTER PRIMARY SITE 'a'")
	}
	return r
}

func (r *run) clusters() []*cluster {
	if r.remote == nil {
		return []*cluster{r.cluster}
	}
	return []*cluster{r.cluster, r.remote}
}

// verify compares the clusters with the model.
func (r *run) verify() {
	r.check("d", r.db.lines())
	r.checkTagQuery()
	r.checkTrash()
	r.unblockWrites()
	if r.connected() {
		r.remote.await("d", r.db.lines())
	}
	r.verifySamples()
}

func pick[T any](r *run, list []T) T { return list[r.IntN(len(list))] }

// pickTable returns a random one of tables, or nil if there is none.
func (r *run) pickTable(tables map[string]*table) (string, *table) {
	if len(tables) == 0 {
		return "", nil
	}
	name := pick(r, slices.Sorted(maps.Keys(tables)))
	return name, tables[name]
}

func (r *run) timestamp() int64 {
	return r.newest.Add(-time.Duration(r.IntN(days)) * 24 * time.Hour).UnixMilli()
}

// visibleTimestamps returns the timestamps of the pool that are within KEEP.
func (r *run) visibleTimestamps() (list []int64) {
	for day := range time.Duration(days) {
		if ts := r.newest.Add(-day * 24 * time.Hour).UnixMilli(); ts >= r.db.oldest {
			list = append(list, ts)
		}
	}
	return list
}

func (r *run) timeRange() (from, to int64) {
	from, to = r.timestamp(), r.timestamp()
	return min(from, to), max(from, to)
}

// insert writes some columns of a few rows, and creates the table if necessary.
func (r *run) insert() {
	name, site := pick(r, slices.Concat(childNames, plainNames)), r.IntN(sites)
	t, using := r.db.tables[name], ""
	if slices.Contains(childNames, name) {
		using = fmt.Sprintf("USING d.%s TAGS (%d) ", superTable, site)
	}
	if t == nil {
		t = &table{schema: r.db.super, site: site, rows: map[int64]row{}}
		if using == "" {
			t.schema = &schema{[]string{"a"}}
			r.exec("CREATE TABLE d.%s (ts TIMESTAMP, a INT)", name)
		}
		r.db.tables[name] = t
	}
	timestamps := make([]int64, 1+r.IntN(8))
	for i := range timestamps {
		timestamps[i] = max(r.timestamp(), r.db.oldest) // within KEEP, so that it is accepted
	}
	r.insertRows(r.cluster, name, using, t, timestamps)
}

// insertRows writes some columns of the given rows to the cluster c and to t.
func (r *run) insertRows(c *cluster, name, using string, t *table, timestamps []int64) {
	if len(timestamps) == 0 {
		return
	}
	columns := slices.Clone(t.columns)
	r.Shuffle(len(columns), func(i, j int) { columns[i], columns[j] = columns[j], columns[i] })
	columns = columns[:1+r.IntN(len(columns))]
	var tuples strings.Builder
	for _, ts := range timestamps {
		values := row{}
		fmt.Fprintf(&tuples, " (%d", ts)
		for _, column := range columns {
			if values[column] = strconv.Itoa(r.IntN(1e6)); r.IntN(8) == 0 {
				values[column] = "NULL"
			}
			fmt.Fprintf(&tuples, ", %s", values[column])
		}
		tuples.WriteString(")")
		t.write(ts, values)
	}
	c.exec("INSERT INTO d.%s %s(ts, %s) VALUES%s", name, using, strings.Join(columns, ", "), &tuples)
}

// linesTable is the child table of the series without tags: "t_" and the MD5 of superTable.
const linesTable = "t_07d9e3aefc4093a49121c91ef65e708b"

// writeLines sends line protocol, with one expired line that must not affect the others.
func (r *run) writeLines() {
	t, lines := r.db.tables[linesTable], fmt.Sprintf("%s %s=0i32 -9000000000000", superTable, r.db.super.columns[0])
	if t == nil {
		return
	}
	for range 8 {
		ts, column, value := max(r.timestamp(), r.db.oldest), pick(r, t.columns), strconv.Itoa(r.IntN(1e6))
		lines += fmt.Sprintf("\n%s %s=%si32 %d", superTable, column, value, ts)
		t.write(ts, row{column: value})
	}
	r.T.Log(lines)
	programs.AwaitSeen(r.T, "a partial write", func() (bool, string) {
		resp, err := http.Post("http://"+r.gateway.HTTP+"/write?db=d&precision=ms&u=root&p=taosdata", "", strings.NewReader(lines))
		if err != nil {
			return false, err.Error()
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusBadRequest, resp.Status
	})
}

func (r *run) deleteFromTable() {
	if name, t := r.pickTable(r.db.tables); t != nil {
		from, to := r.timeRange()
		r.newDeletion(name, t, from, to).save(t)
		r.checkDeleted(r.exec("DELETE FROM d.%s WHERE ts >= %d AND ts <= %d", name, from, to), r.db.delete(t, r.deletedFrom(from), to))
	}
}

func (r *run) deleteFromSuperTable() {
	from, to := r.timeRange()
	site, want := r.IntN(sites), 0
	x := r.newDeletion(superTable, nil, from, to)
	for _, t := range r.db.tables {
		if r.db.isChild(t) && t.site == site {
			x.save(t)
			want += r.db.delete(t, r.deletedFrom(from), to)
		}
	}
	r.checkDeleted(r.exec("DELETE FROM d.%s WHERE site = %d AND ts >= %d AND ts <= %d", superTable, site, from, to), want)
}

// deletedFrom returns where a DELETE takes effect. With a pipe, it spares the rows that KEEP hides.
func (r *run) deletedFrom(from int64) int64 {
	if r.remote == nil {
		return from
	}
	return max(from, r.db.oldest)
}

func (r *run) checkDeleted(got, want int) {
	if got != want {
		r.T.Fatalf("DELETE reports %d rows, want %d", got, want)
	}
}

// pickSchema returns the super table or a plain table, as ALTER names it.
func (r *run) pickSchema() (target string, _ *schema) {
	if name, t := r.pickTable(r.db.tables); t != nil && !r.db.isChild(t) {
		return "TABLE d." + name, t.schema
	}
	return "STABLE d." + superTable, r.db.super
}

// convertColumn makes a column DOUBLE. That changes none of its values.
func (r *run) convertColumn() {
	target, s := r.pickSchema()
	r.exec("ALTER %s MODIFY COLUMN %s DOUBLE", target, pick(r, s.columns))
}

// alterColumn adds, drops or renames a column.
func (r *run) alterColumn() {
	target, s := r.pickSchema()
	name := pick(r, columnNames)
	switch exists := slices.Contains(s.columns, name); {
	case exists && len(s.columns) > 1:
		if r.execAsOwner("ALTER %s DROP COLUMN %s", target, name) {
			r.db.renameColumn(s, name, "")
		}
	case !exists && r.IntN(2) == 0:
		if old := pick(r, s.columns); r.execAsOwner("ALTER %s RENAME COLUMN %s %s", target, old, name) {
			r.db.renameColumn(s, old, name)
		}
	case !exists:
		r.exec("ALTER %s ADD COLUMN %s INT", target, name)
		s.columns = append(s.columns, name)
	}
}

// execAsOwner runs a statement that only the schema owner accepts, and reports whether it had an effect.
func (r *run) execAsOwner(format string, args ...any) bool {
	if !r.ownsSchema() {
		r.refuses("SCHEMA OWNER LOCAL", format, args...)
		return false
	}
	r.exec(format, args...)
	return true
}

func (r *run) setTag() {
	if name, t := r.pickTable(r.db.tables); t != nil && r.db.isChild(t) {
		t.site = r.IntN(sites)
		r.exec("ALTER TABLE d.%s SET TAG site = %d", name, t.site)
	}
}

func (r *run) dropTable() {
	name, t := r.pickTable(r.db.tables)
	if t == nil {
		return
	}
	r.purgeSameName(name)
	r.exec("DROP TABLE d.%s", name)
	if r.grace {
		r.db.trash[name] = t
	}
	delete(r.db.tables, name)
	if delete(r.droppedInOutage, t); !r.connected() {
		r.droppedInOutage[t] = r.cluster
	}
}

// purgeSameName removes a name from the trash, so that UNDROP needs no id after
// the next DROP. PURGE is not replicated.
func (r *run) purgeSameName(name string) {
	if r.twoWay() && r.connected() {
		r.settle()
		r.remote.purge(name)
	}
	r.purge(name)
	if t := r.db.trash[name]; t != nil {
		for x := range t.deleted {
			x.childPurged = true
		}
	}
	delete(r.db.trash, name)
}

// undroppable returns the dropped tables of which the cluster has a current copy.
func (r *run) undroppable() map[string]*table {
	tables := maps.Clone(r.db.trash)
	maps.DeleteFunc(tables, func(_ string, t *table) bool { return cmp.Or(r.droppedInOutage[t], r.cluster) != r.cluster })
	return tables
}

// nameTaken is part of the error for an UNDROP onto the name of another kind of table.
const nameTaken = "another table has that name"

func (r *run) undropTable() {
	switch name, t := r.pickTable(r.undroppable()); {
	case t == nil:
	case r.db.tables[name] != nil && r.db.isChild(r.db.tables[name]) == r.db.isChild(t):
		r.exec("UNDROP TABLE d.%s", name)
		r.db.merge(name, t, r.db.isChild(t))
	case r.db.tables[name] != nil:
		r.refuses(nameTaken, "UNDROP TABLE d.%s", name)
	default:
		r.exec("UNDROP TABLE d.%s", name)
		r.db.tables[name] = t
		delete(r.db.trash, name)
	}
}

// undropTableAs copies a dropped table to another name. The table stays in the trash.
func (r *run) undropTableAs() {
	name, t := r.pickTable(r.undroppable())
	if t == nil {
		return
	}
	names := plainNames
	if r.db.isChild(t) {
		names = childNames
	}
	target := pick(r, without(names, []string{name}))
	if r.db.tables[target] != nil {
		r.refuses("exists", "UNDROP TABLE d.%s AS %s", name, target)
		return
	}
	r.exec("UNDROP TABLE d.%s AS %s", name, target)
	r.db.merge(target, t, r.db.isChild(t))
}

// undropSuperTableWithNameTaken gives the name of a child to a plain table while
// the super table is dropped. The child must stay in the trash until its name is free.
func (r *run) undropSuperTableWithNameTaken() {
	name, child := r.pickTable(r.db.tables)
	if !r.grace || child == nil || !r.db.isChild(child) {
		return
	}
	r.purgeSameName(name)
	r.exec("DROP STABLE d.%s", superTable)
	r.exec("CREATE TABLE d.%s (ts TIMESTAMP, a INT)", name)
	r.refuses("1 of its child tables are still in the trash", "UNDROP STABLE d.%s", superTable)
	r.db.tables[name], r.db.trash[name] = &table{schema: &schema{}}, child
	delete(r.droppedInOutage, child)
	r.check("d", r.db.lines())
	r.checkTrash()
	r.refuses(nameTaken, "UNDROP TABLE d.%s", name)

	id := r.dropped()[name][0]
	r.exec("DROP TABLE d.%s", name)
	r.exec("UNDROP TABLE d.%s ID %s", name, id)
	r.purge(name)
	r.db.tables[name] = child
	delete(r.db.trash, name)
}

// checkTrash fails the test unless SHOW DROPPED TABLES lists the trash of the model.
func (r *run) checkTrash() {
	got, want := slices.Sorted(maps.Keys(r.dropped())), slices.Sorted(maps.Keys(r.undroppable()))
	got = slices.DeleteFunc(got, isCollected)
	if r.twoWay() { // it also holds tables that were purged only on the other cluster
		got = without(got, without(got, want))
	}
	if !slices.Equal(got, want) {
		r.T.Fatalf("the trash holds %q, want %q", got, want)
	}
}

// checkDiskUsage waits until SHOW DISK USAGE reaches every host, and counts at least the rows of the
// model. It may count more, because it includes replicas, and rows that await compaction.
func (r *run) checkDiskUsage() {
	r.restart()
	var want int64
	for _, t := range r.db.tables {
		for ts := range t.rows {
			if ts >= r.db.oldest {
				want++
			}
		}
	}
	programs.AwaitSeen(r.T, fmt.Sprintf("SHOW DISK USAGE has all hosts and at least %d rows", want), func() (bool, string) {
		usage := programs.Query(r.T, r.Client, "SHOW DISK USAGE")
		hosts, stored := 0, int64(0)
		for i, kind := range programs.Column(r.T, usage, "kind") {
			if kind == "capacity" {
				hosts++
			} else if kind == "database" && usage.Text(i, usage.Index("db_name")) == "d" {
				rows, _ := usage.Int(i, usage.Index("rows"))
				stored += rows
			}
		}
		return hosts == len(r.Hosts) && stored >= want, fmt.Sprint(usage.Data)
	})
}

func (r *run) dropAndUndropSuperTable() {
	if !r.grace {
		return
	}
	r.exec("DROP STABLE d.%s", superTable)
	r.exec("UNDROP STABLE d.%s", superTable)
}

func (r *run) dropAndUndropDatabase() {
	if !r.grace {
		return
	}
	r.exec("DROP DATABASE d")
	r.exec("UNDROP DATABASE d")
}

// alterKeep hides old rows, or brings hidden ones back. Without a grace period it
// deletes them. A longer KEEP accepts older rows in both cases. All timestamps are
// half a day away from the boundary, so the time that a run takes does not matter.
//
// KEEP is not replicated. The pipes catch up first, because a sink skips the rows
// that are older than its KEEP. After a longer KEEP they deliver those that were
// hidden when their table was undropped.
func (r *run) alterKeep() {
	keep := pick(r, []int{10, 20, 3650})
	r.settle()
	r.db.oldest = r.newest.Add(-time.Duration(keep-1) * 24 * time.Hour).UnixMilli()
	r.removeSamples(func(s sample) bool { return s.ts < r.db.oldest }, "ALTER DATABASE d KEEP %d", keep)
	if r.remote != nil {
		r.remote.exec("ALTER DATABASE d KEEP %d", keep)
	}
	if !r.grace {
		for _, t := range r.db.tables {
			r.db.delete(t, 0, r.db.oldest-1)
		}
	}
	r.settle()
}

// split changes data while the vgroups are split.
func (r *run) split() {
	r.splitWhile(func() {
		r.insert()
		r.deleteFromTable()
		r.alterColumn()
		r.convertColumn()
	})
}

func (r *run) backup() {
	if r.cluster == r.collector.home { // the other cluster may lag behind
		r.backedUpSamples = r.collector.expect()
	}
	r.tool("backup", "--database", "d", "--keep", "2", r.backups)
	r.backedUp = r.db.clone()
}

// backupOneChange checks an incremental backup after a single statement, and sometimes a failover. In a
// longer sequence, a statement that changes all days would hide one whose change was not recorded.
func (r *run) backupOneChange() {
	r.backup()
	pick(r, []func(){
		r.insert, r.insertSelect, r.writeLines, r.deleteFromTable, r.deleteFromSuperTable, r.undelete,
		r.alterColumn, r.convertColumn, r.setTag, r.dropTable, r.undropTable, r.alterKeep,
	})()
	r.verify()
	if r.IntN(4) == 0 {
		r.killOrRestart()
		r.verify()
	}
	r.backup()
	r.restoreCopy()
}

// restoreCopy restores the last backup under another name and checks the copy.
func (r *run) restoreCopy() {
	if r.backedUp == nil {
		return
	}
	r.tool("restore", "--database", "d", "--as", "restored", r.backups)
	r.check("restored", r.backedUp.lines())
	r.checkSamples(r.cluster, "restored", r.backedUpSamples)
	r.exec("DROP DATABASE restored")
	if r.grace {
		r.exec("PURGE DATABASE restored")
	}
}

// restoreMerge restores one table of the last backup into the live database. If
// the table has lost a column since, the restore adds it again.
func (r *run) restoreMerge() {
	if r.backedUp == nil {
		return
	}
	name, t := r.pickTable(r.backedUp.tables)
	if t == nil {
		return
	}
	args := []string{"--database", "d", "--table", name, "--merge", r.backups}
	r.tool("restore", args...)
	r.db.merge(name, t, r.backedUp.isChild(t))
}

func (r *run) killOrRestart() {
	wasDown := r.down != nil
	r.restart()
	if wasDown {
		return
	}
	victims := slices.Clone(r.Hosts)
	if r.Arbitrator != nil {
		victims = append(victims, r.Arbitrator)
	}
	r.kill(pick(r, victims))
}
