package rollup

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// These tests cover the arithmetic of windows, and the limits of definitions and passes.

func span(from, to int64) block.Range { return block.Range{From: from, To: to} }

func TestGrid(t *testing.T) {
	g := mustCompile(t, "SUM(*)", "10a", "UTC").grid
	for ts, want := range map[int64]int64{9: 10, 10: 10, 11: 20} {
		if got := g.ceil(ts); got != want {
			t.Errorf("ceil(%d) is %d, want %d", ts, got, want)
		}
	}
	aligned := g.align(block.Ranges{span(10, 20), span(39, 41)})
	if !slices.Equal(aligned, block.Ranges{span(10, 20), span(30, 50)}) || g.count(aligned) != 3 {
		t.Errorf("got %v with %d windows", aligned, g.count(aligned))
	}
	for limit, from := range map[int]int64{2: 20, 3: 10, 4: 10} {
		if got, n := g.lastWindows(span(10, 40), limit); got != span(from, 40) || n != min(limit, 3) {
			t.Errorf("limit %d: got %v with %d windows", limit, got, n)
		}
	}
}

func TestKeepMustCoverWindows(t *testing.T) {
	database := func(keepMinutes int64) meta.Database {
		db := meta.Database{Options: meta.DefaultOptions()}
		db.Options.KeepMinutes = keepMinutes
		return db
	}
	for items, minutes := range map[string]int64{"SUM(v)": 120, "TWA(v)": 180} {
		d, enough, short := mustCompile(t, items, "1h", "UTC"), database(minutes), database(minutes-1)
		if err := d.checkDatabases(enough, enough, time.Now()); err != nil {
			t.Errorf("%s: %v", items, err)
		}
		if d.checkDatabases(short, enough, time.Now()) == nil || d.checkDatabases(enough, short, time.Now()) == nil {
			t.Errorf("%s accepts a KEEP of %d minutes", items, minutes-1)
		}
	}
}

func TestLongChildNameIsHashed(t *testing.T) {
	d := mustCompile(t, "SUM(*)", "1h", "UTC")
	d.Subtable = &sql.Subtable{Prefix: "r_"}
	fits := strings.Repeat("x", catalog.MaxNameBytes-len("r_"))
	if got := d.childName(fits); got != "r_"+fits {
		t.Errorf("the longest name has become %s", got)
	}
	if a, b := d.childName(fits+"a"), d.childName(fits+"b"); a == b || len(a) > catalog.MaxNameBytes {
		t.Errorf("longer names have become %s and %s", a, b)
	}
}

func TestProjectionsDivideFields(t *testing.T) {
	l, err := layoutOf(t, "SUM(*)", "v INT")
	if err != nil {
		t.Fatal(err)
	}
	for fields, want := range map[int][]int{0: {0}, maxFields: {maxFields}, maxFields + 1: {maxFields, 1}} {
		var got []int
		for p := range l.projections(slices.Repeat(l.fields, fields)) {
			got = append(got, p.results-1)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d fields: got %v, want %v", fields, got, want)
		}
	}
}

// Only in the tables of remote write does the unsigned column bits hold a NaN.
func TestBitsOfRemoteWriteAreNoField(t *testing.T) {
	for _, c := range []struct {
		stable, column string
		kind           col.Type
		fields         int
	}{
		{"metrics", "bits", col.TypeUBigInt, 0}, {"m", "bits", col.TypeUBigInt, 1}, {"metrics", "v", col.TypeUBigInt, 1}, {"metrics", "bits", col.TypeBigInt, 1},
	} {
		d := mustCompile(t, "SUM(*)", "1h", "UTC").forStable(c.stable)
		l, err := newLayout(d, []col.Column{fixed("ts", col.TypeTimestamp), fixed(c.column, c.kind)}, nil, []string{"ts"})
		if err != nil || len(l.fields) != c.fields {
			t.Errorf("%+v: got %+v, %v", c, l, err)
		}
	}
}

// The time of the previous value must not fall, unless that value was deleted or overwritten.
func TestRuleForPreviousValue(t *testing.T) {
	p := projectionOf(t, "TWA(v) x", "v INT")
	row := func(mean col.Value, previous, values int64) []col.Value {
		return []col.Value{integer(100), mean, {Type: col.TypeTimestamp, Int: previous}, integer(200), integer(2), integer(values)}
	}
	stored := row(integer(7), 50, 2)
	for _, c := range []struct {
		name     string
		computed []col.Value
		past     past
		want     verdict
	}{
		{"same", row(integer(8), 50, 2), past{}, replace},
		{"later", row(integer(8), 51, 2), past{}, replace},
		{"expired", row(integer(8), 49, 2), past{}, keepSome},
		{"deleted", row(integer(8), 49, 2), past{deleted: true}, replace},
		{"overwritten", row(integer(8), 49, 2), past{written: 1}, replace},
		{"no value in the window", row(col.Value{}, 49, 2), past{}, replace},
		{"fewer values", row(integer(8), 51, 1), past{}, keepSome},
	} {
		v, err := p.judge(t.Context(), c.computed, stored, span(100, 200), c.past)
		if err != nil || v != c.want || v == keepSome && !slices.Equal(c.computed, stored) {
			t.Errorf("%s: got verdict %d, row %v, error %v", c.name, v, c.computed, err)
		}
	}
}

func TestPassAdaptsItsWindows(t *testing.T) {
	const half = passDuration / 2
	for _, c := range []struct {
		windows int
		took    time.Duration
		backlog bool
		want    int
	}{
		{16, passDuration + 1, true, 8},
		{16, passDuration, true, 16},
		{16, half, true, 16},
		{16, half - 1, true, 32},
		{16, half - 1, false, 16},
		{16, 0, true, 128},
		{maxWindows - 1, 0, true, maxWindows},
		{minWindows, 10 * passDuration, true, 4 * minWindows}, // that is the fixed cost
	} {
		p := passSize{windows: c.windows}
		if p.adapt(passResult{c.took, c.backlog}); p.windows != c.want {
			t.Errorf("%+v: got %d windows", c, p.windows)
		}
	}
}

func TestExpensiveQueryReducesTables(t *testing.T) {
	for err, want := range map[error]int{
		&sql.Error{Code: errcode.NoMemory}: maxTables / 4, &sql.Error{Code: errcode.QueryTimeout}: maxTables / 4, errors.New("other"): maxTables,
	} {
		p := &part{definition: mustCompile(t, "SUM(*)", "1h", "UTC"), size: passSize{tables: maxTables}}
		p.noteOutcome(err)
		if p.size.adapt(passResult{}); p.size.tables != want || p.backoff == 0 {
			t.Errorf("%#v: got %d tables and the backoff %v", err, p.size.tables, p.backoff)
		}
	}
}

func TestStatementIDsOfAPassRunOut(t *testing.T) {
	to := &target{tokens: map[id.Group]id.Index{2: 7}}
	to.allocateIDs(2, op.MaxFencedStatements-1)
	if last, beyond := to.allocateIDs(2, 1), to.allocateIDs(2, 1); last != op.FencedID(7, op.MaxFencedStatements-1) || beyond != op.FencedID(0, 0) {
		t.Errorf("got %v and then %v", last, beyond)
	}
}

// viewHost has a fixed view.
type viewHost struct {
	Host
	view *meta.View
}

func (h viewHost) View() *meta.View { return h.view }

// jobWithKeep returns a job of hourly windows, whose source and target have a KEEP.
func jobWithKeep(t *testing.T, keep time.Duration) *job {
	db := meta.Database{Name: "d"}
	db.Options.KeepMinutes = int64(keep / time.Minute)
	table := sql.TableName{Database: "d"}
	return &job{
		stream: mustCompile(t, "SUM(*)", "1h", "UTC"), record: meta.Rollup{Name: "s", Source: table, Target: table},
		service: &Service{Config: Config{Host: viewHost{view: &meta.View{Databases: []meta.Database{db}}}}},
	}
}

func TestWindowsThatAJobMayWrite(t *testing.T) {
	j, noon := jobWithKeep(t, 10*time.Hour), time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		now      time.Duration // after noon
		from, to int64         // in hours after noon
	}{
		{-time.Minute, -10, -1}, {-time.Minute + time.Millisecond, -9, -1}, {closeDelay - time.Millisecond, -9, -1}, {closeDelay, -9, 0},
	} {
		now, hour := noon.Add(c.now), time.Hour.Milliseconds()
		if got := span(j.oldestResult(now)-noon.UnixMilli(), j.closedBefore(now)-noon.UnixMilli()); got != span(c.from*hour, c.to*hour) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
	if got := j.closedWindows(sourceState{}, noon); got.From != math.MaxInt64 {
		t.Errorf("a vgroup without rows has the windows %v", got)
	}
}

func TestFindings(t *testing.T) {
	behind := func(d time.Duration) stats { return stats{behindSince: time.Now().Add(-d)} }
	for _, c := range []struct {
		keep  time.Duration
		stats stats
		want  string
	}{
		{4 * time.Hour, stats{}, ""},
		{4 * time.Hour, stats{Err: "secret"}, "cannot summarize"},
		{4 * time.Hour, behind(30 * time.Minute), ""},
		{4 * time.Hour, behind(61 * time.Minute), "not caught up for 1h"},
		{400 * time.Hour, behind(maxBehind + time.Minute), "not caught up for 6h"},
	} {
		j := jobWithKeep(t, c.keep)
		j.stats = c.stats
		j.service.running.Store(1, j)
		j.service.running.Store(2, j) // as for a second vgroup
		found := j.service.Findings()
		if text := fmt.Sprintf("%+v", found); len(found) != min(len(c.want), 1) || !strings.Contains(text, c.want) || strings.Contains(text, "secret") {
			t.Errorf("%+v: got %s", c, text)
		}
	}
}
