package store

import (
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/store/fileio"
)

// timesCatalog gives each block a value in the column whose ID is its number of rows.
type timesCatalog struct {
	Catalog
	purged Series
}

func (c *timesCatalog) RaiseTimes(r *Reader, series Series, newest map[uint16]int64, _ func() error) (bool, error) {
	r.Begin(series, AllTime)
	for {
		b, err := r.Next()
		if err != nil || b == nil {
			return series != c.purged, err
		}
		for _, column := range []uint16{TimeColumn, uint16(b.Rows)} {
			newest[column] = max(newest[column], b.Last)
		}
	}
}

func TestCoverFiles(t *testing.T) {
	s, catalog := &recordStore{t: t}, &timesCatalog{}
	s.open(t.TempDir())
	s.cfg.Catalog = func(Records) (Catalog, error) { return catalog, nil }
	ownSeries := func(Records) OwnerFunc { return func(of Series) Owner { return Owner(of) } }
	s.cfg.Owners = ownSeries
	// cover adds a file with a block of the given size for each series.
	cover := func(size int, last int64, column int, series ...Series) bool {
		w := s.newWriter(fileInfo{asOf: 9})
		for _, of := range series {
			s.must(w.add(&Block{Series: of, First: 1, Last: last, Rows: column, Size: size, Data: make([]byte, size)}))
		}
		s.must(w.finishFile())
		s.must(s.replace(nil, w, nil))
		did, err := s.coverFiles(fileio.NewThrottle(t.Context(), nil, always))
		s.must(err)
		return did
	}
	const large = coverFactor * minColumnTimesBytes
	if cover(10, 100, 1, 2, 4, 6) {
		t.Error("the bounds were written for a small file")
	}
	cover(large, 200, 2, 4)
	catalog.purged = 2
	cover(large, 50, 300, 1, 4, 5)
	if s.RecordMemory() == 0 {
		t.Error("the bounds are not counted as memory")
	}

	file, err := os.ReadFile(filepath.Join(s.cfg.Dir, columnTimesName))
	s.must(err)
	golden.CheckFormat(t, columnTimesName, file)
	usage := s.Usage(t.Context(), time.Now().Add(time.Hour))
	s.open(s.cfg.Dir)
	s.cfg.Owners = ownSeries
	if got := s.Usage(t.Context(), time.Time{}); !reflect.DeepEqual(got, usage) {
		t.Errorf("without reading an index, the usage is %+v, want %+v", got, usage)
	}
	for series, want := range map[Series]map[uint16]int64{
		1: {TimeColumn: 50, 300: 50}, 2: {}, 3: {}, 4: {TimeColumn: 200, 1: 100, 2: 200, 300: 50}, 6: {TimeColumn: 100, 1: 100},
	} {
		if got := maps.Collect(s.columnTimes.of(series)); !maps.Equal(got, want) {
			t.Errorf("series %d: got %v, want %v", series, got, want)
		}
	}

	// The search for a series that has stopped reads no covered file, and finds every other block.
	for _, f := range s.files {
		s.must(os.Remove(f.path))
	}
	s.must(s.Add(&Block{Series: 6, First: 110, Last: 900, Rows: 1000, Size: 1, Data: []byte{1}}, nil, nil))
	s.must(s.Add(&Block{Series: 6, First: 120, Last: 130, Rows: 1000, Size: 1, Data: []byte{1}}, nil, nil))
	r := s.View(nil, AllTime).Reader()
	defer r.Close()
	for series, want := range map[Series]int64{1: 51, 3: math.MinInt64, 6: 901} {
		if got, err := r.ValuesEnd(series, AllTime, func(uint16) bool { return true }); got != want || err != nil {
			t.Errorf("series %d ends at %d, %v, want %d", series, got, err, want)
		}
	}
}

// FuzzColumnTimes checks that each series of an accepted file can be read.
func FuzzColumnTimes(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	content, err := checkfile.Read(filepath.Join("testdata", columnTimesName), columnTimesMagic)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(content)
	f.Fuzz(func(t *testing.T, src []byte) {
		c, _, err := parseColumnTimes(src)
		if err != nil {
			return
		}
		for _, x := range c.index {
			if columns := maps.Collect(c.of(x.series)); len(columns) > len(src) {
				t.Errorf("%d bytes yield %d columns", len(src), len(columns))
			}
		}
	})
}
