package vnode

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// To run more seeds: go test ./vnode -run TestModel -first 100 -seeds 50.
var (
	firstSeed = flag.Uint64("first", 0, "first seed of TestModel")
	seeds     = flag.Uint64("seeds", 12, "how many seeds TestModel runs")
)

// model is a simple reference implementation of a shard's contents.
type model struct {
	tables  map[string]map[int64]modelRow
	stables map[string][]string
	columns map[string][]col.Column // of tables and super tables
	trash   []*modelTrashed
	tags    map[string][]col.Column  // of super tables
	details map[string]*modelDetails // of tables
}

type modelRow struct {
	v      block.Version // of its newest write
	values map[string]col.Value
	cells  map[string]block.Version // of the values
}

// with returns the row after the write o.
func (r modelRow) with(o modelRow) modelRow {
	if r.values == nil {
		return o
	}
	if o.v.NewerThan(r.v) {
		r.v = o.v
	}
	for name, value := range o.values {
		if _, has := r.values[name]; !has || !r.cells[name].NewerThan(o.cells[name]) {
			r.values[name], r.cells[name] = value, o.cells[name]
		}
	}
	return r
}

// generator writes random statements to a shard and applies them to the model.
type generator struct {
	aged    time.Duration // the time of the log, relative to testNow
	oldest  int64         // the oldest timestamp within KEEP
	expired int64         // the largest value that oldest has had
	t       testing.TB
	rng     *rand.Rand
	v       *Vnode
	model
}

var modelColumns = []col.Column{
	{Name: "a", Type: col.TypeDouble}, {Name: "b", Type: col.TypeBigInt}, {Name: "c", Type: col.TypeVarchar, Length: 30},
}

func newGenerator(t testing.TB, seed uint64, v *Vnode) *generator {
	return &generator{t: t, rng: rand.New(rand.NewPCG(seed, 99)), v: v, model: model{
		tables: map[string]map[int64]modelRow{}, stables: map[string][]string{}, columns: map[string][]col.Column{},
		tags: map[string][]col.Column{}, details: map[string]*modelDetails{},
	}}
}

// columnsOf returns the columns of a table.
func (m *model) columnsOf(table string) []col.Column {
	for stable, children := range m.stables {
		if slices.Contains(children, table) {
			return m.columns[stable]
		}
	}
	return m.columns[table]
}

func (g *generator) step() {
	switch n := g.rng.IntN(100); {
	case n < 2:
		g.createStable()
	case n < 4:
		g.drop()
	case n < 8:
		g.createChild()
	case n < 10:
		g.createTable()
	case n < 22:
		g.alter()
	case n < 25:
		g.setTag()
	case n < 32:
		g.delete()
	default:
		g.insert()
	}
	must(g.t, g.v.CheckInvariants())
}

func (g *generator) createTable() {
	name := []string{"plain0", "plain1", "child1", "st1"}[g.rng.IntN(4)]
	if _, err := g.v.Write(g.t.Context(), op.Statement{Op: op.CreateTable{Name: name, Columns: tableColumns(modelColumns...)}}); err == nil {
		g.add(name, nil)
		g.columns[name] = modelColumns
	} else if !errors.Is(err, fault.ErrTableExists) && !errors.Is(err, fault.ErrStableExists) {
		g.t.Fatal(err)
	}
}

func (g *generator) createStable() {
	name := fmt.Sprint("st", g.rng.IntN(2))
	cmd := op.CreateStable{Name: name, Columns: tableColumns(modelColumns...), Tags: []col.Column{{Name: "tag", Type: col.TypeInt}}}
	_, err := g.v.Write(g.t.Context(), op.Statement{Op: cmd})
	_, exists := g.stables[name]
	if exists = exists || g.tables[name] != nil; exists != (err != nil) {
		g.t.Fatalf("create %s: got %v, exists is %v", name, err, exists)
	}
	if err == nil {
		g.columns[name], g.tags[name], g.stables[name] = modelColumns, cmd.Tags, nil
	}
}

func (g *generator) createChild() {
	stables := slices.Sorted(maps.Keys(g.stables))
	if len(stables) == 0 {
		return
	}
	stable, name := stables[g.rng.IntN(len(stables))], fmt.Sprint("child", g.rng.IntN(3))
	cmd := op.CreateChild{Name: name, Using: *g.using(stable)}
	_, err := g.v.Write(g.t.Context(), op.Statement{Op: cmd})
	if exists := g.tables[name] != nil; exists != errors.Is(err, fault.ErrTableExists) {
		g.t.Fatalf("create %s: got %v, exists is %v", name, err, exists)
	}
	if err == nil {
		g.add(name, &cmd.Using)
	}
}

func (g *generator) drop() {
	if len(g.stables) > 0 && g.rng.IntN(4) == 0 {
		name := slices.Sorted(maps.Keys(g.stables))[0]
		write(g.t, g.v, op.Trash{Stable: true, Name: name})
		for _, child := range g.stables[name] {
			delete(g.tables, child)
		}
		delete(g.stables, name)
		delete(g.columns, name)
		return
	}
	if len(g.tables) == 0 {
		return
	}
	names := slices.Sorted(maps.Keys(g.tables))
	name := names[g.rng.IntN(len(names))]
	write(g.t, g.v, op.Trash{Name: name})
	delete(g.tables, name)
	for stable, children := range g.stables {
		g.stables[stable] = slices.DeleteFunc(children, func(c string) bool { return c == name })
	}
	delete(g.columns, name)
}

func (g *generator) insert() {
	var in op.TableRows
	stables := slices.Sorted(maps.Keys(g.stables))
	if len(stables) > 0 && g.rng.IntN(2) == 0 {
		stable := stables[g.rng.IntN(len(stables))]
		in.Table = fmt.Sprint("child", g.rng.IntN(3))
		in.Using = g.using(stable)
		if g.tables[in.Table] == nil {
			g.add(in.Table, in.Using)
		} else if !slices.Contains(g.stables[stable], in.Table) {
			g.insertUsingOtherStable(in)
			in.Using = nil
		}
	} else {
		names := slices.Sorted(maps.Keys(g.tables))
		if len(names) == 0 {
			return
		}
		in.Table = names[g.rng.IntN(len(names))]
	}
	details := g.details[in.Table]
	if g.rng.IntN(5) == 0 {
		in.HLCTime, in.Origin = hlc.At(testNow)+hlc.Timestamp(g.rng.Int64N(1<<32))-1<<31, testCluster+id.Cluster(g.rng.IntN(3))
	}
	var cmd op.Insert
	for range 1 + g.rng.IntN(4)/3 { // sometimes twice, with other columns
		in.Rows = g.rows(g.columnsOf(in.Table))
		cmd.Tables = append(cmd.Tables, in)
	}
	if in.Origin != 0 && len(cmd.Tables) == 1 && g.rng.IntN(2) == 0 {
		g.restore(op.TableRows{Table: in.Table, Using: in.Using, Rows: in.Rows})
		return
	}
	for _, in := range cmd.Tables {
		for i, ts := range in.Rows.Timestamps {
			if in.Origin != 0 { // rows with an old version may be hidden where rows have expired
				in.Rows.Timestamps[i] = max(ts, g.expired)
			}
		}
	}
	write(g.t, g.v, cmd)
	v := block.Version{HLCTime: in.HLCTime, Origin: in.Origin}
	if in.Origin == 0 {
		v = block.Version{HLCTime: g.v.position().HLCTime, Origin: testCluster}
	}
	table := g.tables[in.Table]
	for _, in := range cmd.Tables {
		for i, ts := range in.Rows.Timestamps {
			if !v.NewerThan(details.deletedUpTo(ts)) {
				continue
			}
			row := modelRow{v: v, values: map[string]col.Value{}, cells: map[string]block.Version{}}
			for j := range in.Rows.Columns {
				c := &in.Rows.Columns[j]
				row.values[c.Name], row.cells[c.Name] = c.Value(i), v
			}
			table[ts] = table[ts].with(row)
		}
	}
}

// insertUsingOtherStable checks that an insert is refused if its table does not belong to
// the super table of its USING clause.
func (g *generator) insertUsingOtherStable(in op.TableRows) {
	in.Rows = col.NewRows(nil, 1)
	in.Rows.Timestamps = append(in.Rows.Timestamps, max(testNow.UnixMilli(), g.oldest))
	if _, err := g.v.Write(g.t.Context(), op.Statement{Op: op.Insert{Tables: []op.TableRows{in}}}); !errors.Is(err, fault.ErrOtherStable) {
		g.t.Fatalf("insert into %s using %s: got %v, want %v", in.Table, in.Using.Stable, err, fault.ErrOtherStable)
	}
}

// restore restores rows, which fills the cells that the model lacks.
func (g *generator) restore(in op.TableRows) {
	sorted := block.SparseRows{Rows: in.Rows}
	sorted.SortByTime(nil)
	in.Rows = sorted.Rows
	var v block.Version
	beforeSecondWrite(g.v, func() { v = block.Version{HLCTime: g.v.position().HLCTime, Origin: testCluster} })
	restore(g.t, g.v, op.Insert{Tables: []op.TableRows{in}})
	g.v.cfg.CheckWriteSpace = nil
	table := g.tables[in.Table]
	for i, ts := range in.Rows.Timestamps {
		live, exists := table[ts]
		row := modelRow{v: v, values: map[string]col.Value{}, cells: map[string]block.Version{}}
		for j := range in.Rows.Columns {
			c := &in.Rows.Columns[j]
			if _, has := live.values[c.Name]; !has && !c.Nulls.Get(i) {
				row.values[c.Name], row.cells[c.Name] = c.Value(i), v
			}
		}
		if !exists || len(row.cells) > 0 {
			table[ts] = live.with(row)
		}
	}
}

// rows returns a few or many rows with a random subset of columns. They overlap earlier rows.
func (g *generator) rows(columns []col.Column) *col.Rows {
	columns = slices.DeleteFunc(slices.Clone(columns), func(col.Column) bool { return g.rng.IntN(8) == 0 })
	n := 1
	if g.rng.IntN(2) == 0 {
		n += g.rng.IntN([]int{60, 700}[g.rng.IntN(2)])
	}
	r := col.NewRows(columns, n)
	ts := testNow.UnixMilli() + g.rng.Int64N(20_000)
	if g.rng.IntN(2) == 0 {
		ts -= ts % 4000 // make overlaps likely
	}
	for range n {
		r.Timestamps = append(r.Timestamps, max(ts, g.oldest))
		if ts += 1 + g.rng.Int64N(40); g.rng.IntN(50) == 0 {
			ts -= g.rng.Int64N(100) // produce out-of-order and duplicate timestamps
		}
		for j := range r.Columns {
			if g.rng.IntN(6) == 0 {
				r.Columns[j].AppendNull()
				continue
			}
			v := col.Value{Type: columns[j].Type, Int: g.rng.Int64N(1000), Float: float64(g.rng.IntN(1000)) / 10, Text: fmt.Sprint(g.rng.IntN(50))}
			r.Columns[j].AppendValue(v)
		}
	}
	return r
}

// lines returns the expected result of a scan of a table.
func (m *model) lines(table string, span block.Range, descending bool) []string {
	var lines []string
	times := slices.Sorted(maps.Keys(m.tables[table]))
	if descending {
		slices.Reverse(times)
	}
	for _, ts := range times {
		if ts < span.From || ts >= span.To {
			continue
		}
		line := fmt.Sprintf("%s %d", table, ts-testNow.UnixMilli())
		for _, c := range m.columnsOf(table) {
			line += " " + valueText(m.tables[table][ts].values[c.Name])
		}
		lines = append(lines, line)
	}
	return lines
}

// check compares the trash, definitions, exports, scans and summaries of v with the model.
func (g *generator) check(v *Vnode) {
	g.t.Helper()
	g.checkTrash(v)
	g.checkDefinitions(v)
	g.checkListings(v)
	g.checkExport(v)
	for _, name := range slices.Sorted(maps.Keys(g.tables)) {
		from := testNow.UnixMilli() + g.rng.Int64N(30_000)
		spans := []block.Range{{From: math.MinInt64, To: math.MaxInt64}, {From: from, To: from + 1 + g.rng.Int64N(5000)}}
		for _, span := range spans {
			for _, descending := range []bool{false, true} {
				want := g.lines(name, span, descending)
				got := scanText(g.t, v, scanRequest{Table: name, Range: span, Descending: descending})
				if i := firstDifference(got, want); i >= 0 {
					g.t.Fatalf("table %s, %+v, descending %v: %d rows, want %d, first difference at %d:\n%v\n%v", name, span, descending,
						len(got), len(want), i, got[min(i, len(got)):min(i+3, len(got))], want[min(i, len(want)):min(i+3, len(want))])
				}
				g.checkVisit(v, scanRequest{Table: name, Range: span, Descending: descending})
			}
		}
	}
}

func firstDifference(got, want []string) int {
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			return i
		}
	}
	return -1
}

// minMaxFirstLast returns those four aggregates of values, or zeros if there are no values.
func minMaxFirstLast(values []block.Scalar) [4]block.Scalar {
	if len(values) == 0 {
		return [4]block.Scalar{}
	}
	order := func(a, b block.Scalar) int {
		return cmp.Or(cmp.Compare(a.Int, b.Int), cmp.Compare(a.Float, b.Float))
	}
	return [4]block.Scalar{slices.MinFunc(values, order), slices.MaxFunc(values, order), values[0], values[len(values)-1]}
}

// checkVisit scans random columns with a random FirstRows, and accepts about half of the summaries.
// Summaries and rows together must cover the rows of the model once, in order.
func (g *generator) checkVisit(v *Vnode, req scanRequest) {
	g.t.Helper()
	q := req.Query(g.t, v)
	rng := rand.New(rand.NewPCG(g.rng.Uint64(), 0)) // the number of draws depends on the layout of blocks
	q.FirstRows = rng.IntN(3)
	q.Columns = slices.DeleteFunc(q.Columns, func(string) bool { return rng.IntN(3) == 0 })
	left := slices.DeleteFunc(slices.Sorted(maps.Keys(g.tables[q.Name])), func(ts int64) bool { return ts < q.Range.From || ts >= q.Range.To })
	if q.Descending {
		slices.Reverse(left)
	}
	must(g.t, v.Visit(g.t.Context(), q, scan.Visitor{
		Block: func(b *scan.Summary) bool {
			g.checkSummary(q, b, slices.Sorted(slices.Values(left[:min(b.Rows, len(left))])))
			done := rng.IntN(2) == 0
			if done {
				left = left[b.Rows:]
			}
			return done
		},
		Rows: func(rows *col.Rows) error {
			g.checkBatch(q, rows, left[:min(rows.Len(), len(left))])
			left = left[rows.Len():]
			return nil
		},
	}))
	if len(left) > 0 {
		g.t.Fatalf("%+v: %d rows are missing", q, len(left))
	}
}

// checkBatch compares a batch with the rows of the model at the given times.
func (g *generator) checkBatch(q scan.Query, rows *col.Rows, times []int64) {
	if rows.Len() == 0 || rows.Len() > scan.BatchRows || !slices.Equal(rows.Timestamps, times) {
		g.t.Fatalf("%+v: got a batch with the timestamps %v, want %v", q, rows.Timestamps, times)
	}
	for i, ts := range times {
		for j, name := range q.Columns {
			got, want := rows.Columns[j].Value(i), g.tables[q.Name][ts].values[name]
			if got != want && valueText(got) != valueText(want) {
				g.t.Fatalf("%+v: column %s at %d: got %v, want %v", q, name, ts, got, want)
			}
		}
	}
}

// checkSummary compares a summary with the rows of the model at the given ascending times.
func (g *generator) checkSummary(q scan.Query, b *scan.Summary, times []int64) {
	if b.Rows != len(times) || b.First != times[0] || b.Last != times[len(times)-1] {
		g.t.Fatalf("%+v: got %+v, want the timestamps %v", q, b, times)
	}
	for j, name := range q.Columns {
		var values []block.Scalar
		var sum block.Scalar
		for _, ts := range times {
			if x := g.tables[q.Name][ts].values[name]; !x.IsNull() {
				values = append(values, block.Scalar{Int: x.Int, Float: x.Float})
				sum.Int, sum.Float = sum.Int+x.Int, sum.Float+x.Float
			}
		}
		c := b.Columns[j]
		same := [4]block.Scalar{c.Min, c.Max, c.First, c.Last} == minMaxFirstLast(values) && c.Sum == sum
		if c.Nulls != b.Rows-len(values) || c.HasValues && !same {
			g.t.Fatalf("%+v: column %s: got %+v, want the summary of %v", q, name, c, values)
		}
	}
}

// TestModel compares a shard with the model while it is compacted at random moments. It also checks
// replicas that apply the same log in other batches and with other compactions, including after a
// replay, a crash and a snapshot transfer.
func TestModel(t *testing.T) {
	for _, seed := range sample.Of(t, *firstSeed, *seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			v, l := leader(t, testConfig(t.TempDir()))
			g := newGenerator(t, seed, v)
			step := g.step
			if seed%3 == 2 {
				step = g.stepTrash
			}
			for i := range sample.Size(300, 150) {
				if step(); seed%2 == 1 && i%40 == 19 {
					g.age()
				}
				g.checkListings(v)
				if g.rng.IntN(40) == 0 {
					flushAndCompact(t, v)
				}
			}
			g.check(v)
			flushAndCompact(t, v)
			g.check(v)
			want := mustDigest(t, v)

			cfg := g.config()
			follower := openTest(t, cfg, nil)
			applyInBatches(t, g.rng, follower, l.Entries)
			if got := mustDigest(t, follower); got != want {
				t.Errorf("a follower has %+v, want %+v", got, want)
			}
			if err := follower.Close(); err != nil {
				t.Fatal(err)
			}
			follower = openTest(t, cfg, nil)
			from := g.rng.IntN(len(l.Entries))
			applyInBatches(t, g.rng, follower, l.Entries[from:])
			if got := mustDigest(t, follower); got != want {
				t.Errorf("replayed from %d: %+v, want %+v", from, got, want)
			}
			g.check(follower)
			for range sample.Size(2, 1) {
				testKill(t, g, l.Entries, want)
			}
			for _, incremental := range []bool{false, true, true}[:sample.Size(3, 2)] {
				testSnapshotTransfer(t, g, l.Entries, want, incremental)
			}
		})
	}
}

// applyInBatches applies entries in batches of random size, with random compactions in between.
func applyInBatches(t testing.TB, rng *rand.Rand, v *Vnode, entries []consensus.Entry) {
	t.Helper()
	for len(entries) > 0 {
		n := min(len(entries), 1+rng.IntN(30))
		if _, err := v.Apply(entries[:n]); err != nil {
			t.Fatal(err)
		}
		entries = entries[n:]
		if rng.IntN(2) == 0 {
			flushAndCompact(t, v)
		}
	}
}

// testKill crashes a replica that may have unflushed rows, and replays the log from a random index
// up to its checkpoint.
func testKill(t *testing.T, g *generator, entries []consensus.Entry, want scan.Digest) {
	t.Helper()
	v := openTest(t, g.config(), nil)
	applyInBatches(t, g.rng, v, entries[:g.rng.IntN(len(entries))])
	durable, err := v.Checkpoint(t.Context())
	must(t, err)
	withCrashCopy(t, v, durable, func(recovered *Vnode) {
		applyInBatches(t, g.rng, recovered, entries[g.rng.IntN(int(durable)+1):])
		if got := mustDigest(t, recovered); got != want {
			t.Errorf("killed at %d, durable up to %d: %+v, want %+v", v.Applied(), durable, got, want)
		}
		g.check(recovered)
	})
}

// config returns the configuration of another replica. Its disk may be so small that files have
// only a few blocks.
func (g *generator) config() Config {
	cfg, size := g.v.cfg, uint64(1)<<(18+g.rng.IntN(12))
	cfg.Dir, cfg.Disk = g.t.TempDir(), store.NewDisk(func() (uint64, uint64) { return 1 << 40, size })
	cfg.Disk.SetLowSpace(g.rng.IntN(2) == 0)
	return cfg
}

// checkExport compares an export with the model.
func (g *generator) checkExport(v *Vnode) {
	g.t.Helper()
	e := export(g.t, v, func() {})
	if len(e.Tables) != len(g.tables) {
		g.t.Fatalf("%d tables exported, want %d", len(e.Tables), len(g.tables))
	}
	for name, rows := range g.tables {
		var want []string
		for _, ts := range slices.Sorted(maps.Keys(rows)) {
			line := fmt.Sprint(ts, " ", rows[ts].v)
			for _, c := range g.columnsOf(name) {
				line += " " + valueText(rows[ts].values[c.Name])
			}
			want = append(want, line)
		}
		if i := firstDifference(e.Tables[name], want); i >= 0 {
			g.t.Fatalf("export of table %s: %d rows, want %d, first difference at %d", name, len(e.Tables[name]), len(want), i)
		}
	}
}
