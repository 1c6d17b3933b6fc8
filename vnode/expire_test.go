package vnode

import (
	"errors"
	"fmt"
	"testing"
	"time"
	"weak"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func isChild(t *catalog.Table) bool { return t.Stable != nil }

// newExpiringSites returns two sites whose child tables expire. The first has a KEEP of one hour.
func newExpiringSites(t *testing.T) (short, long *site) {
	short, long = newSites(t)
	short.cfg.IsSeries = isChild
	long.cfg.IsSeries = isChild
	short.run(op.SetKeep{Keep: time.Hour}, createPumps)
	return short, long
}

// age lets time pass, and expires rows.
func (s *site) age(d time.Duration) {
	*s.Clock = s.Clock.Add(d)
	_, err := s.Propose(s.T.Context(), op.KindAge, op.AppendAge(hlc.At(*s.Clock), op.AgeSteady))
	s.must(err)
}

// currentPump returns an insert into p with the current time.
func (s *site) currentPump() op.Insert {
	return pump(float64(s.Clock.Sub(testNow).Milliseconds()), 2, 2)
}

// shipAndConfirm ships the log, and releases it.
func (s *site) shipAndConfirm(to *site) {
	s.must(s.ship(to))
	s.must(s.AdvancePin(s.T.Context(), 1, to.StreamCheckpoint(s.Sink(to.Site).Stream).Position, nil))
}

// wantAfterSweep makes one pass of ExpireTables, and checks which tables remain.
func wantAfterSweep(t *testing.T, v *Vnode, want ...string) {
	t.Helper()
	v.sweep = tableSweep{}
	for more := true; more; {
		var err error
		more, err = v.ExpireTables(t.Context(), nil)
		must(t, err)
	}
	wantLines(t, namesOfTables(v.Tables()), want...)
}

func TestExpiryReturnsMemoryAndDisk(t *testing.T) {
	a, _ := newExpiringSites(t)
	a.run(createSensor("plain"))
	before := a.CatalogBytes()
	for round := range 2 {
		var in op.Insert
		for i := range sweepPageTables + 10 {
			rows := a.currentPump().Tables[0]
			rows.Table = fmt.Sprint("t", round, "_", i)
			in.Tables = append(in.Tables, rows)
		}
		a.run(in, op.Delete{Table: in.Tables[0].Table, Range: block.Range{}.OrAllTime()})
		flushNow(t, a.Vnode)
		wantAfterSweep(t, a.Vnode, namesOfTables(a.Tables())...)
		selectByTag(a.Vnode, a.Stable("st"), "x", ints(1)[0]) // builds the tag index
		table := weak.Make(a.Table(in.Tables[1].Table))

		a.age(2 * time.Hour)
		wantAfterSweep(t, a.Vnode, "plain")
		flushAndCompact(t, a.Vnode)
		wantLines(t, rowFiles(t, a.Vnode))
		wantLines(t, namesOfTables(selectByTag(a.Vnode, a.Stable("st"), "x", ints(1)[0])))
		if got, marks := a.CatalogBytes(), countKeys(t, a.Vnode, catalog.KeyExpiryMark); got != before || marks != 0 {
			t.Errorf("got %d bytes of records and %d marks, want %d and 0", got, marks, before)
		}
		if liveHeap(); table.Value() != nil {
			t.Error("an expired table is still in memory")
		}
	}
}

func TestExpiryPassEndsWhileTablesArrive(t *testing.T) {
	a, _ := newExpiringSites(t)
	for turn := range 3 {
		var in op.Insert
		for i := range sweepPageTables {
			rows := a.currentPump().Tables[0]
			rows.Table = fmt.Sprint("t", turn, "_", i)
			in.Tables = append(in.Tables, rows)
		}
		a.run(in)

		more, err := a.ExpireTables(t.Context(), nil)
		must(t, err)
		if !more {
			return
		}
	}
	t.Error("the pass has not ended, although it has visited all tables that existed at its start")
}

// A change between the mark and the removal keeps the table, also on replicas that restart or receive a
// snapshot at that moment.
func TestExpirySparesChangedTable(t *testing.T) {
	const later = float64(2 * time.Hour / time.Millisecond)
	grace := catalog.Grace{Dropped: 1, Until: 2}
	for name, c := range map[string]struct{ between, after []op.Op }{
		"unchanged":   {},
		"one row":     {between: []op.Op{pump(later, 1, 1)}},
		"two rows":    {between: []op.Op{pump(later, 1, 1, later+1, 1, 1)}},
		"SET TAG":     {between: []op.Op{op.SetTags{Table: "p", Names: []string{"x"}, Tags: ints(5)}}},
		"DROP TABLE":  {[]op.Op{op.Trash{Name: "p", Grace: grace}}, []op.Op{op.Undrop{Name: "p", Dropped: 1}}},
		"DROP STABLE": {[]op.Op{op.Trash{Name: "st", Stable: true, Grace: grace}}, []op.Op{op.Undrop{Name: "st", Dropped: 1}}},
	} {
		t.Run(name, func(t *testing.T) {
			a, _ := newExpiringSites(t)
			a.run(pump(1, 1, 1))
			a.age(2 * time.Hour)
			table := a.Table("p").ID
			mark, err := a.Propose(t.Context(), op.KindMarkTables, appendIDs(nil, table))
			must(t, err)
			a.run(c.between...)
			a.Restart()
			copied := openTest(t, testConfig(t.TempDir()), nil)
			incoming := mustReceive(t, copied, 1, a.Applied())
			finishTransfer(t, mustSnapshot(t, a.Vnode), incoming)
			must(t, copied.Install(a.Applied()))
			_, err = a.Propose(t.Context(), op.KindExpireTables, appendIDs(nil, mark.Pos, table))
			must(t, err)
			a.run(c.after...)
			if exists := a.Table("p") != nil; exists != (c.between != nil) {
				t.Errorf("the table exists: %v", exists)
			}
			for _, follower := range []*Vnode{copied, openTest(t, testConfig(t.TempDir()), nil)} {
				catchUp(t, follower, a.Log)
				wantSame(t, follower, a.Vnode)
			}
		})
	}
}

func TestExpiryWithOutdatedDecision(t *testing.T) {
	a, _ := newExpiringSites(t)
	a.run(pump(1, 1, 1))
	a.age(2 * time.Hour)
	table := a.Table("p").ID
	oldMark, err := a.Propose(t.Context(), op.KindMarkTables, appendIDs(nil, table))
	must(t, err)
	a.run(a.currentPump())
	must(t, a.markAndExpire(t.Context(), &a.current.Load().LiveView, []catalog.ObjectID{table}))
	_, err = a.Propose(t.Context(), op.KindExpireTables, appendIDs(nil, oldMark.Pos, table))
	must(t, err)
	wantAfterSweep(t, a.Vnode, "p")
}

func TestInsertPreparedBeforeExpiryIsRefused(t *testing.T) {
	a, _ := newExpiringSites(t)
	a.run(pump(1, 1, 1))
	a.age(2 * time.Hour)
	w, err := a.prepare(t.Context(), op.Statement{Op: a.currentPump()})
	must(t, err)
	wantAfterSweep(t, a.Vnode)
	if _, err := a.submit(t.Context(), w); !errors.Is(err, fault.ErrNoTable) {
		t.Errorf("got %v, want %v, which node/ingest retries", err, fault.ErrNoTable)
	}
}

func TestHiddenRowsKeepTheirTable(t *testing.T) {
	a, _ := newExpiringSites(t)
	a.run(pump(-600_000, 1, 1), op.SetKeep{Keep: time.Minute, Grace: time.Hour})
	flushNow(t, a.Vnode)
	wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}))
	wantAfterSweep(t, a.Vnode, "p")
	a.run(op.SetKeep{Keep: time.Hour})

	const year = 365 * 24 * time.Hour
	*a.Clock = a.Clock.Add(year)
	for _, confirmed := range []bool{false, true} {
		a.cfg.ClockConfirmed = func() bool { return confirmed }
		must(t, a.AdvanceRetentionTime(t.Context(), time.Second))
		wantAfterSweep(t, a.Vnode, "p")
	}
	a.age(-year)
	wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}), "p -600000 1 1")
}

func TestExpiryAtSource(t *testing.T) {
	a, b := newExpiringSites(t)
	a.shipAndConfirm(b)
	a.run(pump(1, 1, 1))
	a.age(2 * time.Hour)
	wantAfterSweep(t, a.Vnode, "p") // the sink lacks the row
	a.Restart()
	wantAfterSweep(t, a.Vnode, "p")
	a.shipAndConfirm(b)
	wantAfterSweep(t, a.Vnode)
	if n := countKeys(t, a.Vnode, catalog.KeyTableTombstone); n != 0 {
		t.Errorf("got %d table tombstones", n)
	}
	a.run(pump(7_200_000, 2, 2))
	a.shipAndConfirm(b)
	wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p"}), "p 1 1 1", "p 7200000 2 2")

	a.run(a.currentPump())
	a.age(2 * time.Hour)
	a.cfg.LogCompacted = func(id.Index) bool { return true } // the sink was away for too long
	wantAfterSweep(t, a.Vnode)
}

func TestExpiryAtSink(t *testing.T) {
	sink, source := newExpiringSites(t)
	source.run(createPumps, pump(1, 1, 1))
	source.shipAndConfirm(sink)
	sink.age(2 * time.Hour)
	wantAfterSweep(t, sink.Vnode)
	source.run(pump(7_200_000, 2, 2))
	source.shipAndConfirm(sink)
	wantLines(t, scanText(t, sink.Vnode, scanRequest{Table: "p"}), "p 7200000 2 2")

	sink.age(2 * time.Hour)
	wantAfterSweep(t, sink.Vnode)
	sink.run(op.SetKeep{Keep: DefaultKeep}) // causes a resync
	must(t, exchange(source, sink))
	wantLines(t, scanText(t, sink.Vnode, scanRequest{Table: "p"}), "p 1 1 1", "p 7200000 2 2")
}

func TestSharedDeleteKeepsTable(t *testing.T) {
	a, b := newExpiringSites(t)
	a.run(pump(1, 1, 1))
	a.shipAndConfirm(b)
	a.age(2 * time.Hour)
	a.run(op.Delete{Table: "p", Range: block.Range{}.OrAllTime()})
	a.shipAndConfirm(b)
	wantAfterSweep(t, a.Vnode, "p")
	a.age(2 * time.Hour)
	wantAfterSweep(t, a.Vnode)
}

func TestSummaryOmitsEmptySeries(t *testing.T) {
	a, _ := newExpiringSites(t)
	without := a.Summary()
	in := pump(1, 1, 1)
	in.Tables[0].Table = "t_5674733529a38572948e6d500eacb850"
	a.run(in)
	if got := a.Summary().Tables; got != 2 {
		t.Errorf("got %d tables, want 2", got)
	}
	a.age(2 * time.Hour)
	if got := a.Summary(); got != without {
		t.Errorf("got %+v, want %+v", got, without)
	}
}

func TestExpiryDuringRestore(t *testing.T) {
	a, _ := newExpiringSites(t)
	beforeSecondWrite(a.Vnode, func() { wantAfterSweep(t, a.Vnode) })
	if err := a.Restore(t.Context(), pump(1, 1, 1).Tables); !errors.Is(err, fault.ErrNoTable) {
		t.Fatalf("got %v, want %v", err, fault.ErrNoTable)
	}
	restore(t, a.Vnode, pump(1, 1, 1))
	wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}), "p 1 1 1")
}

func TestExpiryDuringSplit(t *testing.T) {
	s := newTestSplit(t, 1)
	s.Old.cfg.IsSeries = isChild
	writeEach(t, s.Old, op.SetKeep{Keep: time.Hour}, createPumps, pump(1, 1, 1))
	writeEach(t, s.Old, createSensor("x"), op.SetTTL{Table: "x", Days: 7})
	x := s.Shipper()
	defer x.Close()
	_, err := x.Pass(t.Context(), 1)
	must(t, err)
	ageTo(t, s.Old, testNow.Add(2*time.Hour))
	wantAfterSweep(t, s.Old, "x")
	s.Finish(t, x, 1)
	wantLines(t, namesOfTables(s.Next[0].Tables()), "x")
	if got := s.Next[0].Table("x").TTL.Days; got != 7 {
		t.Errorf("got TTL %d, want 7", got)
	}
}

func TestTTL(t *testing.T) {
	const day = 24 * time.Hour
	a, _ := newSites(t)
	withRow := pump(1, 1, 1)
	withRow.Tables[0].Using.TTLDays = 1
	a.run(op.SetKeep{Keep: 3 * day}, createPumps, createSensor("altered"), createSensor("kept"))
	for _, cmd := range []op.Op{
		withRow,
		op.CreateChild{Name: "child", Using: *withRow.Tables[0].Using},
		op.CreateTable{Name: "plain", Columns: tableColumns(sensorColumns...), TTLDays: 1},
		op.SetTTL{Table: "altered", Days: 2},
		op.SetTTL{Table: "kept", Days: 1},
		op.SetTTL{Table: "kept"},
	} {
		a.run(cmd)
	}
	a.Restart()
	for _, want := range []string{"altered child kept p plain", "altered kept p", "kept p", "kept"} {
		wantAfterSweep(t, a.Vnode, want)
		a.age(day + time.Minute)
	}
}

// Only the sink shows the row at time 1, so no DELETE at the source may remove it.
func TestSharedDeleteIsLimitedToKeep(t *testing.T) {
	shipOldRow := func(a, b *site) {
		a.run(pump(1, 1, 1))
		a.shipAndConfirm(b)
		a.age(2 * time.Hour)
	}
	for name, prepare := range map[string]func(a, b *site){
		"expired row": shipOldRow,
		"expired series": func(a, b *site) {
			shipOldRow(a, b)
			wantAfterSweep(t, a.Vnode)
		},
		"hidden row": func(a, b *site) {
			a.run(op.SetKeep{Keep: DefaultKeep})
			shipOldRow(a, b)
			a.run(op.SetKeep{Keep: time.Hour, Grace: time.Hour})
		},
		"KEEP was extended": func(a, b *site) {
			shipOldRow(a, b)
			a.run(op.SetKeep{Keep: DefaultKeep})
		},
		"the source never had the row": func(a, b *site) {
			b.run(createPumps, pump(1, 1, 1))
			a.age(2 * time.Hour)
		},
		"several entries": func(a, b *site) {
			shipOldRow(a, b)
			var in op.Insert
			for i := range deleteTablesPerEntry {
				rows := a.currentPump().Tables[0]
				rows.Table = fmt.Sprint("t", i)
				in.Tables = append(in.Tables, rows)
			}
			a.run(in)
		},
	} {
		for _, table := range []string{"p", "st"} {
			t.Run(name+"/"+table, func(t *testing.T) {
				a, b := newExpiringSites(t)
				prepare(a, b)
				a.run(a.currentPump())
				a.shipAndConfirm(b)
				a.run(op.Delete{Table: table, Stable: table == "st", Range: block.Range{}.OrAllTime()})
				a.shipAndConfirm(b)
				wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}))
				wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p"}), "p 1 1 1")
			})
		}
	}
}

func TestSharedDeleteCoversVisibleRowsBeyondKeep(t *testing.T) {
	a, b := newExpiringSites(t)
	a.run(pump(1, 1, 1))
	a.shipAndConfirm(b)
	*a.Clock = a.Clock.Add(2 * time.Hour) // the log does not have this time yet
	a.run(op.Delete{Table: "p", Range: block.Range{}.OrAllTime()})
	wantLines(t, scanText(t, a.Vnode, scanRequest{Table: "p"}))
}

func TestRepeatedSharedDeleteReplacesItsTombstone(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(1, 1, 1))
	a.shipAndConfirm(b)
	for range 10 {
		a.run(op.Delete{Table: "p", Range: block.Range{}.OrAllTime()})
	}
	if list := catalog.RangeTombstonesOf(a.current.Load().Records(), a.Table("p").Series); len(list) != 1 {
		t.Errorf("got the tombstones %v, want one", list)
	}
}
