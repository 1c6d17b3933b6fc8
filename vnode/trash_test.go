package vnode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// modelTrashed is a table or super table in the model's trash.
type modelTrashed struct {
	name    string
	dropped int64
	rows    map[int64]modelRow // nil for a super table
	details *modelDetails
	// For a child table:
	stable string
	with   *modelTrashed // its super table, while that is in the trash
	hidden bool          // it was dropped together with its super table
}

// stepTrash is like step, but generates statements about the trash instead of ALTERs.
func (g *generator) stepTrash() {
	switch n := g.rng.IntN(100); {
	case n < 6:
		g.trashOne()
	case n < 13:
		g.purgeOrUndrop(n == 6)
	case n < 17:
		g.createStable()
	case n < 18:
		g.drop()
		g.trash = slices.DeleteFunc(g.trash, func(t *modelTrashed) bool {
			_, lives := g.stables[t.stable]
			return t.stable != "" && t.with == nil && !lives
		})
	case n < 21:
		g.createTable()
	case n < 23:
		g.setTag()
	case n < 31:
		g.delete()
	default:
		g.insert()
	}
}

func (m *model) stableOf(table string) string {
	for stable, children := range m.stables {
		if slices.Contains(children, table) {
			return stable
		}
	}
	return ""
}

func (g *generator) trashOne() {
	names := append(slices.Sorted(maps.Keys(g.tables)), slices.Sorted(maps.Keys(g.stables))...)
	if len(names) == 0 {
		return
	}
	name := names[g.rng.IntN(len(names))]
	t := &modelTrashed{name: name, dropped: int64(g.v.Applied()), rows: g.tables[name], details: g.details[name], stable: g.stableOf(name)}
	write(g.t, g.v, op.Trash{Name: name, Stable: t.rows == nil, Grace: catalog.Grace{Dropped: t.dropped}})
	for _, child := range g.stables[name] {
		g.trash = append(g.trash, &modelTrashed{name: child, dropped: t.dropped, rows: g.tables[child], details: g.details[child], stable: name, hidden: true})
		delete(g.tables, child)
	}
	for _, child := range g.trash {
		if child.stable == name && child.with == nil {
			child.with = t
		}
	}
	if t.stable != "" {
		g.stables[t.stable] = slices.DeleteFunc(g.stables[t.stable], func(c string) bool { return c == name })
	}
	delete(g.tables, name)
	delete(g.stables, name)
	g.trash = append(g.trash, t)
}

// purgeOrUndrop purges or undrops a random table or super table in the trash.
func (g *generator) purgeOrUndrop(purge bool) {
	if len(g.trash) == 0 {
		return
	}
	t := g.trash[g.rng.IntN(len(g.trash))]
	if t.hidden {
		t = t.with
	}
	if purge {
		write(g.t, g.v, op.Purge{Name: t.name, Dropped: t.dropped})
		g.trash = slices.DeleteFunc(g.trash, func(o *modelTrashed) bool { return o == t || o.with == t })
		return
	}
	_, err := g.v.Write(g.t.Context(), op.Statement{Op: op.Undrop{Name: t.name, Dropped: t.dropped}})
	if want := g.undrop(t); !errors.Is(err, want) {
		g.t.Fatalf("undrop %s: got %v, want %v", t.name, err, want)
	}
}

func (m *model) undrop(t *modelTrashed) error {
	_, isStable := m.stables[t.name]
	switch {
	case t.with != nil:
		return fault.ErrStableInTrash
	case isStable || m.tables[t.name] != nil:
		return fault.ErrNameTaken
	case t.rows == nil:
		m.stables[t.name] = nil
		for _, child := range slices.Clone(m.trash) {
			if hidden := child.hidden; child.with == t {
				if child.with, child.hidden = nil, false; hidden {
					_ = m.undrop(child) // on an error the child stays in the trash
				}
			}
		}
	default:
		m.details[t.name], m.tables[t.name] = t.details, t.rows
		if t.stable != "" {
			m.stables[t.stable] = append(m.stables[t.stable], t.name)
		}
	}
	m.columns[t.name] = modelColumns
	m.trash = slices.DeleteFunc(m.trash, func(o *modelTrashed) bool { return o == t })
	return nil
}

// checkTrash compares the trash, and the number of live tables, with the model.
func (g *generator) checkTrash(v *Vnode) {
	g.t.Helper()
	var got, want []string
	for _, t := range v.Trashed() {
		got = append(got, fmt.Sprint(t.Name, "@", t.Dropped))
	}
	for _, t := range g.trash {
		if !t.hidden {
			want = append(want, fmt.Sprint(t.name, "@", t.dropped))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		g.t.Fatalf("the trash has %v, want %v", got, want)
	}
	if tables, stables := v.Counts(); tables != len(g.tables) || stables != len(g.stables) {
		g.t.Fatalf("%d tables and %d super tables, want %d and %d", tables, stables, len(g.tables), len(g.stables))
	}
}

// droppedAndRecreated returns a leader whose trash has a super table with the children a, b and c.
// The super table was recreated with a child a, and a plain table now has the name c.
func droppedAndRecreated(t *testing.T) (*Vnode, *testLog) {
	v, l := leader(t, testConfig(t.TempDir()))
	create := op.CreateStable{Name: "s", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "tag", Type: col.TypeInt}}}
	insert := func(table string, rows int) {
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: table, Using: &op.Using{Stable: "s", Tags: []col.Value{{}}}, Rows: testrows.Noisy(rows)}}})
	}
	write(t, v, create)
	for _, table := range []string{"a", "b", "c"} {
		insert(table, 10)
	}
	write(t, v, op.Trash{Name: "s", Stable: true, Grace: catalog.Grace{Dropped: 1}})
	write(t, v, create)
	insert("a", 3000)
	write(t, v, op.CreateTable{Name: "c", Columns: create.Columns})
	return v, l
}

// TestUndropInterrupted flushes and crashes a replica after each entry of a log with UNDROPs. The
// replay must produce the same tables and rows.
func TestUndropInterrupted(t *testing.T) {
	t.Parallel()
	v, l := droppedAndRecreated(t)
	write(t, v, op.Trash{Stable: true, Name: "s"})
	write(t, v, op.Undrop{Name: "s", Dropped: 1})
	write(t, v, op.Trash{Name: "c"})
	write(t, v, op.Undrop{Name: "c", Dropped: 1})
	want := mustDigest(t, v)
	if want.Tables != 3 || want.Rows != 30 {
		t.Fatalf("got %d tables with %d rows, want 3 with 30", want.Tables, want.Rows)
	}
	follower := openTest(t, testConfig(t.TempDir()), nil)
	for at := range l.Entries {
		_, err := follower.Apply(l.Entries[at : at+1])
		must(t, err)
		flushAndCompact(t, follower)
		withCrashCopy(t, follower, 0, func(recovered *Vnode) {
			_, err := recovered.Apply(l.Entries)
			must(t, err)
			flushAndCompact(t, recovered)
			if got := mustDigest(t, recovered); got != want || len(recovered.Trashed()) > 0 {
				t.Errorf("killed after entry %d: got %+v and %d in the trash, want %+v and none", at+1, got, len(recovered.Trashed()), want)
			}
		})
	}
}

func TestPurgeRemovesBlocks(t *testing.T) {
	v, _ := droppedAndRecreated(t)
	write(t, v, op.Trash{Stable: true, Name: "s"})
	if got := countBlocks(t, v); got != 3 {
		t.Errorf("the trash keeps %d blocks, want 3", got)
	}
	write(t, v, op.Purge{Name: "s", Dropped: 1})
	if got := countBlocks(t, v); got != 0 {
		t.Errorf("%d blocks are left, want none", got)
	}
}

func TestUndropOntoNameInUse(t *testing.T) {
	v, _ := droppedAndRecreated(t)
	write(t, v, op.Trash{Name: "c", Grace: catalog.Grace{Dropped: 1}})
	write(t, v, op.CreateTable{Name: "c", Columns: tableColumns(sensorColumns...)})
	want := mustDigest(t, v)
	for _, name := range []string{"s", "c"} {
		if _, err := v.Write(t.Context(), op.Statement{Op: op.Undrop{Name: name, Dropped: 1}}); !errors.Is(err, fault.ErrNameTaken) {
			t.Errorf("%s: got %v, want %v", name, err, fault.ErrNameTaken)
		}
	}
	if got := mustDigest(t, v); got.Sum != want.Sum || len(v.Trashed()) != 2 {
		t.Errorf("got %+v and %d tables in the trash, want %+v and 2", got, len(v.Trashed()), want)
	}
}

// The children of a purged super table lose their records a few at a time, also after a restart.
func TestPurgeDeletesRecordsGradually(t *testing.T) {
	a, _ := newSites(t)
	in := op.Insert{Tables: slices.Repeat(pump(1, 1, 1).Tables, 3*apply.OrphansPerEntry)}
	for i := range in.Tables {
		in.Tables[i].Table = fmt.Sprint("p", i)
	}
	a.run(createPumps, in, op.Trash{Stable: true, Name: "st"})
	for _, want := range []int{2 * apply.OrphansPerEntry, apply.OrphansPerEntry, 0} {
		records := 0
		a.must(catalog.WalkObjects(a.current.Load().Records(), []byte{catalog.KeyObject}, func(catalog.ObjectID, []byte) error {
			records++
			return nil
		}))
		if tables, _ := a.Counts(); records != want || tables != 0 || countBlocks(t, a.Vnode) != 0 {
			t.Errorf("got %d records, %d tables and %d blocks, want %d records only", records, tables, countBlocks(t, a.Vnode), want)
		}
		a.Restart()
		a.run(noChange)
	}
}

func TestBarrierIsAloneInItsEntry(t *testing.T) {
	b := openTest(t, testConfig(t.TempDir()), nil).batcher
	for _, kind := range []op.Kind{op.KindInsert, op.KindDelete, op.KindTrash, op.KindUndrop, op.KindInsert, op.KindInsert, op.KindPurge} {
		b.mu.queue = append(b.mu.queue, &waiter{ctx: t.Context(), statement: op.AppendStatement(nil, kind, op.StatementID{Boot: 1, Seq: 1}, nil)})
	}
	for i, want := range []int{2, 1, 1, 2, 1} {
		entry, _ := b.nextEntry()
		if got := len(entry); got != want {
			t.Errorf("entry %d has %d statements, want %d", i, got, want)
		}
	}
}

func TestTrashFormats(t *testing.T) {
	grace, number := catalog.Grace{Dropped: 1_700_000_000_000, Until: 1_700_086_400_000}, op.Numbered{Number: 300, Floor: 299}
	for name, cmd := range map[string]op.Op{
		"trash":  op.Trash{Name: "s", Stable: true, Grace: grace, Numbered: number},
		"undrop": op.Undrop{Name: "s", Dropped: grace.Dropped, Numbered: number},
		"purge":  op.Purge{Name: "t", Dropped: grace.Dropped},
	} {
		d := unpack.Checked(golden.CheckFormat(t, name+".golden", op.Append([]byte{byte(cmd.Kind())}, cmd)))
		if got := op.Decode(&d, op.Kind(d.Byte())); got != cmd || d.End() != nil {
			t.Errorf("got %+v, %v, want %+v", got, d.Err(), cmd)
		}
	}
	table := catalog.NewTable(7, &catalog.Object{Name: "t", Schema: catalog.NewSchema(tableColumns(sensorColumns...), nil, 7, 0)}, nil)
	o, err := catalog.ParseObject(golden.CheckFormat(t, "trashed.golden", (&catalog.Trashed{Table: table, Grace: grace, Pos: 9, SharedAt: 5}).Record()))
	if err != nil || o.Name != "t" || o.Trashed.Pos != 9 || o.Trashed.Grace != grace || o.Trashed.SharedAt != 5 {
		t.Errorf("got %+v, %v", o, err)
	}
}

// The pages of a dropped object have each of its rows once, and no others.
func TestTrashPages(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	long := op.TableRows{Table: "p", Rows: repeated(sensorColumns[1], col.Value{}, scan.BatchRows+1, 1, 1)}
	other := pump(1, 1, 1)
	other.Tables[0].Table = "q"
	writeEach(t, v, createPumps, pump(), other, op.Insert{Tables: []op.TableRows{long}}, createSensor("d"), insertInto("d", 1, 1, 1, 2, 2, 2))
	want := func(dropped *catalog.Trashed, lines ...string) {
		t.Helper()
		var got []string
		for at := new(TrashCursor); at != nil; {
			page, err := v.ReadTrashPage(t.Context(), dropped, *at)
			must(t, err)
			for _, s := range page.Stables {
				got = append(got, s.Name)
			}
			for _, batch := range page.Tables {
				got = append(got, fmt.Sprint(batch.Table.Name, ":", batch.Rows.Len()))
			}
			at = page.Next
		}
		wantLines(t, got, lines...)
	}
	want(nil, "st", "p:4096", "p:1", "q:1", "d:2")
	writeEach(t, v, op.Trash{Name: "q", Grace: catalog.Grace{Dropped: 1}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 2}}, createSensor("p"))
	q, st := v.Trashed()[0], v.Trashed()[1]
	want(nil, "d:2", "p:0")
	want(q, "q:1")
	want(st, "p:4096", "p:1")
	if n := v.NamesInUse(st.Stable); n != 1 {
		t.Errorf("%d names of children are in use, want 1", n)
	}
	write(t, v, op.Purge{Name: "st", Dropped: 2})
	if _, err := v.ReadTrashPage(t.Context(), st, TrashCursor{}); !errors.Is(err, fault.ErrNotInTrash) {
		t.Errorf("after PURGE: got %v, want ErrNotInTrash", err)
	}
}

// A DROP from another cluster hides a row that is a minute old and was written a second after it.
func TestRowsThatAReplicatedDropHides(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump())
	a.must(exchange(a, b))
	a.run(op.Trash{Name: "p"})
	b.run(pump(float64(a.Clock.Add(-time.Minute).Sub(testNow).Milliseconds()), 1, 1))
	written := b.AppliedHLCTime()
	a.must(a.ship(b))
	dropped := b.Trashed()[0]
	for less := range time.Duration(2) {
		newer, err := b.HidesNewerRows(dropped, time.Duration(written-dropped.SharedAt)-less)
		must(t, err)
		older, err := b.HidesOlderRows(dropped, dropped.DropTime().Sub(a.Clock.Add(-time.Minute-time.Second))-less*time.Millisecond)
		if err != nil || newer != (less > 0) || older != (less > 0) {
			t.Errorf("%d below the margins: got %t, %t, %v", less, newer, older, err)
		}
	}
}

// The sink's clock is behind, so a DROP arrives before its own time.
func TestOriginOfDrop(t *testing.T) {
	for _, drop := range []op.Trash{{Name: "p"}, {Name: createPumps.Name, Stable: true}} {
		a, b := newSites(t)
		a.run(createPumps, pump())
		a.must(exchange(a, b))
		drop.Grace = catalog.Grace{Dropped: a.Clock.UnixMilli(), Until: a.Clock.Add(time.Hour).UnixMilli()}
		a.run(drop)
		*b.Clock = b.Clock.Add(-time.Minute)
		a.must(a.ship(b))
		if own, delivered := a.Trashed()[0], b.Trashed()[0]; own.IsFromPipe() || !delivered.IsFromPipe() {
			t.Errorf("%s: IsFromPipe is %t at the source, and %t at the sink", drop.Name, own.IsFromPipe(), delivered.IsFromPipe())
		}
	}
}
