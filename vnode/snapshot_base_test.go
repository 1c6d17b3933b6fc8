package vnode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// tryTransfer receives and finishes a snapshot at index. It returns the bytes of its chunks.
func tryTransfer(t testing.TB, from consensus.Snapshot, v *Vnode, index id.Index) (bytes int, err error) {
	to, err := v.Receive(consensus.SnapshotID{1}, imageOf(index))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	for {
		chunk, next, err := from.Read(to.After())
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		if err := to.Write(chunk, next); err != nil {
			return bytes, err
		}
		bytes += len(chunk)
	}
	digest, err := from.Digest(t.Context())
	must(t, err)
	return bytes, to.Finish(t.Context(), digest)
}

// absence is a leader, and a replica that has stopped after a common history. The two have flushed at
// different entries, so none of their blocks are equal.
type absence struct {
	*testing.T
	stays, away *Vnode
	log         *testLog
	rng         *rand.Rand
	ticks       int
}

const (
	absenceTables = 8
	rowsPerTick   = 50 // in each table
)

// absenceHistory returns the number of ticks that both replicas have. The leader first merges files after 42.
func absenceHistory() int { return sample.Size(120, 45) }

func newAbsence(t *testing.T, cfg Config) *absence {
	a := &absence{T: t, rng: rand.New(rand.NewPCG(1, 1))}
	cfg.Disk = store.NewDisk(nil)
	cfg.Disk.SetLowSpace(true) // compaction is then eager and not throttled
	a.stays, a.log = leader(t, cfg)
	cfg.Dir = t.TempDir()
	cfg.Peers = func() []Peer { return []Peer{peerOf(a.stays)} }
	a.away = openTest(t, cfg, nil)
	write(t, a.stays, createPumps)
	for range absenceHistory() {
		a.tick(1)
		if a.ticks%11 == 0 {
			catchUp(t, a.away, a.log)
			flushAndCompact(t, a.away)
		}
	}
	catchUp(t, a.away, a.log)
	return a
}

// rows returns an insert of n random rows into each table, step milliseconds apart.
func (a *absence) rows(first, n, step int) (in op.Insert) {
	for table := range absenceTables {
		var triples []float64
		for i := range n {
			triples = append(triples, float64(first+i*step), a.rng.Float64(), 1)
		}
		one := pump(triples...).Tables[0]
		one.Table = fmt.Sprint("t", table)
		in.Tables = append(in.Tables, one)
	}
	return in
}

// tick writes the next rows, n times.
func (a *absence) tick(n int) {
	for range n {
		write(a, a.stays, a.rows(a.ticks*rowsPerTick, rowsPerTick, 1))
		if a.ticks++; a.ticks%7 == 0 {
			flushAndCompact(a, a.stays)
		}
	}
}

func (a *absence) restartLeader() {
	must(a, a.stays.Close())
	a.stays = openTest(a, a.stays.cfg, a.log)
	a.log.Replica = a.stays
	lead(a, a.stays)
}

// mergeLeader makes the leader rewrite its files.
func (a *absence) mergeLeader() {
	for range 12 {
		write(a, a.stays, a.rows(a.ticks*rowsPerTick, 1, 1))
		flushAndCompact(a, a.stays)
	}
}

// sync installs a snapshot, compares the replicas, and returns the bytes sent.
func (a *absence) sync() int {
	a.Helper()
	sent := a.install()
	wantSame(a, a.away, a.stays)
	return sent
}

// install installs a snapshot, and returns the bytes sent.
func (a *absence) install() int {
	a.Helper()
	sent, err := tryTransfer(a, snapshotFor(a, a.stays, a.away), a.away, a.stays.Applied())
	must(a, err)
	must(a, a.away.Install(a.stays.Applied()))
	must(a, a.away.removeState(a.away.nextEnded()))
	must(a, a.away.dirs.RemoveDiscarded(a.Context()))
	return sent
}

// wantSmall fails if more than twice the values of the missed ticks were sent.
func (a *absence) wantSmall(sent, ticks int) {
	a.Helper()
	const valueBytes = 8 // a random float cannot be compressed
	if limit := 2 * ticks * absenceTables * rowsPerTick * valueBytes; sent > limit {
		a.Errorf("%d bytes were sent for %d of %d ticks, want at most %d", sent, ticks, a.ticks, limit)
	}
}

// A replica receives about what it has missed, whatever else the leader has done to its rows and files.
func TestIncrementalSnapshot(t *testing.T) {
	const missed = 5
	history := block.Range{From: testNow.UnixMilli(), To: testNow.UnixMilli() + int64(absenceHistory()*rowsPerTick/3)}
	for name, change := range map[string]func(*absence){
		"new rows":  func(*absence) {},
		"late rows": func(a *absence) { write(a, a.stays, a.rows(3, 20, absenceHistory()*rowsPerTick/20)) },
		"one column": func(a *absence) {
			write(a, a.stays, op.Insert{Tables: []op.TableRows{{Table: "t1", Rows: onlyColumn(1, numbers(5, 0, 7))}}})
		},
		"DELETE":  func(a *absence) { write(a, a.stays, op.Delete{Table: "st", Stable: true, Range: history}) },
		"DROP":    func(a *absence) { write(a, a.stays, op.Trash{Name: "t2"}) },
		"ALTER":   func(a *absence) { write(a, a.stays, addColumn("st", true, intColumn("added"))) },
		"restart": (*absence).restartLeader,
	} {
		t.Run(name, func(t *testing.T) {
			a := newAbsence(t, testConfig(t.TempDir()))
			for range 2 { // the second time, the receiver has files from a snapshot
				a.tick(missed)
				change(a)
				change = func(*absence) {}
				a.mergeLeader()
				a.wantSmall(a.sync(), missed)
				wantHealthy(t, a.away, a.stays)
			}
		})
	}
}

func TestIncrementalSnapshotSharesFiles(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	flushNow(t, a.away)
	stat := func() (list []os.FileInfo) {
		for _, path := range rowFiles(t, a.away) {
			info, err := os.Stat(path)
			must(t, err)
			list = append(list, info)
		}
		return list
	}
	flushAndCompact(t, a.away)
	before := stat()
	a.tick(1)
	a.sync()
	for _, old := range before {
		if !slices.ContainsFunc(stat(), func(info os.FileInfo) bool { return os.SameFile(old, info) }) {
			t.Errorf("%s was copied or dropped", old.Name())
		}
	}
}

// Rows that are held for UNDELETE or are in the trash can be restored on the receiver.
func TestIncrementalSnapshotKeepsHiddenRows(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	a.tick(2)
	write(t, a.stays, heldDelete(1, 0, 1<<20))
	write(t, a.stays, op.Trash{Name: "t2", Grace: catalog.Grace{Dropped: 2, Until: 3}})
	flushAndCompact(t, a.stays)
	a.sync()
	must(t, a.away.Close())
	a.log.Replica = openAt(t, a.away.cfg, a.stays.Applied())
	v := a.log.Replica.(*Vnode)
	v.rep = a.log
	lead(t, v)
	write(t, v, op.Undrop{Name: "t2", Dropped: 2})
	wantUndelete(t, v, 1, int64(a.ticks*absenceTables*rowsPerTick), 0)
}

// A value that was stored with an old version is sent, also after a merge and a restart of the sender.
func TestIncrementalSnapshotHasBackdatedRows(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	write(t, a.stays, op.Insert{Tables: []op.TableRows{{Table: "t1", Rows: numbers(-1, 1, 1), Origin: 9, HLCTime: hlc.At(testNow.Add(-time.Hour))}}})
	a.mergeLeader()
	a.restartLeader()
	a.sync()
	a.tick(5)
	a.mergeLeader()
	a.wantSmall(a.sync(), 5) // the receiver has those rows now
}

// The receiver takes over its damaged files, and then repairs them.
func TestIncrementalSnapshotOntoDamage(t *testing.T) {
	for name, corrupt := range map[string]func(t *testing.T, path string){
		"block": func(t *testing.T, path string) { modifyFile(t, path, flipAt(100)) },
		"file":  func(t *testing.T, path string) { must(t, os.Remove(path)) },
	} {
		t.Run(name, func(t *testing.T) {
			a := newAbsence(t, testConfig(t.TempDir()))
			flushAndCompact(t, a.away)
			corrupt(t, rowFiles(t, a.away)[0])
			a.tick(5)
			a.wantSmall(a.sync(), 5)
			wantHealthy(t, a.away, a.stays)
		})
	}
}

// damageLeader lets the leader merge its files while the other replica is away, and damages the oldest file.
// It returns the first timestamp that the other replica lacks.
func (a *absence) damageLeader(corrupt func([]byte) []byte) (firstMissed int64) {
	flushNow(a, a.stays)
	firstMissed = testNow.UnixMilli() + int64(a.ticks*rowsPerTick)
	oldest := rowFiles(a, a.stays)[0]
	// One block of each table has a row before all that the other replica has, and one after them.
	write(a, a.stays, a.rows(-5, 2, 5+a.ticks*rowsPerTick))
	for slices.Contains(rowFiles(a, a.stays), oldest) {
		a.tick(7)
	}
	a.stays.cfg.Peers = func() []Peer { return []Peer{peerOf(a.away)} }
	a.restartLeader()
	modifyFile(a, rowFiles(a, a.stays)[0], corrupt)
	must(a, a.stays.Scrub(a.Context(), 0, noThrottle))
	flushAndCompact(a, a.stays)
	a.stays.current.Load().repair(a.Context())
	if a.stays.Damage().Ranges == 0 {
		a.Fatal("the leader has lost no rows")
	}
	return firstMissed
}

type absenceRow struct {
	table int
	time  int64
	value float64
}

// rowsIn returns the rows of all tables in a range.
func (a *absence) rowsIn(v *Vnode, span block.Range) (rows []absenceRow, _ error) {
	failed := v.WithRepair(a.Context(), func(ctx context.Context, live *apply.LiveView) error {
		view := live.OpenAll()
		defer view.Close()
		r := scan.NewReader(view)
		defer r.Close()
		rows = nil
		for table := range absenceTables {
			err := r.ReadRows(ctx, live.Catalog().Table(fmt.Sprint("t", table)), span, func(run scan.RowRun) error {
				for i := run.Lo; i < run.Hi; i++ {
					rows = append(rows, absenceRow{table, run.Cursor.Values.Timestamps[i], run.Cursor.Values.Columns[0].Floats[i]})
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return rows, failed
}

// Damage on the leader does not block a snapshot. The receiver then supplies the old rows. If new rows are
// lost too, both replicas report them until the loss is accepted.
func TestIncrementalSnapshotFromDamage(t *testing.T) {
	for name, c := range map[string]struct {
		corrupt      func([]byte) []byte
		losesNewRows bool
	}{
		"old block": {flipAt(100), false},
		"page":      {flipLastPage, true},
		"list":      {flipAt(-10), true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newAbsence(t, testConfig(t.TempDir()))
				firstMissed := a.damageLeader(c.corrupt)
				old, missed := block.Range{From: testNow.UnixMilli(), To: firstMissed}, block.Range{From: firstMissed, To: math.MaxInt64}
				want, err := a.rowsIn(a.away, old)
				must(t, err)
				a.install()
				must(t, a.away.Close())
				a.away = openAt(t, a.away.cfg, a.stays.Applied())
				time.Sleep(repairBackoff)
				for _, v := range []*Vnode{a.away, a.stays} {
					if _, err := a.rowsIn(v, missed); errors.Is(err, fault.ErrDamaged) != c.losesNewRows {
						t.Errorf("reading the missed rows: got %v", err)
					}
					if got, err := a.rowsIn(v, old); err != nil || !slices.Equal(got, want) {
						t.Errorf("got %d old rows, %v, want %d", len(got), err, len(want))
					}
					if d := v.Damage(); (d.Ranges > 0) != c.losesNewRows {
						t.Errorf("got %+v", d)
					}
					flushAndCompact(t, v) // it finds all damage, which the other replica's repair needs
					v.current.Load().repair(t.Context())
				}
				must(t, a.stays.AcceptLoss(t.Context()))
				time.Sleep(repairBackoff)
				if got, err := a.rowsIn(a.stays, old); err != nil || !slices.Equal(got, want) {
					t.Errorf("after accepting the loss: got %d old rows, %v, want %d", len(got), err, len(want))
				}
				wantHealthy(t, a.stays, a.away)
				wantHealthy(t, a.away, a.stays)
			})
		})
	}
}

// A receiver that has skipped other entries than the sender must not keep its rows.
func TestSnapshotIsCompleteIfSkipsDiffer(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	a.tick(1)
	flushNow(t, a.stays)
	a.away.skips = map[id.Index]bool{a.stays.Applied(): true}
	catchUp(t, a.away, a.log)
	a.tick(1)
	a.sync()
}

// If the receiver cannot link its files, the next snapshot is complete.
func TestSnapshotIsCompleteWithoutLinks(t *testing.T) {
	a := newAbsence(t, testConfig(t.TempDir()))
	flushAndCompact(t, a.away)
	path := rowFiles(t, a.away)[0]
	must(t, errors.Join(os.Remove(path), os.Mkdir(path, 0o700))) // a directory cannot be linked
	a.tick(1)
	if _, err := tryTransfer(t, snapshotFor(t, a.stays, a.away), a.away, a.stays.Applied()); !errors.Is(err, store.ErrNoLinks) {
		t.Fatalf("got %v, want ErrNoLinks", err)
	}
	a.tick(1)
	a.sync()
}

func TestSnapshotBaseGolden(t *testing.T) {
	golden.CheckFormat(t, "base.golden", []byte(snapshotBase{store.Base{Index: 500, HLCTime: 1 << 60}, 7}.encode()))
}

func FuzzSnapshotBase(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(string(snapshotBase{store.Base{Index: 500, HLCTime: 1 << 60}, 7}.encode()))
	f.Fuzz(func(t *testing.T, encoded string) {
		if b, err := parseSnapshotBase(consensus.SnapshotBase(encoded)); err == nil {
			if again, err := parseSnapshotBase(b.encode()); err != nil || again != b {
				t.Errorf("%+v became %+v, %v", b, again, err)
			}
		}
	})
}
