package schemaless

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store/kv"
)

func newCache(maxBytes int64) seriesCache {
	return seriesCache{byKey: map[string]*series{}, catalogBytes: func() int64 { return 0 }, maxBytes: maxBytes}
}

func TestKnownSeriesDoesNotAllocate(t *testing.T) {
	key, fields := []byte("m,k=v"), []Field{{Key: []byte("s"), Type: col.TypeVarchar, Text: []byte("text")}}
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
		c.add(&series{key: fmt.Sprint(i), table: fmt.Sprint(n), tableHash: uint32(n / 2 * 7919)}, false, point{}, nil)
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
	last := c.get(nil, []byte("99"), nil)
	foreign := c.get(&Protocol{}, []byte("99"), nil)
	if len(c.byKey) != 10 || last == nil || foreign != nil {
		t.Errorf("got %v, want 10 series of one protocol, including the last", c.byKey)
	}
}

// A finder agrees with the map while series are evicted, and while their order changes.
func TestSeriesFinderMatchesCache(t *testing.T) {
	const keys = 300
	random, other := rand.New(rand.NewPCG(1, 2)), &Protocol{}
	c := newCache((keys - 10) * (&series{key: "000"}).bytes())
	order := random.Perm(keys)
	var all []*series
	for range 200 {
		if random.IntN(20) == 0 {
			order = random.Perm(keys)
		}
		var f seriesFinder
		for _, n := range order {
			var p *Protocol
			if random.IntN(100) == 0 {
				p = other
			}
			key := fmt.Appendf(nil, "%03d", n)
			got, want := f.find(&c, p, key), c.get(p, key, nil)
			if got != want {
				t.Fatalf("key %s: got %p, want %p", key, got, want)
			}
			if got == nil {
				all = append(all, &series{protocol: p, key: string(key)})
				c.put(all[len(all)-1])
			}
		}
	}

	for _, s := range all {
		if c.byKey[s.key] != s && s.next.Load() != nil {
			t.Fatalf("the evicted series %s keeps its successor in memory", s.key)
		}
	}
}

func TestSeriesFinderLearnsANewOrder(t *testing.T) {
	const keys = 1000
	c, random := newCache(math.MaxInt), rand.New(rand.NewPCG(1, 2))
	for n := range keys {
		c.put(&series{key: fmt.Sprint(n)})
	}
	for _, requests := range []int{1, missPeriod / triedMisses} { // the first order takes one request
		order := random.Perm(keys)
		for range requests {
			var f seriesFinder
			for _, n := range order {
				f.find(&c, nil, fmt.Append(nil, n))
			}
		}
		for i := 1; i < keys; i++ {
			if c.byKey[fmt.Sprint(order[i-1])].next.Load() != c.byKey[fmt.Sprint(order[i])] {
				t.Fatalf("after %d requests, series %d of the request is not predicted", requests, i)
			}
		}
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

// The handle of an entry keeps an expired table in memory, and the cache's limit does not count that.
func TestSeriesCacheEvictsDroppedTables(t *testing.T) {
	const live, total = 1000, 10_000
	tables, err := catalog.Load(kv.New().Map)
	if err != nil {
		t.Fatal(err)
	}
	c := newCache(math.MaxInt)
	for n := 1; n <= total; n++ {
		s := &series{key: fmt.Sprint(n)}
		table := &catalog.Table{Name: s.key, ID: catalog.ObjectID(n)}
		tables.PutTable(table)
		if n%2 == 0 { // a series that was written only once has no handle yet
			s.handle.Store(table)
		}
		c.put(s)
		if n > live {
			tables.RemoveTable(catalog.ObjectID(n - live))
		}
	}
	for n := total - live + 1; n <= total; n++ {
		if c.get(nil, fmt.Append(nil, n), nil) == nil {
			t.Fatalf("series %d was evicted, although it has a table and the cache is not full", n)
		}
	}
	dropped, bytes := 0, int64(0)
	for _, s := range c.byKey {
		bytes += s.bytes()
		if s.handle.Load() != nil && tables.Table(s.key) == nil {
			dropped++
		}
	}
	if dropped > len(c.byKey)/sampledEntries {
		t.Errorf("%d of %d entries keep a dropped table in memory", dropped, len(c.byKey))
	}
	if bytes != c.bytes {
		t.Errorf("the cache counts %d bytes, and has %d", c.bytes, bytes)
	}
}

// With a field key for each sensor, every point has its own layout.
func TestLayoutsAreReused(t *testing.T) {
	const sensors = 100
	c, s := chunkPool.New().(*chunk), &series{table: "t"}
	fields := make([][]Field, sensors)
	for i := range fields {
		fields[i] = []Field{{Key: fmt.Append(nil, "pump", i), Type: col.TypeBigInt, Bits: uint64(i)}}
	}
	write := func() *col.Rows {
		for i := range fields {
			l, _ := c.layoutOf(fields[i])
			c.add(s, true, point{layout: l}, fields[i])
		}
		points := c.groupByTable()
		c.nextWrite(points, math.MaxInt)
		for i, p := range points {
			if v := &p.layout.rows.Columns[0]; v.Name != string(fields[i][0].Key) || v.Len() != 1 || v.Ints[0] != int64(i) {
				t.Fatalf("point %d became %+v", i, v)
			}
		}
		return points[0].layout.rows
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

func TestWriteHasRunsWithinItsLimit(t *testing.T) {
	c := chunkPool.New().(*chunk)
	a, b := &series{table: "a"}, &series{table: "b", tableHash: 1}
	for i, p := range []struct {
		*series
		field string
	}{{a, "x"}, {b, "x"}, {a, "x"}, {a, "y"}, {b, "x"}} {
		fields := []Field{{Key: []byte(p.field), Type: col.TypeBigInt, Bits: uint64(i)}}
		l, _ := c.layoutOf(fields)
		c.add(p.series, true, point{layout: l}, fields)
	}
	points := c.groupByTable()
	const all = 5*2*valueBytes + 3*len("a")
	for maxBytes, want := range map[int]string{all: "a x[0 2] a y[3] b x[1 4] ", all - 1: "a x[0 2] a y[3] b x[1] ", 0: "a x[0] "} {
		n, bytes := c.nextWrite(points, maxBytes)
		got := ""
		for rows := range c.tableRows(points[:n]) {
			column := &rows.Rows.Columns[0]
			got += fmt.Sprintf("%s %s%v ", rows.Table, column.Name, column.Ints[rows.From:rows.To])
		}
		if got != want || (bytes == all) != (n == len(points)) {
			t.Errorf("limit %d: got %q of %d bytes, want %q", maxBytes, got, bytes, want)
		}
	}
}

func TestConvertTime(t *testing.T) {
	for ts, want := range map[int64]int64{1999: 1, -1: -1, -1000: -1, -1001: -2} {
		if got, err := convertTime(ts, time.Microsecond, time.Millisecond); got != want || err != nil {
			t.Errorf("%d µs: got %d ms, %v, want %d", ts, got, err, want)
		}
	}
	if got, err := convertTime(-7, time.Second, time.Second); got != -7 || err != nil {
		t.Errorf("equal units: got %d, %v, want -7", got, err)
	}
	if got, err := convertTime(math.MaxInt64/1000+1, time.Second, time.Millisecond); err == nil {
		t.Errorf("got %d, want an overflow", got)
	}
}
