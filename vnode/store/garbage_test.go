package store

import (
	"log/slog"
	"math"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// yearlyStore has one file for each of ten years, which entries 1 to 10 have written. It is its own Catalog,
// and records the years whose index is searched for garbage. A year has 100 timestamps.
type yearlyStore struct {
	*Store
	t       *testing.T
	index   id.Index
	scanned []int64
}

func newYearlyStore(t *testing.T) *yearlyStore {
	y := &yearlyStore{t: t}
	y.open(t.TempDir())
	t.Cleanup(func() { y.Close() })
	for year := range int64(10) {
		y.apply(func() {
			b := Block{Series: 1, First: 100 * year, Last: 100*year + 99, Rows: 1000, Size: 1, Data: []byte{1}}
			y.must(y.Add(&b, nil, nil))
		})
	}
	return y
}

func (y *yearlyStore) must(err error) {
	y.t.Helper()
	if err != nil {
		y.t.Fatal(err)
	}
}

func (y *yearlyStore) open(dir string) {
	var err error
	y.Store, err = Open(Config{
		Dir: dir, Disk: NewDisk(nil), Log: slog.New(slog.DiscardHandler),
		Catalog: func(Records) (Catalog, error) { return y, nil },
	})
	y.must(err)
}

func (y *yearlyStore) restart() {
	y.Close()
	y.open(y.cfg.Dir)
}

// apply commits and flushes one entry.
func (y *yearlyStore) apply(change func()) {
	y.Lock()
	change()
	y.index++
	y.Commit(y.index, 1, math.MinInt64)
	y.Unlock()
	y.must(y.Flush(y.t.Context()))
	y.checkInvariants()
}

func (y *yearlyStore) checkInvariants() {
	y.t.Helper()
	y.Lock()
	defer y.Unlock()
	y.must(y.CheckInvariants())
}

func (y *yearlyStore) wantScanned(after string, years ...int64) {
	y.t.Helper()
	y.scanned, y.garbageScan.took = nil, 0
	y.must(y.Compact(y.t.Context()))
	y.checkInvariants()
	if !slices.Equal(y.scanned, years) {
		y.t.Errorf("after %s: scanned the years %v, want %v", after, y.scanned, years)
	}
}

func (y *yearlyStore) Retention() (oldest, window int64) { return math.MinInt64, 100 }

func (y *yearlyStore) Garbage(b *Block, _ id.Index) (int, error) {
	y.scanned = append(y.scanned, b.First/100)
	return 0, nil
}

func (y *yearlyStore) Pack(r *Reader, series Series, emit func(*Block) error) error {
	r.Begin(series, AllTime)
	b, err := r.Next()
	y.must(err)
	return emit(b)
}

func (y *yearlyStore) PackSince(*Reader, Series, hlc.Timestamp, func(*Block) error) error { return nil }

func (y *yearlyStore) RaiseTimes(*Reader, Series, map[uint16]int64, func() error) (bool, error) {
	return true, nil
}

func TestGarbageScanVisitsOnlyTouchedFiles(t *testing.T) {
	y := newYearlyStore(t)
	y.wantScanned("writes")
	y.apply(func() { y.MarkGarbage(Span{350, 450}) })
	y.wantScanned("a DELETE", 3, 4)
	y.apply(func() { y.MarkDropped(9) })
	y.wantScanned("the DROP of a young table", 8, 9)

	y.apply(func() { y.MarkGarbage(Span{0, 1}) })
	y.restart()
	y.wantScanned("a crash before the scan", 0)
	y.apply(func() {})
	y.restart()
	y.wantScanned("a restart")

	y.cfg.Disk.lowSpace.Store(true)
	y.wantScanned("disk space has become low", 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
}
