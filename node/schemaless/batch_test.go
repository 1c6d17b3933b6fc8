package schemaless

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

func newCache(maxBytes int64) seriesCache {
	return seriesCache{byKey: map[string]*series{}, catalogBytes: func() int64 { return 0 }, maxBytes: maxBytes}
}

func TestKnownSeriesDoesNotAllocate(t *testing.T) {
	key, fields := []byte("m,k=v"), []Field{{Key: []byte("s"), Type: sql.TypeVarchar, Text: []byte("text")}}
	b := &Batch{w: &Writer{known: newCache(minCacheBytes)}, chunk: chunkPool.Get().(*chunk), chunkBytes: maxChunkBytes}
	b.w.known.put(&series{key: string(key)})
	if n := testing.AllocsPerRun(1000, func() { b.SetSeries(key); b.Add(1, 1, time.Second, fields) }); n > 0 || b.rejected.Count > 0 {
		t.Errorf("got %v allocations for each point, and %v", n, b.rejected)
	}
}

// Distinct keys may name one table, and distinct tables may have one hash.
func TestChunkListsEachTableOnce(t *testing.T) {
	c := chunkPool.Get().(*chunk)
	defer c.release()
	const tables = 10_000
	for i := range 2 * tables {
		n := i % tables
		c.add(chunkTable{series: &series{key: fmt.Sprint(i), table: fmt.Sprint(n), tableHash: uint32(n / 2 * 7919)}}, point{}, nil)
		if got := c.points[i].tableIndex; int(got) != n {
			t.Fatalf("point %d has table %d, want %d", i, got, n)
		}
	}
}

func TestSeriesCacheIsBounded(t *testing.T) {
	c := newCache(10 * (&series{key: "00"}).bytes())
	for i := range 100 {
		c.put(&series{key: fmt.Sprintf("%02d", i)})
	}
	last := c.get(nil, []byte("99"))
	foreign := c.get(&Protocol{}, []byte("99"))
	if len(c.byKey) != 10 || last == nil || foreign != nil {
		t.Errorf("got %v, want 10 series of one protocol, including the last", c.byKey)
	}
}

func TestSeriesCacheFollowsCatalog(t *testing.T) {
	c := newCache(math.MaxInt)
	name := strings.Repeat("x", 1<<20)
	for _, megabytes := range []int{50, 20} {
		c.catalogBytes = func() int64 { return int64(megabytes) << 20 }
		for i := range 100 {
			c.put(&series{key: fmt.Sprint(megabytes, i), superTableNames: superTableNames{exactName: name}})
		}
		if len(c.byKey) != megabytes-1 {
			t.Errorf("the cache has %d MiB beside a catalog of %d MiB", len(c.byKey), megabytes)
		}
	}
}

// With a field key for each sensor, every point has its own layout.
func TestLayoutsAreReused(t *testing.T) {
	const sensors = 100
	c, s := chunkPool.New().(*chunk), &series{table: "t"}
	fields := make([][]Field, sensors)
	for i := range fields {
		fields[i] = []Field{{Key: fmt.Append(nil, "pump", i), Type: sql.TypeBigInt, Bits: uint64(i)}}
	}
	write := func() *sql.Rows {
		for i := range fields {
			l, _ := c.layoutOf(fields[i])
			c.add(chunkTable{series: s, exists: true}, point{layout: l}, fields[i])
		}
		list, _ := c.nextWrite(c.groupByTable(), math.MaxInt)
		for i := range list {
			if v := &list[i].Rows.Columns[0]; v.Name != string(fields[i][0].Key) || v.Len() != 1 || v.Ints[0] != int64(i) {
				t.Fatalf("point %d became %+v", i, v)
			}
		}
		return list[0].Rows
	}
	if n := testing.AllocsPerRun(10, func() { write(); c.reset() }); n > 2*sensors {
		t.Errorf("got %v allocations for %d points, want about one for each", n, sensors)
	}
	lent := write()
	c.lent = true
	c.reset()
	if write(); lent.Columns[0].Name != "pump0" {
		t.Error("the rows of a failed write were reused")
	}
}

func TestConvertTime(t *testing.T) {
	for ts, want := range map[int64]int64{1999: 1, -1: -1, -1000: -1, -1001: -2} {
		if got, err := convertTime(ts, time.Microsecond, time.Millisecond); got != want || err != nil {
			t.Errorf("%d µs: got %d ms, %v, want %d", ts, got, err, want)
		}
	}
	if got, err := convertTime(math.MaxInt64/1000+1, time.Second, time.Millisecond); err == nil {
		t.Errorf("got %d, want an overflow", got)
	}
}
