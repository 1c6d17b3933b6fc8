package vnode

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// heldDelete returns a DELETE of the rows [from, to) of numbers, from the children of st.
func heldDelete(deleteID, from, to int64) op.Delete {
	span := block.Range{From: testNow.UnixMilli() + from, To: testNow.UnixMilli() + to}
	return op.Delete{Table: "st", Stable: true, Range: span, Grace: catalog.Grace{Dropped: deleteID, Until: deleteID + 1}}
}

func deletionOf(t testing.TB, v *Vnode, deleteID int64) apply.Deletion {
	t.Helper()
	list := v.Deletions("")
	i := slices.IndexFunc(list, func(x apply.Deletion) bool { return x.ID == deleteID })
	if i < 0 {
		t.Fatalf("DELETE %d is not among %v", deleteID, list)
	}
	return list[i]
}

// wantUndelete undoes a DELETE, and returns the number of pages.
func wantUndelete(t testing.TB, v *Vnode, deleteID, rows int64, gaps Gaps) (pages int) {
	t.Helper()
	var p UndeleteProgress
	for ; !p.Done; pages++ {
		var err error
		p, _, err = v.Undelete(t.Context(), deletionOf(t, v, deleteID), p)
		must(t, err)
	}
	if p.Rows != rows || p.Gaps != gaps {
		t.Errorf("got %d rows and gaps %b, want %d and %b", p.Rows, p.Gaps, rows, gaps)
	}
	return pages
}

// The result does not depend on compaction, survives a restart, and reaches the sink.
func TestUndelete(t *testing.T) {
	all, first, final := heldDelete(1, 0, 9), heldDelete(2, 1, 2), heldDelete(0, 1, 2)
	final.Grace = catalog.Grace{}
	for name, c := range map[string]struct {
		ops  []op.Op
		rows int64
		gaps Gaps
		want string
	}{
		"newer cells":    {[]op.Op{all, firstColumn(pump(1, 7, 7)), withNull(pump(2, 8, 8), 0)}, 1, 0, "p 1 7 1, p 2 null 8"},
		"earlier DELETE": {[]op.Op{first, all}, 1, 0, "p 2 2 2"},
		"earlier final":  {[]op.Op{final, all}, 1, 0, "p 2 2 2"},
		"later DELETE":   {[]op.Op{all, first}, 2, 0, "p 1 1 1, p 2 2 2"},
		"later final":    {[]op.Op{all, final}, 1, GapPurged, "p 2 2 2"},
		"deleted again":  {[]op.Op{all, pump(1, 7, 7), first}, 1, 0, "p 2 2 2"},
		"repeated batch": {[]op.Op{all, pump(1, 7, 7), all}, 2, 0, "p 1 7 7, p 2 2 2"},
		"added column":   {[]op.Op{all, addColumn("st", true, intColumn("added"))}, 2, 0, "p 1 1 1 null, p 2 2 2 null"},
	} {
		for _, compact := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", compact), func(t *testing.T) {
				a, b := newSites(t)
				a.run(createPumps, pump(1, 1, 1, 2, 2, 2))
				a.must(exchange(a, b))
				a.run(c.ops...)
				a.must(exchange(a, b))
				if compact {
					flushAndCompact(t, a.Vnode)
					a.Restart()
				}
				wantUndelete(t, a.Vnode, 1, c.rows, c.gaps)
				wantUndelete(t, a.Vnode, 1, 0, c.gaps)
				wantOnBoth(t, a, b, c.want)
			})
		}
	}
}

func TestUndeleteLosesToConcurrentWrites(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1, 2, 2, 2), heldDelete(1, 0, 9))
	a.cfg.CheckWriteSpace = func() error { // runs between the read and the write
		a.cfg.CheckWriteSpace = nil
		a.run(firstColumn(pump(1, 7, 7)), heldDelete(2, 2, 3))
		return nil
	}
	wantUndelete(t, a.Vnode, 1, 2, 0)
	wantOnBoth(t, a, b, "p 1 7 1")
}

// A replica that was rebuilt from a snapshot restores many rows and tables in bounded pages.
func TestUndeleteAfterSnapshot(t *testing.T) {
	const rows, tables = 40_000, undeletePageTables + 1
	v, log := leader(t, testConfig(t.TempDir()))
	var triples []float64
	for i := range rows {
		triples = append(triples, float64(i), 1, 2)
	}
	in := pump(triples...)
	for i := range tables {
		child := pump(1, 1, 1).Tables[0]
		child.Table = fmt.Sprint("t", i)
		in.Tables = append(in.Tables, child)
	}
	writeEach(t, v, createPumps, in, heldDelete(1, 0, rows))
	rebuilt := openTest(t, testConfig(t.TempDir()), log)
	from, to := mustSnapshot(t, v), mustReceive(t, rebuilt, 1, v.position().Index)
	sendChunks(t, from, to, math.MaxInt)
	finishTransfer(t, from, to)
	must(t, rebuilt.Install(v.position().Index))
	log.Replica = rebuilt
	lead(t, rebuilt)
	if pages := wantUndelete(t, rebuilt, 1, rows+tables, 0); pages < 4 {
		t.Errorf("got %d pages, want at least 4", pages)
	}
	catchUp(t, v, log)
	wantSame(t, v, rebuilt)
}

func TestUndeleteAfterSplit(t *testing.T) {
	s := newTestSplit(t, 1)
	next, x := s.Next[0], s.Shipper()
	defer x.Close()
	writeEach(t, s.Old, createPumps, pump(1, 1, 1, 2, 2, 2, 3, 3, 3), heldDelete(1, 1, 2), heldDelete(2, 2, 3))
	_, err := x.Pass(t.Context(), 1)
	must(t, err)
	must(t, s.Old.PurgeDeletion(t.Context(), deletionOf(t, s.Old, 1)))
	writeEach(t, s.Old, pump(4, 4, 4), heldDelete(3, 0, 9))
	s.Finish(t, x, 2)
	flushAndCompact(t, next)
	if list := next.Deletions(""); len(list) != 2 {
		t.Errorf("got %v, want the two that were not purged", list)
	}
	if held := catalog.HoldsOf(next.current.Load().Records(), next.Table("p").Series).Held; len(held) != 2 {
		t.Errorf("got holds %v, want one for each deletion", held)
	}
	wantLines(t, scanText(t, next, scanRequest{Table: "p"}))
	wantUndelete(t, next, 3, 2, 0)
	wantUndelete(t, next, 2, 1, 0)
	wantLines(t, scanText(t, next, scanRequest{Table: "p"}), "p 2 2 2", "p 3 3 3", "p 4 4 4")
}

func TestPurgeDeletionFreesRowsAndRecords(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	writeEach(t, v, createPumps, pump(1, 1, 1, 2, 2, 2), heldDelete(1, 0, 9))
	x := deletionOf(t, v, 1)
	if bytes, err := v.HeldBytes(t.Context(), x); countBlocks(t, v) != 1 || bytes == 0 || err != nil {
		t.Fatalf("the rows are not held: %d bytes, %v", bytes, err)
	}
	must(t, v.PurgeDeletion(t.Context(), x))
	if n := countBlocks(t, v) + countKeys(t, v, catalog.KeyHolds) + countKeys(t, v, catalog.KeyDeletion); n != 0 {
		t.Errorf("%d blocks and records remain", n)
	}
}

func TestUndeleteReportsGaps(t *testing.T) {
	a, _ := newSites(t)
	a.cfg.IsSeries = isChild
	a.run(createPumps, pump(1, 1, 1), heldDelete(1, 0, 9), op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}})
	wantUndelete(t, a.Vnode, 1, 0, GapDropped)
	a.age(2 * time.Hour)
	a.run(op.Undrop{Name: "p", Dropped: 1}, op.SetKeep{Keep: time.Hour, Grace: time.Hour})
	flushAndCompact(t, a.Vnode)
	wantAfterSweep(t, a.Vnode, "p")
	wantUndelete(t, a.Vnode, 1, 0, GapKeep)
	a.run(op.SetKeep{Keep: 9 * time.Hour})
	wantUndelete(t, a.Vnode, 1, 1, 0)
	for i := range int64(1024) { // the limit of holds
		a.run(heldDelete(2+i, 0, 9))
	}
	wantUndelete(t, a.Vnode, 1, 0, GapPurged)
	wantUndelete(t, a.Vnode, 2, 1, 0)
}

func TestHeldRowsAreRepaired(t *testing.T) {
	withReplicaPair(t, func(p *replicaPair) {
		rows := mustDigest(p, p.a).Rows
		write(p, p.a, heldDelete(1, 0, pairRows))
		catchUp(p, p.b, p.log)
		flushAndCompact(p, p.b)
		p.corrupt("block")
		wantUndelete(p, p.a, 1, rows, 0)
	})
}

// The source cannot restore a row that only the sink had.
func TestUndeleteAtTheSink(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.must(exchange(a, b))
	b.run(pump(2, 2, 2))
	a.run(heldDelete(1, 0, 9))
	wantUndelete(t, a.Vnode, 1, 1, 0)
	wantOnBoth(t, a, b, "p 1 1 1")
	flushAndCompact(t, b.Vnode)
	b.Restart()
	wantUndelete(t, b.Vnode, b.Deletions("st")[0].ID, 1, 0)
	wantOnBoth(t, a, b, "p 1 1 1, p 2 2 2")
}

func TestUndeleteReportsPurgedChild(t *testing.T) {
	for name, drop := range map[string][]op.Op{
		"PURGE":           {op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Purge{Name: "p", Dropped: 1}},
		"no grace period": {op.Trash{Name: "p"}},
	} {
		t.Run(name, func(t *testing.T) {
			a, _ := newSites(t)
			a.run(createPumps, pump(1, 1, 1), heldDelete(1, 0, 9))
			a.run(drop...)
			a.run(pump(2, 2, 2), heldDelete(2, 0, 9))
			a.Restart()
			wantUndelete(t, a.Vnode, 1, 0, GapPurged)
			wantUndelete(t, a.Vnode, 2, 1, 0)
		})
	}
}

// The deleted rows of a table that was dropped and created again are returned to the caller.
func TestUndeleteOfRecreatedTable(t *testing.T) {
	grace := catalog.Grace{Dropped: 5, Until: 6}
	for name, again := range map[string][]op.Op{
		"child":       {op.Trash{Name: "p", Grace: grace}, pump()},
		"super table": {op.Trash{Name: "st", Stable: true, Grace: grace}, createPumps},
	} {
		v, _ := leader(t, testConfig(t.TempDir()))
		writeEach(t, v, createPumps, pump(1, 1, 1, 2, 2, 2), heldDelete(1, 0, 2))
		writeEach(t, v, again...)
		p, toMerge, err := v.Undelete(t.Context(), deletionOf(t, v, 1), UndeleteProgress{})
		if err != nil || p.Rows != 0 || p.Gaps != 0 || len(toMerge) != 1 || toMerge[0].Rows.Len() != 1 {
			t.Errorf("%s: got %+v, %v and %v to merge", name, p, err, toMerge)
		}
	}
}

func TestDeletionsOfEachTable(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	ofChild := heldDelete(1, 1, 2)
	ofChild.Table, ofChild.Stable = "p", false
	writeEach(t, v, createPumps, pump(1, 1, 1), ofChild, ofChild, heldDelete(7, 0, 9))
	must(t, v.MarkUndone(t.Context(), deletionOf(t, v, 2)))
	for table, want := range map[string]string{"": "[st 7 false p 1 false p 2 true]", "p": "[p 1 false p 2 true]", "st": "[st 7 false]", "missing": "[]"} {
		var got []any
		for _, x := range v.Deletions(table) {
			got = append(got, x.Table, x.ID, x.Undone)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, want %s", table, got, want)
		}
	}
	for deleteID, want := range map[int64]bool{1: true, 2: false, 7: false} {
		if got, err := v.HidesValues(t.Context(), deletionOf(t, v, deleteID), func(block.Version) bool { return true }); got != want || err != nil {
			t.Errorf("DELETE %d hides values: %t, %v", deleteID, got, err)
		}
	}
	for span, want := range map[block.Range]block.Range{millis(-1, 0): {}, millis(-1, 1): millis(0, 9), millis(9, 10): {}} {
		if got, err := v.LastRemoval(v.Table("p"), span); got.Range != want || got.NoStart || err != nil {
			t.Errorf("the last removal in %v is %+v, %v", span, got, err)
		}
	}
}
