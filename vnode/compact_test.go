package vnode

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// trickle returns a leader with nanosecond precision, to which a collector has sent one row of each of the
// tables s0, s1, ... per request. The requests are a second apart, give or take 2 ms. The leader flushes
// and compacts after every flushEvery of them.
func trickle(t *testing.T, cfg Config, s testrows.Signal, tables, requests, flushEvery int) (*Vnode, *testLog) {
	var clock atomic.Int64
	clock.Store(testNow.UnixNano())
	cfg.Precision = col.Nanosecond
	log, rng := &testLog{}, rand.New(rand.NewPCG(1, 1))
	v, err := Open(cfg, 0, log, func() time.Time { return time.Unix(0, clock.Load()) }, slog.New(slog.DiscardHandler))
	must(t, err)
	t.Cleanup(func() { must(t, v.Close()) })
	log.Replica = v
	lead(t, v)
	var data []*col.Rows
	var insert op.Insert
	for i := range tables {
		data = append(data, s.Rows(rng, requests, int64(time.Second)))
		insert.Tables = append(insert.Tables, op.TableRows{Table: fmt.Sprint("s", i), Rows: scan.EmptyLike(data[i])})
		write(t, v, op.CreateTable{Name: fmt.Sprint("s", i), Columns: tableColumns(data[i].Columns[0].Column)})
	}
	for row := range requests {
		for i, table := range insert.Tables {
			table.Rows.Reset()
			table.Rows.Append(data[i], row, row+1)
			table.Rows.Timestamps[0] += testNow.UnixNano()
		}
		clock.Add(int64(time.Second) + rng.Int64N(int64(4*time.Millisecond)))
		if write(t, v, insert); (row+1)%flushEvery == 0 {
			flushAndCompact(t, v)
		}
	}
	return v, log
}

func rowFileBytes(t testing.TB, v *Vnode) (total int64) {
	for _, path := range rowFiles(t, v) {
		info, err := os.Stat(path)
		must(t, err)
		total += info.Size()
	}
	return total
}

// Rows that arrive one at a time reach a small encoding through the flushes and compactions of an hour.
// The first four limits are 0.8 of what VictoriaMetrics 1.151 takes for such values.
func TestBytesPerRow(t *testing.T) {
	sample.SkipBulk(t)
	const tables, requests, flushEvery = 20, 3600, 600
	limits := map[string]float64{
		"decimals": 0.68, "jittered decimals": 1.48, "widened decimals": 0.96, "scaled counts": 0.92,
		"switch": 0.08, "widened floats": 2.1, "energy counter": 0.7, "percent gauge": 0.45,
	}
	for _, s := range testrows.Signals {
		t.Run(s.Name, func(t *testing.T) {
			v, _ := trickle(t, testConfig(t.TempDir()), s, tables, requests, flushEvery)
			got := float64(rowFileBytes(t, v)) / tables / requests
			t.Logf("%.3f bytes a row", got)
			if got > limits[s.Name] {
				t.Errorf("got %.2f bytes a row, want at most %.2f", got, limits[s.Name])
			}
			if n := countBlocks(t, v); n != tables {
				t.Errorf("got %d blocks, want one for each of %d tables", n, tables)
			}
		})
	}
}

// compactBlocks returns how many blocks of v are compact, and how many are not.
func compactBlocks(t *testing.T, v *Vnode) (compact, plain int) {
	view := v.current.Load().OpenAll()
	defer view.Close()
	r := view.Reader()
	defer r.Close()
	for _, table := range v.Tables() {
		r.Begin(table.Series, store.AllTime)
		for next, err := r.Next(); next != nil || err != nil; next, err = r.Next() {
			must(t, err)
			b := *next
			must(t, r.Load(&b, new([]byte)))
			h, err := block.ParseHeader(b.Data)
			if must(t, err); h.Compact {
				compact++
			} else {
				plain++
			}
		}
	}
	return compact, plain
}

// Compaction writes compact blocks. The digest is the same in all encodings.
func TestCompactBlocksKeepTheDigest(t *testing.T) {
	const tables = 3
	v, log := trickle(t, testConfig(t.TempDir()), testrows.Signals[3], tables, 3100, 600)
	before := mustDigest(t, v)
	flushAndCompact(t, v) // the sixth file
	if compact, plain := compactBlocks(t, v); compact != tables || plain != 0 {
		t.Errorf("got %d compact and %d other blocks, want %d and 0", compact, plain, tables)
	}
	if after := mustDigest(t, v); after != before {
		t.Errorf("got %+v, want %+v", after, before)
	}
	cfg := v.cfg
	cfg.Dir = t.TempDir()
	unflushed := openTest(t, cfg, nil)
	catchUp(t, unflushed, log)
	wantSame(t, v, unflushed)
}

// A compact block in the log would reach hosts and sinks that cannot read it.
func TestReceivedCompactBlockIsRejected(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	write(t, v, createSensor("t"))
	rows := testrows.Sensor(100, testNow.UnixMilli(), 0)
	h, err := block.ParseHeader((&block.Encoder{Compact: true}).Append(nil, rows, 0, rows.Len(), 1, nil))
	must(t, err)
	var r scan.Reader
	r.SelectAllColumns(v.Table("t").Schema())
	if _, err := r.DecodeReceived(&h, block.Version{}); !errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

// The receiver of a snapshot shares the sections of blocks again, so it needs no more disk than the sender.
func TestSnapshotKeepsSharing(t *testing.T) {
	from, _ := trickle(t, testConfig(t.TempDir()), testrows.Signals[4], 10, 600, 600)
	cfg := from.cfg
	cfg.Dir = t.TempDir()
	to, snapshot := openTest(t, cfg, nil), mustSnapshot(t, from)
	finishTransfer(t, snapshot, mustReceive(t, to, 1, from.Applied()))
	must(t, to.Close())
	to = openAt(t, cfg, from.Applied())
	wantSame(t, to, from)
	if got, want := rowFileBytes(t, to), rowFileBytes(t, from); got != want {
		t.Errorf("got files of %d bytes, want %d", got, want)
	}
}

// Damage to write times that several blocks share is found in each of them, and is repaired.
func TestSharedSectionIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var peers []Peer
		cfg := testConfig(t.TempDir())
		cfg.Peers = func() []Peer { return peers }
		v, log := trickle(t, cfg, testrows.Signals[0], 5, 600, 600)
		cfg = v.cfg
		cfg.Dir = t.TempDir()
		other := openTest(t, cfg, nil)
		catchUp(t, other, log)
		modifyFile(t, rowFiles(t, v)[0], flipAt(100)) // within the write times of s0
		ignore := func(*catalog.Table, *col.Rows) error { return nil }
		if err := scanRows(t, v, scanRequest{Table: "s3"}, ignore); !errors.Is(err, fault.ErrDamaged) {
			t.Fatalf("got %v, want ErrDamaged", err)
		}
		flushAndCompact(t, v) // examines the file
		time.Sleep(time.Hour) // of the fake clock, until the next attempt is due
		if v.current.Load().repair(t.Context()); v.Damage().Ranges != 5 {
			t.Fatalf("%d damaged ranges are left without a peer, want 5", v.Damage().Ranges)
		}
		peers = []Peer{peerOf(other)}
		time.Sleep(time.Hour)
		wantHealthy(t, v, other)
	})
}

// Every later version must read testdata/compact, whose blocks are compact and share their write times.
func TestRecordedCompactStore(t *testing.T) {
	today, _ := trickle(t, testConfig(t.TempDir()), testrows.Signals[0], 3, 200, 200)
	cfg := today.cfg
	cfg.Dir = t.TempDir()
	must(t, os.CopyFS((&statedir.Dirs{Root: cfg.Dir}).StatePath(0), os.DirFS("testdata/compact")))
	wantSame(t, openTest(t, cfg, nil), today)
}

// summarizedRows returns how many rows of table t a query gets as summaries of whole blocks, which is
// the fastest way to read them.
func summarizedRows(t *testing.T, v *Vnode) (n int) {
	must(t, v.Visit(t.Context(), scanRequest{Table: "t"}.Query(t, v), scan.Visitor{
		Block: func(b *scan.Summary) bool { n += b.Rows; return true },
		Rows:  func(*col.Rows) error { return nil },
	}))
	return n
}

// arrivals returns orders in which n rows may arrive. A row that is listed again is sent again.
func arrivals(n int) map[string][]int {
	var ordered, even, odd []int
	for i := 0; i < n; i += 2 {
		ordered, even, odd = append(ordered, i, i+1), append(even, i), append(odd, i+1)
	}
	reversed := slices.Clone(ordered)
	slices.Reverse(reversed)
	return map[string][]int{
		"ordered": ordered, "reversed": reversed, "shuffled": rand.New(rand.NewPCG(1, 1)).Perm(n),
		"resent": slices.Concat(ordered, ordered, ordered), "backfilled": slices.Concat(even, odd),
	}
}

// insertInOrder writes the rows of table t in the given order, step milliseconds apart, and flushes the
// given number of times. It returns the lines that a scan must yield.
func insertInOrder(t *testing.T, v *Vnode, order []int, step, perInsert, flushes int) []string {
	write(t, v, createSensor("t"))
	want, sent := make([]string, slices.Max(order)+1), 0
	for part := range slices.Chunk(order, len(order)/max(flushes, 1)) {
		for chunk := range slices.Chunk(part, perInsert) {
			var values []float64
			for _, row := range slices.Sorted(slices.Values(chunk)) {
				sent++
				ts := (row - len(want)) * step
				values, want[row] = append(values, float64(ts), 1, float64(sent)), fmt.Sprint("t ", ts, 1, sent)
			}
			write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: numbers(values...)}}})
		}
		if flushes > 0 {
			flushAndCompact(t, v)
		}
	}
	return want
}

// However rows have arrived, a few queries leave them in separate blocks, in the head and in files.
func TestOrderOfArrivalDoesNotSlowReads(t *testing.T) {
	sample.SkipBulk(t)
	const rows = 6000
	for name, order := range arrivals(rows) {
		for place, c := range map[string]struct{ step, perInsert, flushes, queries int }{
			"head":         {1, 100, 0, 1},
			"tail":         {1, 10, 0, 1},
			"files":        {1, 100, 3, 4},
			"many windows": {300_000, 100, 3, 4},
		} {
			t.Run(name+" in "+place, func(t *testing.T) {
				v, _ := leader(t, testConfig(t.TempDir()))
				want := insertInOrder(t, v, order, c.step, c.perInsert, c.flushes)
				for range c.queries {
					wantLines(t, scanText(t, v, scanRequest{Table: "t"}), want...)
					must(t, v.current.Load().store.Compact(t.Context()))
				}
				if got := summarizedRows(t, v); got < rows-block.AggregateRows {
					t.Errorf("%d of %d rows are in blocks that need no merging", got, rows)
				}
				wantLines(t, scanText(t, v, scanRequest{Table: "t"}), want...)
				flushAndCompact(t, v)
				wantLines(t, scanText(t, v, scanRequest{Table: "t"}), want...)
			})
		}
	}
}

// Until they are merged for good, rows that were sent again are read in long runs, not one by one.
func TestResentRowsAreReadInRuns(t *testing.T) {
	const rows = 6000
	v, _ := leader(t, testConfig(t.TempDir()))
	insertInOrder(t, v, arrivals(rows)["resent"], 1, 1000, 3)
	view := v.current.Load().OpenAll()
	defer view.Close()
	r, runs := scan.NewReader(view), 0
	defer r.Close()
	must(t, r.ReadRows(t.Context(), v.Table("t"), block.Range{}.OrAllTime(), func(scan.RowRun) error { runs++; return nil }))
	if runs > 10 {
		t.Errorf("got %d runs for %d rows", runs, rows)
	}
}
