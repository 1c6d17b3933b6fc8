package vnode

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// agingLeader is a leader whose clock the test controls. newAgingLeader gives it one row for each
// of the last 60 minutes.
type agingLeader struct {
	*Vnode
	t    *testing.T
	log  *testLog
	wall time.Time
}

func hourKeepConfig(t *testing.T) Config {
	cfg := testConfig(t.TempDir())
	cfg.Keep = time.Hour
	return cfg
}

func newAgingLeader(t *testing.T, cfg Config) *agingLeader {
	a := &agingLeader{t: t, wall: testNow}
	a.Vnode, a.log = leader(t, cfg)
	a.now = func() time.Time { return a.wall }
	write(t, a.Vnode, createSensor("x"))
	for minute := range 60 {
		write(t, a.Vnode, insertInto("x", float64(-30_000-60_000*minute), 1, 1))
	}
	a.advance(time.Second)
	return a
}

func (a *agingLeader) advance(d time.Duration) {
	a.t.Helper()
	for range d / time.Second {
		a.wall = a.wall.Add(time.Second)
		if err := a.AdvanceRetentionTime(a.t.Context(), time.Second); err != nil {
			a.t.Fatal(err)
		}
	}
}

func wantRowCount(t *testing.T, v *Vnode, want int) {
	t.Helper()
	if got := len(scanText(t, v, scanRequest{Table: "x"})); got != want {
		t.Fatalf("got %d rows, want %d", got, want)
	}
}

// wantExpiry ignores the log indexes of tombstones, which differ in a successor.
func wantExpiry(t *testing.T, v *Vnode, want catalog.Expiry) {
	t.Helper()
	text := func(h catalog.Expiry) string {
		h.Tombstones = slices.Clone(h.Tombstones)
		for i := range h.Tombstones {
			h.Tombstones[i].Index = 0
		}
		return fmt.Sprintf("%+v", h)
	}
	if got, want := text(v.position().Expiry), text(want); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestRowsExpireWithoutWrites(t *testing.T) {
	a := newAgingLeader(t, hourKeepConfig(t))
	a.advance(3 * time.Minute)
	wantRowCount(t, a.Vnode, 57)
	write(t, a.Vnode, op.SetKeep{Keep: DefaultKeep})
	before := a.Applied()
	if a.advance(time.Hour); a.Applied()-before != 6 {
		t.Errorf("got %d entries in an hour, want 6", a.Applied()-before)
	}
}

// For one minute the leader's clock is years ahead. Rows age by only that minute. They continue to
// expire afterwards, although the HLC timestamps stay years ahead.
func TestLeaderYearsAhead(t *testing.T) {
	const jump = 3 * 365 * 24 * time.Hour
	a := newAgingLeader(t, hourKeepConfig(t))
	a.wall = a.wall.Add(jump)
	write(t, a.Vnode, createSensor("y"))
	write(t, a.Vnode, op.SetKeep{Keep: time.Hour})
	a.advance(time.Minute)
	wantRowCount(t, a.Vnode, 59)
	a.wall = a.wall.Add(-jump)
	write(t, a.Vnode, insertInto("x", 0, 1, 1))
	a.advance(2 * time.Minute)
	wantRowCount(t, a.Vnode, 58)
}

// A boot with the clock far behind stores a row, and the clock is then corrected.
func TestRetentionDelay(t *testing.T) {
	const day = 24 * time.Hour
	a := &agingLeader{t: t, wall: testNow}
	a.Vnode, a.log = leader(t, hourKeepConfig(t))
	a.now = func() time.Time { return a.wall }
	write(t, a.Vnode, createSensor("x"))
	write(t, a.Vnode, insertInto("x", 0, 1, 1))
	wantDelay := func(when string, want time.Duration) {
		t.Helper()
		a.advance(time.Minute)
		if got := a.RetentionDelay().Round(time.Hour); got != want {
			t.Errorf("%s: got %v, want %v", when, got, want)
		}
	}

	a.wall = a.wall.Add(-700 * day)
	wantDelay("while the clock is behind", 0)
	write(t, a.Vnode, insertInto("x", float64(-700*day.Milliseconds()), 1, 1))
	wantDelay("after a row of that time", 0)
	a.wall, a.steady = a.wall.Add(700*day), steadyClock{}
	wantDelay("after the correction", 70*day)
	a.confirmClock()
	wantDelay("after the confirmation", 0)
}

func TestSteadyClock(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		name                string
		ahead, lasts, moves time.Duration
	}{
		{"a jump of a weekend is ignored at first", 60 * time.Hour, 6 * time.Hour, 6 * time.Hour},
		{"and then accepted", 60 * time.Hour, 7 * time.Hour, 67 * time.Hour},
		{"a year ahead for a month", 365 * day, 30 * day, 30 * day},
		{"behind", -day, time.Hour, 0},
	} {
		logged := hlc.At(testNow)
		clock := steadyClock{now: logged}
		for passed := time.Minute; passed <= c.lasts; passed += time.Minute {
			logged = max(logged, clock.step(hlc.At(testNow.Add(c.ahead+passed)), logged, time.Minute))
		}
		if got := logged.Time().Sub(testNow); got != c.moves {
			t.Errorf("%s: the clock advanced by %v, want %v", c.name, got, c.moves)
		}
	}
}

// Rows that expired under a shorter KEEP do not return under a longer one, also after a restart and
// in the successor of a split. A repeated numbered statement has no effect.
func TestKeepChanges(t *testing.T) {
	cfg := hourKeepConfig(t)
	a := newAgingLeader(t, cfg)
	shorter := op.SetKeep{Keep: 10 * time.Minute, Numbered: op.Numbered{Number: 1}}
	write(t, a.Vnode, shorter)
	wantRowCount(t, a.Vnode, 10)
	write(t, a.Vnode, op.SetKeep{Keep: DefaultKeep, Numbered: op.Numbered{Number: 2}})
	write(t, a.Vnode, shorter)
	a.advance(2 * time.Hour)
	write(t, a.Vnode, insertInto("x", -11*60_000, 1, 1))
	next, _ := leader(t, hourKeepConfig(t))
	s := vtest.SplitInto(a.Vnode, next)
	s.Finish(t, s.Shipper(), 1)
	want := a.position().Expiry
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	for _, v := range []*Vnode{next, openTest(t, cfg, a.log)} {
		wantRowCount(t, v, 11)
		wantExpiry(t, v, want)
	}
}

// A longer KEEP restores the rows that a shorter one has hidden, but not those that were deleted
// before or meanwhile. The hidden rows and their tombstones survive a flush, a restart and a split.
func TestShorterKeepIsUndone(t *testing.T) {
	cfg := hourKeepConfig(t)
	a := newAgingLeader(t, cfg)
	minutes := func(from, to time.Duration) op.Delete {
		return op.Delete{Table: "x", Range: block.Range{From: testNow.Add(-from * time.Minute).UnixMilli(), To: testNow.Add(-to * time.Minute).UnixMilli()}}
	}
	write(t, a.Vnode, minutes(40, 35))
	write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute, Grace: time.Hour})
	wantRowCount(t, a.Vnode, 10)
	write(t, a.Vnode, minutes(12, 9))
	a.advance(time.Minute)
	next, _ := leader(t, hourKeepConfig(t))
	s := vtest.SplitInto(a.Vnode, next)
	flushAndCompact(t, a.Vnode)
	want := a.position().Expiry
	must(t, a.Close())
	s.Old = openTest(t, cfg, a.log)
	a.log.Replica = s.Old
	lead(t, s.Old)
	wantExpiry(t, s.Old, want)
	s.Finish(t, s.Shipper(), 1)
	flushAndCompact(t, next)
	wantRowCount(t, next, 9)
	write(t, next, op.SetKeep{Keep: 2 * time.Hour, Grace: time.Hour})
	wantRowCount(t, next, 60-1-5-3) // one has expired under the first KEEP
}

func TestKeepGraceEnds(t *testing.T) {
	for _, c := range []struct {
		name           string
		pass           time.Duration
		lowSpace, full bool
		want           int
	}{
		{"not yet", 15 * time.Second, false, false, 60},
		{"after the grace period", 25 * time.Second, false, false, 10},
		{"not after briefly low disk space", lowDiskDelay - time.Second, true, false, 60},
		{"after sustained low disk space", lowDiskDelay, true, false, 10},
		{"at once on a full disk", 0, false, true, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			var full error
			cfg := hourKeepConfig(t)
			cfg.CheckWriteSpace = func() error { return full }
			a := newAgingLeader(t, cfg)
			if a.cfg.Disk.SetLowSpace(c.lowSpace); c.full {
				full = fault.ErrDiskSpace
			}
			write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute, Grace: 20 * time.Second})
			a.advance(c.pass)
			flushAndCompact(t, a.Vnode)
			write(t, a.Vnode, op.SetKeep{Keep: time.Hour, Grace: 20 * time.Second})
			wantRowCount(t, a.Vnode, c.want)
		})
	}
}

func TestLongerKeepAcceptsOlderRows(t *testing.T) {
	a := newAgingLeader(t, hourKeepConfig(t))
	a.advance(10 * time.Second)
	write(t, a.Vnode, op.SetKeep{Keep: DefaultKeep})
	write(t, a.Vnode, insertInto("x", -1000*60_000, 1, 1))
	a.advance(time.Hour)
	wantRowCount(t, a.Vnode, 61)
}

// After rows have expired, a longer KEEP accepts new rows in their range. No expired or deleted
// value returns, whether or not a replica has removed it from its files.
func TestLongerKeepAfterExpiry(t *testing.T) {
	a := newAgingLeader(t, hourKeepConfig(t))
	flushNow(t, a.Vnode) // the leader keeps the expired rows in its files
	eager := openTest(t, hourKeepConfig(t), nil)
	eager.cfg.Disk.SetLowSpace(true)
	run := func(ops ...op.Op) {
		for _, cmd := range ops {
			write(t, a.Vnode, cmd)
			catchUp(t, eager, a.log)
			flushAndCompact(t, eager)
			wantSame(t, eager, a.Vnode)
		}
	}
	before := func(minutes time.Duration) int64 { return testNow.Add(-minutes * time.Minute).UnixMilli() }
	old := scanRequest{Table: "x", Range: block.Range{From: before(1000), To: before(10)}}
	run(op.Delete{Table: "x", Range: block.Range{From: before(40), To: before(35)}}, op.SetKeep{Keep: 10 * time.Minute})
	run(op.Delete{Table: "x", Range: block.Range{From: before(1), To: before(0)}}) // discards the first tombstone
	run(op.SetKeep{Keep: 2 * time.Hour})
	wantRowCount(t, a.Vnode, 9)

	run(op.Insert{Tables: []op.TableRows{{Table: "x", Rows: onlyColumn(1, numbers(-1_230_000, 0, 7))}}}, insertInto("x", -6_000_000, 8, 8))
	restore(t, a.Vnode, insertInto("x", -1_830_000, 9, 9))
	wantLines(t, scanText(t, a.Vnode, old), "x -6000000 8 8", "x -1830000 9 9", "x -1230000 NULL 7")

	// The second tombstone covers a shorter range than the first.
	run(op.SetKeep{Keep: 25 * time.Minute}, op.SetKeep{Keep: 3 * time.Hour}, insertInto("x", -9_000_000, 6, 6))
	wantLines(t, scanText(t, a.Vnode, old), "x -9000000 6 6", "x -1230000 NULL 7")
	wantRowCount(t, a.Vnode, 11)

	// Compaction removes the expired rows.
	flushAndCompact(t, a.Vnode)
	wantSame(t, a.Vnode, eager)
	view := a.current.Load().OpenAll()
	defer view.Close()
	source, table, stored := view.Reader(), a.Table("x"), 0
	defer source.Close()
	count := func(b *store.Block) error { stored += b.Rows; return nil }
	if err := new(scan.Packer).PackAll(source, table.Series, table.Schema(), 1<<40, count); stored != 11 || err != nil {
		t.Errorf("the files have %d rows, want 11: %v", stored, err)
	}
}

// A successor keeps the older rows that it is sent after KEEP has grown, and hides the expired
// rows that it was sent before.
func TestLongerKeepDuringSplit(t *testing.T) {
	a := newAgingLeader(t, hourKeepConfig(t))
	next, _ := leader(t, hourKeepConfig(t))
	s := vtest.SplitInto(a.Vnode, next)
	x := s.Shipper()
	pass := func(ops ...op.Op) {
		for _, cmd := range ops {
			write(t, a.Vnode, cmd)
		}
		_, err := x.Pass(t.Context(), 1)
		must(t, err)
		flushNow(t, next)
	}
	pass(op.SetKeep{Keep: 30 * time.Minute})
	pass(op.SetKeep{Keep: 10 * time.Minute}, op.SetKeep{Keep: DefaultKeep}, insertInto("x", -6_000_000, 1, 1))
	s.Finish(t, x, 1)
	wantRowCount(t, next, 11)
}

// After a longer KEEP, a pipe refills the range that has expired. Until then a restore must not
// write there, because the reverse pipe would overwrite the other cluster's values.
func TestLongerKeepAtSink(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(-3_600_000, 1, 1), pump(0, 2, 2))
	a.must(exchange(a, b))
	a.run(pump(-3_500_000, 3, 3))
	*a.Clock = a.Clock.Add(time.Second)
	writeEach(t, b.Vnode, op.SetKeep{Keep: time.Minute}, op.SetKeep{Keep: DefaultKeep})
	backup := pump(-3_600_000, 9, 9)
	if err := b.Restore(t.Context(), backup.Tables); !errors.Is(err, fault.ErrExpiredHere) {
		t.Errorf("restore: got %v, want %v", err, fault.ErrExpiredHere)
	}
	a.run(pump(-3_400_000, 4, 4))
	a.must(exchange(a, b))
	restore(t, b.Vnode, backup)
	flushAndCompact(t, b.Vnode)
	split := newTestSplit(t, 1)
	split.Old = b.Vnode
	split.Finish(t, split.Shipper(), 1)
	for _, v := range []*Vnode{a.Vnode, b.Vnode, split.Next[0]} {
		wantLines(t, scanText(t, v, scanRequest{Table: "p"}), "p -3600000 1 1", "p -3500000 3 3", "p -3400000 4 4", "p 0 2 2")
	}
}

// A sink whose operator has confirmed a wrong clock skips current rows as too old. It gets them
// after the correction.
func TestCorrectedClockAtSink(t *testing.T) {
	a, b := newSites(t)
	a.run(createPumps, pump(0, 1, 1))
	a.must(exchange(a, b))
	ahead := 20 * 365 * 24 * time.Hour
	b.now = func() time.Time { return b.Clock.Add(ahead) }
	_, err := b.Propose(t.Context(), op.KindAge, op.AppendAge(hlc.At(b.now()), op.AgeJump))
	must(t, err)
	a.run(pump(1, 2, 2))
	a.must(exchange(a, b))
	ahead = 0
	must(t, b.AdvanceRetentionTime(t.Context(), time.Second))
	a.must(exchange(a, b))
	wantLines(t, scanText(t, b.Vnode, scanRequest{Table: "p"}), "p 0 1 1", "p 1 2 2")
}

// The clock is a year wrong while a database is created, and is corrected before its first row.
func TestKeepAfterCreationWithWrongClock(t *testing.T) {
	for _, years := range []int{-1, 1} {
		a := &agingLeader{t: t, wall: testNow.AddDate(years, 0, 0)}
		a.Vnode, a.log = leader(t, hourKeepConfig(t))
		a.now = func() time.Time { return a.wall }
		write(t, a.Vnode, createSensor("x"))
		a.advance(time.Minute)
		a.wall = testNow
		for minute := range 60 {
			write(t, a.Vnode, insertInto("x", float64(-30_000-60_000*minute), 1, 1))
		}
		a.advance(2 * time.Minute)
		wantRowCount(t, a.Vnode, 58)
		write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute})
		wantRowCount(t, a.Vnode, 8)
	}
}

// A clock is a year ahead when a database is created, and perhaps when it gets its first row. The
// log has then seen that time, which must not make a second jump to it delete rows.
func TestSecondClockJumpDeletesNothing(t *testing.T) {
	const jump = 365 * 24 * time.Hour
	for _, c := range []struct{ firstRow, confirmed bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			a := &agingLeader{t: t, wall: testNow.Add(jump)}
			a.Vnode, a.log = leader(t, hourKeepConfig(t))
			a.now = func() time.Time { return a.wall }
			write(t, a.Vnode, createSensor("x"))
			want := 3
			if c.firstRow {
				write(t, a.Vnode, insertInto("x", float64(jump.Milliseconds()), 1, 1))
				want++
			}
			a.advance(time.Minute)
			a.wall = testNow
			a.advance(time.Second)
			for ms := range 3 {
				write(t, a.Vnode, insertInto("x", float64(ms), 1, 1))
			}

			a.wall, a.steady = a.wall.Add(jump), steadyClock{}
			if c.confirmed {
				a.confirmClock()
			}
			a.advance(10 * time.Minute)
			flushAndCompact(t, a.Vnode)
			a.wall = a.wall.Add(-jump)
			a.advance(time.Second)
			wantRowCount(t, a.Vnode, want)
			write(t, a.Vnode, insertInto("x", 1000, 1, 1))
		})
	}
}

// A leader that starts with its clock far behind does not delay expiry after the correction.
func TestClockBehindDoesNotDelayExpiry(t *testing.T) {
	const jump = 365 * 24 * time.Hour
	a := newAgingLeader(t, hourKeepConfig(t))
	a.advance(2 * time.Minute)
	a.wall, a.steady = a.wall.Add(-jump), steadyClock{}
	a.advance(10 * time.Minute)
	a.wall = a.wall.Add(jump)
	a.advance(2 * time.Minute)
	wantRowCount(t, a.Vnode, 46)
}

// A full disk refuses new rows. It accepts a duplicate of an earlier insert, and statements that
// free disk space.
func TestWritesOnFullDisk(t *testing.T) {
	var full error
	cfg := testConfig(t.TempDir())
	cfg.CheckWriteSpace = func() error { return full }
	v, _ := leader(t, cfg)
	write(t, v, createSensor("x"))
	for i, step := range []struct {
		seq        uint64
		full, want error
	}{{1, nil, nil}, {1, fault.ErrDiskSpace, nil}, {2, fault.ErrDiskSpace, fault.ErrDiskSpace}} {
		full = step.full
		if _, err := v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 1, Seq: step.seq}, Op: insertInto("x", 0, 1, 1)}); !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
	write(t, v, op.SetKeep{Keep: time.Hour})
	write(t, v, op.Trash{Name: "x"})
}

// The clock was a year ahead at the first entry only.
func TestShorterKeepAfterAWrongStart(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	v.now = func() time.Time { return testNow.AddDate(1, 0, 0) }
	write(t, v, createSensor("x"))
	v.now = func() time.Time { return testNow }
	write(t, v, insertInto("x", 0, 1, 1))
	write(t, v, op.SetKeep{Keep: time.Hour})
	wantRowCount(t, v, 1)
}

// A wrong clock does not shorten the grace period of a shorter KEEP.
func TestKeepGraceSurvivesWrongClock(t *testing.T) {
	const grace = 20 * time.Minute
	t.Run("behind when KEEP is set", func(t *testing.T) {
		a := newAgingLeader(t, hourKeepConfig(t))
		a.wall = a.wall.Add(-grace)
		write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute, Grace: grace})
		a.wall = a.wall.Add(grace)
		a.advance(20 * time.Second)
		write(t, a.Vnode, op.SetKeep{Keep: time.Hour, Grace: grace})
		wantRowCount(t, a.Vnode, 60)
	})
	for name, catchUp := range map[string]func(*agingLeader){"by itself": func(*agingLeader) {}, "confirmed": (*agingLeader).confirmClock} {
		t.Run("behind by an outage, then corrected "+name, func(t *testing.T) {
			a := newAgingLeader(t, hourKeepConfig(t))
			write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute, Grace: grace})
			a.wall = a.wall.Add(2 * grace)
			catchUp(a)
			a.advance(grace - time.Minute)
			if h := a.position().Expiry; h.KeepOnDisk == h.Keep {
				t.Error("the grace period ended early")
			}
			a.advance(10 * time.Minute)
			if h := a.position().Expiry; h.KeepOnDisk != h.Keep {
				t.Error("the grace period did not end")
			}
		})
	}
	t.Run("ahead without confirmation", func(t *testing.T) {
		a := newAgingLeader(t, hourKeepConfig(t))
		write(t, a.Vnode, op.SetKeep{Keep: 10 * time.Minute, Grace: grace})
		a.cfg.TrustedTime = func() hlc.Timestamp { return hlc.At(a.wall) }
		a.now = func() time.Time { return a.wall.Add(2 * grace) }
		a.advance(5 * time.Minute)
		write(t, a.Vnode, op.SetKeep{Keep: time.Hour, Grace: grace})
		wantRowCount(t, a.Vnode, 55)
	})
}

// confirmClock simulates two seconds during which the operator has just confirmed the clock.
func (a *agingLeader) confirmClock() {
	a.cfg.ClockConfirmed = func() bool { return true }
	a.advance(2 * time.Second)
	a.cfg.ClockConfirmed = nil
}

// The first row is written while the clock is a year behind. KEEP works again once the corrected
// clock is confirmed, and the hidden rows are deleted after a tenth of the jump.
func TestKeepAfterFirstRowWithClockBehind(t *testing.T) {
	a := &agingLeader{t: t, wall: testNow.AddDate(-1, 0, 0)}
	a.Vnode, a.log = leader(t, hourKeepConfig(t))
	a.now = func() time.Time { return a.wall }
	write(t, a.Vnode, createSensor("x"))
	write(t, a.Vnode, insertInto("x", float64(a.wall.Sub(testNow).Milliseconds()), 1, 1))
	a.advance(time.Minute)
	a.wall = testNow
	for minute := range 60 {
		write(t, a.Vnode, insertInto("x", float64(-30_000-60_000*minute), 1, 1))
	}
	a.confirmClock()
	wantRowCount(t, a.Vnode, 60)
	a.advance(2 * time.Minute)
	wantRowCount(t, a.Vnode, 58)
	for passed := time.Hour; passed <= 37*24*time.Hour; passed += hlc.MaxJump {
		ageTo(t, a.Vnode, testNow.Add(passed))
	}
	if h := a.position().Expiry; h.StoredFrom != h.VisibleFrom {
		t.Errorf("hidden rows are still retained after 37 days: %+v", h)
	}
}

// A wrong clock that the operator confirms hides rows, but does not delete them.
func TestConfirmedWrongClockDeletesNothing(t *testing.T) {
	const jump = 365 * 24 * time.Hour
	a := newAgingLeader(t, hourKeepConfig(t))
	a.wall = a.wall.Add(jump)
	a.confirmClock()
	wantRowCount(t, a.Vnode, 0)
	write(t, a.Vnode, op.SetKeep{Keep: 50 * time.Minute, Grace: time.Second}) // must not shorten the delay
	a.advance(time.Minute)
	flushAndCompact(t, a.Vnode)
	a.wall = a.wall.Add(-jump)
	a.advance(10 * time.Second)
	wantRowCount(t, a.Vnode, 49)
}

// The rows that a confirmed wrong clock has hidden return as soon as the clock is corrected, even
// with a KEEP for which the time is logged only every ten minutes.
func TestCorrectedClockShowsRowsAtOnce(t *testing.T) {
	const jump = 365 * 24 * time.Hour
	for _, newLeader := range []bool{false, true} {
		t.Run(fmt.Sprintf("newLeader=%t", newLeader), func(t *testing.T) {
			a := newAgingLeader(t, hourKeepConfig(t))
			write(t, a.Vnode, op.SetKeep{Keep: 30 * 24 * time.Hour})
			a.wall = a.wall.Add(jump)
			a.confirmClock()
			wantRowCount(t, a.Vnode, 0)
			a.wall = a.wall.Add(-jump)
			if newLeader {
				a.steady = steadyClock{}
			}
			before := a.Applied()
			a.advance(time.Second)
			wantRowCount(t, a.Vnode, 60)
			write(t, a.Vnode, insertInto("x", 0, 1, 1))
			if a.advance(time.Minute); a.Applied()-before != 2 {
				t.Errorf("got %d entries, want one for the time and one for the row", a.Applied()-before)
			}
		})
	}
}

// A clock that is behind cannot bring deleted rows back, so it causes no extra log entries.
func TestClockBehindDeletedRowsLogsNothing(t *testing.T) {
	a := newAgingLeader(t, hourKeepConfig(t))
	a.advance(3 * time.Minute)
	a.wall = a.wall.Add(-time.Hour)
	before := a.Applied()
	if a.advance(3 * time.Second); a.Applied() != before {
		t.Errorf("got %d entries, want none", a.Applied()-before)
	}
	wantRowCount(t, a.Vnode, 57)
}
