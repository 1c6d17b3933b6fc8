package vnode

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	testseeds "github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A fork is two replicas with a common past. The next write reaches only standby, and then the clock advances.
type fork struct {
	master, standby *site
	clock           time.Time
}

// lostIndex returns the index of the last entry that lose has written.
func (f *fork) lostIndex() id.Index { return f.standby.Vnode.Applied() }

func newFork(t testing.TB, past ...op.Op) *fork {
	f := &fork{clock: testNow}
	f.master, f.standby = newSite(t, testCluster, &f.clock), newSite(t, testCluster, &f.clock)
	f.master.run(past...)
	f.clock = testNow
	f.standby.run(past...)
	f.clock = f.clock.Add(time.Second)
	return f
}

// lose writes a statement that the master forgets, and returns its rows as they travel.
func (f *fork) lose(s op.Statement) []op.LoggedRows {
	t := f.standby.T
	_, err := f.standby.Vnode.Write(t.Context(), s)
	must(t, err)
	f.clock = f.clock.Add(time.Second)

	rows, omitted, err := f.standby.LoggedRows(f.standby.Log.Entries[len(f.standby.Log.Entries)-1].Data)
	must(t, err)
	expect.Equal(t, omitted, nil)
	d := unpack.Checked(op.AppendLoggedRows(nil, rows))
	rows = op.DecodeLoggedRows(&d)
	must(t, d.End())
	return rows
}

func storeLogged(t testing.TB, v *Vnode, rows []op.LoggedRows) (refused int) {
	t.Helper()
	result, err := v.StoreLogged(t.Context(), rows, v.Applied()+1)
	must(t, err)
	return len(result.Refused)
}

func tableText(t testing.TB, v *Vnode, table string) string {
	if v.Table(table) == nil {
		return "no table"
	}
	return strings.ToLower(strings.Join(scanText(t, v, scanRequest{Table: table}), ", "))
}

func joined(inserts ...op.Insert) (all op.Insert) {
	for _, in := range inserts {
		all.Tables = append(all.Tables, in.Tables...)
	}
	return all
}

func TestLoggedRowsLoseToLaterStatements(t *testing.T) {
	ops := func(list ...op.Op) []op.Op { return list }
	first := block.Range{From: testNow.UnixMilli() + 1, To: testNow.UnixMilli() + 2}
	grace := catalog.Grace{Dropped: testNow.Add(time.Minute).UnixMilli(), Until: testNow.Add(time.Hour).UnixMilli()}
	drop, dropStable := op.Trash{Name: "p", Grace: grace}, op.Trash{Name: "st", Stable: true}
	dropSecond := alterPumps(sql.AlterDrop, false, sensorColumns[1].Name)
	exists := ops(pump(0, 9, 9))

	for name, c := range map[string]struct {
		past  []op.Op
		lost  op.Insert
		later []op.Op
		want  string
		fate  string
	}{
		"nothing happens":          {exists, pump(1, 1, 1), nil, "p 0 9 9, p 1 1 1", ""},
		"an older value":           {exists, pump(0, 1, 1), nil, "p 0 1 1", ""},
		"a newer value":            {exists, pump(1, 1, 1, 2, 2, 2), ops(firstColumn(pump(1, 7, 7))), "p 0 9 9, p 1 7 1, p 2 2 2", ""},
		"a DELETE":                 {exists, pump(1, 1, 1, 2, 2, 2), ops(op.Delete{Table: "p", Range: first}), "p 0 9 9, p 2 2 2", ""},
		"a written NULL":           {exists, withNull(pump(0, 1, 1), 0), nil, "p 0 null 1", ""},
		"an omitted column":        {exists, firstColumn(pump(0, 1, 1)), nil, "p 0 1 9", ""},
		"an added column":          {exists, pump(1, 1, 1), ops(addColumn("st", true, intColumn("c"))), "p 0 9 9 null, p 1 1 1 null", ""},
		"a dropped column":         {exists, pump(1, 1, 1), ops(dropSecond), "p 0 9, p 1 1", ""},
		"a dropped table":          {exists, pump(1, 1, 1), ops(drop), "no table", "waits"},
		"a table of that name":     {exists, pump(1, 1, 1), ops(op.Trash{Name: "p"}, pump(5, 5, 5)), "p 5 5 5", "refused"},
		"a new child":              {nil, pump(1, 1, 1), nil, "p 1 1 1", ""},
		"a child created again":    {nil, pump(1, 1, 1), ops(pump(5, 5, 5)), "p 1 1 1, p 5 5 5", ""},
		"and then dropped":         {nil, pump(1, 1, 1), ops(pump(5, 5, 5), drop), "no table", "waits"},
		"and then created again":   {nil, pump(1, 1, 1), ops(pump(5, 5, 5), drop, pump(6, 6, 6)), "p 6 6 6", "refused"},
		"and then purged":          {nil, pump(1, 1, 1), ops(pump(5, 5, 5), op.Trash{Name: "p"}), "no table", "refused"},
		"a dropped super table":    {exists, pump(1, 1, 1), ops(op.Trash{Name: "st", Stable: true, Grace: grace}), "no table", "waits"},
		"another super table":      {nil, pump(1, 1, 1), ops(dropStable, createPumps), "no table", "refused"},
		"a plain table in the way": {nil, pump(1, 1, 1), ops(createSensor("p")), "", "refused"},
		"NULL beside omitted": {
			ops(pump(0, 9, 9, 1, 9, 9)), joined(withNull(pump(0, 1, 1), 1), firstColumn(pump(1, 2, 2))), nil, "p 0 1 null, p 1 2 9", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFork(t, append(ops(createPumps), c.past...)...)
			rows := f.lose(op.Statement{Op: c.lost})
			f.master.run(c.later...)

			for range 2 { // the second call changes nothing
				result, err := f.master.StoreLogged(t.Context(), rows, f.lostIndex())
				must(t, err)
				expect.Equal(t, strings.Repeat("refused", len(result.Refused))+strings.Repeat("waits", len(result.Waiting)), c.fate)
				expect.Equal(t, tableText(t, f.master.Vnode, "p"), c.want)
				flushAndCompact(t, f.master.Vnode)
				expect.Equal(t, tableText(t, f.master.Vnode, "p"), c.want)
			}
		})
	}
}

// The clock of the lost write was an hour ahead of the next leader's, which has not even reached the last common write.
func TestBackdatedRowsFollowTheOrderOfTheLog(t *testing.T) {
	f := newFork(t, createPumps, pump(0, 9, 9))
	previous := f.standby.AppliedHLCTime()
	f.clock = testNow.Add(time.Hour)
	f.standby.run(pump(0, 1, 1, 1, 1, 1))
	rows, _, err := f.standby.LoggedRows(op.Backdate(f.standby.Log.Entries[len(f.standby.Log.Entries)-1].Data, previous))
	must(t, err)

	f.clock = testNow.Add(-time.Second)
	f.master.LeaderChanged(f.master.LeaderTerm()+1, id.UUID{1}, true)
	f.master.run(pump(1, 0, 0))
	expect.Equal(t, f.master.AppliedHLCTime() > rows[0].Version.HLCTime, true)

	storeLogged(t, f.master.Vnode, rows)
	expect.Equal(t, tableText(t, f.master.Vnode, "p"), "p 0 1 1, p 1 0 0")
}

// Whatever follows the lost write, the master ends with the rows of a replica that has never lost it.
func TestLoggedRowsMatchUnbrokenLog(t *testing.T) {
	rng := rand.New(rand.NewPCG(testseeds.For(t), 0))
	insert := func() op.Op {
		var all op.Insert
		for range 1 + rng.IntN(4) {
			in := insertInto([]string{"a", "b"}[rng.IntN(2)], float64(rng.IntN(5)), float64(rng.IntN(100)), float64(rng.IntN(100)))
			if rng.IntN(3) == 0 {
				in = withNull(in, rng.IntN(2))
			}
			if rng.IntN(2) == 0 {
				in.Tables[0].Rows = onlyColumn(rng.IntN(2), in.Tables[0].Rows)
			}
			all = joined(all, in)
		}
		return all
	}

	f := newFork(t, createSensor("a"), createSensor("b"))
	for round := range 200 {
		rows := f.lose(op.Statement{Op: insert()})
		for range rng.IntN(3) {
			later := insert()
			if from := testNow.UnixMilli() + rng.Int64N(5); rng.IntN(3) == 0 {
				later = op.Delete{Table: "a", Range: block.Range{From: from, To: from + 2}}
			}
			f.master.run(later)
			f.standby.run(later)
		}

		expect.Equal(t, storeLogged(t, f.master.Vnode, rows), 0)
		f.clock = f.clock.Add(time.Second)
		for _, table := range []string{"a", "b"} {
			expect.Equal(t, tableText(t, f.master.Vnode, table), tableText(t, f.standby.Vnode, table), "round", round)
		}
	}
}

func TestLoggedRowsCreateChildAfterTagsChange(t *testing.T) {
	f := newFork(t, createPumps)
	rows := f.lose(op.Statement{Op: pump(1, 1, 1)})
	f.master.run(alterPumps(sql.AlterDrop, true, "x"), alterPumps(sql.AlterAdd, true, "z"))
	storeLogged(t, f.master.Vnode, rows)

	p := f.master.Vnode.Table("p")
	expect.Equal(t, []col.Value{p.Schema().Tag(p, 0), p.Schema().Tag(p, 1)}, append(ints(2), col.Value{}))
}

// A backup's rows each have their own version.
func TestLoggedRowsKeepSavedVersions(t *testing.T) {
	f := newFork(t, createPumps, pump(1, 9, 9, 2, 9, 9))
	restored := pump(1, 1, 1, 2, 2, 2)
	in := &restored.Tables[0]
	in.HLCTime, in.Origin, in.SkipNulls = hlc.At(f.clock), testCluster, true
	in.Saved = map[int64]block.Version{testNow.UnixMilli() + 1: {HLCTime: hlc.At(testNow.Add(-time.Hour)), Origin: testCluster}}

	storeLogged(t, f.master.Vnode, f.lose(op.Statement{Op: restored}))
	expect.Equal(t, tableText(t, f.master.Vnode, "p"), "p 1 9 9, p 2 2 2")
}

func TestLoggedRowsSkipExecutedStatement(t *testing.T) {
	f := newFork(t, createPumps)
	s := op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: pump(1, 1, 1)}
	rows := f.lose(s)
	_, err := f.master.Vnode.Write(t.Context(), s)
	must(t, err)

	entries := len(f.master.Log.Entries)
	storeLogged(t, f.master.Vnode, rows)
	expect.Equal(t, len(f.master.Log.Entries), entries)
}

func TestLoggedRowsStayDeletedInNewSeries(t *testing.T) {
	f := newFork(t, createPumps, pump(0, 9, 9))
	rows := f.lose(op.Statement{Op: pump(1, 1, 1, 2, 2, 2)})
	f.master.run(op.Delete{Table: "p", Range: block.Range{From: 1, To: testNow.UnixMilli() + 2}})
	_, err := f.master.Propose(t.Context(), op.KindNewSeries, binary.AppendUvarint(nil, uint64(f.master.Vnode.Table("p").ID)))
	must(t, err)

	storeLogged(t, f.master.Vnode, rows)
	expect.Equal(t, tableText(t, f.master.Vnode, "p"), "p 2 2 2")
}

func TestLoggedRowsOmitExpiredRows(t *testing.T) {
	const day = 24 * time.Hour
	f := newFork(t, createPumps)
	rows := f.lose(op.Statement{Op: pump(-float64((36 * time.Hour).Milliseconds()), 1, 1, 2, 2, 2)})
	f.master.run(op.SetKeep{Keep: day})

	expect.Equal(t, storeLogged(t, f.master.Vnode, rows), 0)
	expect.Equal(t, tableText(t, f.master.Vnode, "p"), "p 2 2 2")
}

// The master has no clock battery. The rows wait, because later writes would inherit their version.
func TestLoggedRowsWaitForClock(t *testing.T) {
	f := newFork(t, createPumps)
	f.clock = testNow.Add(2 * maxAhead)
	rows := f.lose(op.Statement{Op: pump(1, 1, 1)})

	f.clock = testNow
	_, err := f.master.StoreLogged(t.Context(), rows, 0)
	expect.Equal(t, errors.Is(err, fault.ErrAhead), true, err)
	f.clock = testNow.Add(2 * maxAhead)
	storeLogged(t, f.master.Vnode, rows)
	expect.Equal(t, tableText(t, f.master.Vnode, "p"), "p 1 1 1")
}

func TestLoggedRowsReachPipe(t *testing.T) {
	f := newFork(t, createPumps, pump(0, 9, 9))
	sink := newSite(t, testCluster+1, &f.clock)
	rows := f.lose(op.Statement{Op: pump(1, 1, 1, 2, 2, 2)})
	f.master.run(pump(2, 7, 7))
	must(t, exchange(f.master, sink))

	storeLogged(t, f.master.Vnode, rows)
	wantOnBoth(t, f.master, sink, "p 0 9 9, p 1 1 1, p 2 7 7")
}

func TestBadLoggedRowsKeepNoOthersOut(t *testing.T) {
	f := newFork(t, createPumps, createSensor("a"))
	good := f.lose(op.Statement{Op: joined(insertInto("a", 1, 1, 1), pump(1, 1, 1))})
	spoil := func(from int, change func(*op.LoggedRows)) op.LoggedRows {
		r := good[from]
		change(&r)
		return r
	}
	bad := []op.LoggedRows{
		spoil(0, func(r *op.LoggedRows) { r.Block = block.WithSchema(slices.Clone(r.Block), 9) }),
		spoil(0, func(r *op.LoggedRows) { r.Block = r.Block[:len(r.Block)-1] }),
		spoil(0, func(r *op.LoggedRows) { r.Version = block.Version{} }),
		spoil(1, func(r *op.LoggedRows) { r.Table = "" }),
		spoil(1, func(r *op.LoggedRows) { r.Table = "st" }),
		spoil(1, func(r *op.LoggedRows) { r.Table, r.Tags = "q", ints(1<<40, 1) }),
	}

	expect.Equal(t, storeLogged(t, f.master.Vnode, slices.Concat(bad, good)), len(bad))
	expect.Equal(t, f.master.Text(), f.standby.Text())
}

func TestLoggedRowsDescribeOtherStatements(t *testing.T) {
	f := newFork(t, createPumps, pump(1, 1, 1), op.Delete{Table: "p", Range: block.Range{From: 1, To: 2}})
	rows, omitted, err := f.standby.LoggedRows(f.standby.Log.Entries[len(f.standby.Log.Entries)-1].Data)
	must(t, err)
	expect.Equal(t, rows, nil)
	expect.Equal(t, omitted, []string{"Delete p"})
}

// FuzzStoreLogged checks that no request stops the replica, or leaves rows that it cannot read.
func FuzzStoreLogged(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	seed := newFork(f, createPumps, createSensor("a"))
	f.Add(op.AppendLoggedRows(nil, seed.lose(op.Statement{Op: joined(insertInto("a", 1, 1, 1), pump(1, 1, 1, 2, 2, 2))})))
	f.Add(op.AppendLoggedRows(nil, seed.lose(op.Statement{Op: joined(withNull(pump(0, 1, 1), 1), firstColumn(pump(1, 2, 2)))})))
	f.Add(seed.standby.Log.Entries[len(seed.standby.Log.Entries)-1].Data)

	v := seed.master.Vnode
	f.Fuzz(func(t *testing.T, input []byte) {
		_, _, _ = v.LoggedRows(input)

		d := unpack.Checked(input)
		rows := op.DecodeLoggedRows(&d)
		if d.End() != nil {
			return
		}
		if _, err := v.StoreLogged(t.Context(), rows, v.Applied()+1); err != nil && !errors.Is(err, fault.ErrAhead) {
			t.Fatal(err)
		}
		mustDigest(t, v)
	})
}
