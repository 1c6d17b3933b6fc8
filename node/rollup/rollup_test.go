package rollup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// The external tests and test/model run whole rollups. These tests cover the decisions that need no host.

func mustCompile(t *testing.T, items, interval, zone string) *definition {
	t.Helper()
	q, err := sql.Parse(fmt.Sprintf("CREATE STREAM s TIMEZONE '%s' INTO h.* AS SELECT _wstart, %s FROM d.* PARTITION BY tbname INTERVAL(%s)", zone, items, interval))
	if err != nil {
		t.Fatal(err)
	}
	d, err := compile(q.(*sql.CreateStream), col.Millisecond, time.UTC)
	if err != nil {
		t.Fatal(err)
	}
	return d.forStable("m")
}

func layoutOf(t *testing.T, items, columns string) (*layout, error) {
	t.Helper()
	source, err := sql.Parse("CREATE TABLE m (ts TIMESTAMP, " + columns + ")")
	if err != nil {
		t.Fatal(err)
	}
	return newLayout(mustCompile(t, items, "1h", "UTC"), source.(*sql.CreateTable).Columns, nil, []string{"ts", "x"})
}

func projectionOf(t *testing.T, items, columns string) *projection {
	t.Helper()
	l, err := layoutOf(t, items, columns)
	if err != nil {
		t.Fatal(err)
	}
	return l.project(l.fields)
}

func TestChainNeedsSameFunction(t *testing.T) {
	for _, items := range []string{"SUM(*)", "FIRST(*)", "SPREAD(*)", "STDDEV(*)"} {
		if _, err := layoutOf(t, items, "v DOUBLE, v__spread DOUBLE, v__stddev DOUBLE, _end TIMESTAMP, _n INT"); err == nil {
			t.Errorf("%s was accepted", items)
		}
	}
}

func TestColumns(t *testing.T) {
	for _, c := range []struct{ items, source, want string }{
		{"MAX(*), AVG(*), LAST(*)", "v INT, up BOOL", "v=avg(v) v__max=max(v) v__last=last(v) up__avg=avg(cast(up as int)) up=last(up) _n_v=count(v) _n_up=count(up)"},
		{"MAX(*)", "v INT, v_max INT, up BOOL", "v__max=max(v) v_max__max=max(v_max) _n_v=count(v) _n_v_max=count(v_max)"},
		{"LAST(*)", "v INT, up BOOL", "v=last(v) v__last=last(v) up=last(up) _n_v=count(v) _n_up=count(up)"},
		{"SUM(*), MAX(*)", "v__sum INT, v__max INT, _end TIMESTAMP, _n INT", "v__sum=sum(v__sum) v__max=max(v__max) _n_v__sum=count(v__sum)"},
		{"AVG(*), MAX(*)", "v DOUBLE, v__min INT, v__max INT, _end TIMESTAMP, _n INT, _n_v INT", "v=avg(v) v__max=max(v__max) _n_v=count(v)"},
		{"AVG(*), MAX(*), LAST(*)", "up__avg DOUBLE, up BOOL, _end TIMESTAMP, _n INT", "up__avg=avg(up__avg) up=last(up) _n_up__avg=count(up__avg)"},
		{"AVG(*), LAST(*)", "up BOOL, _end TIMESTAMP, _n INT", "up=last(up) _n_up=count(up)"},
		{"MAX(*), HELD_AVG(*, 1d)", "v INT, up BOOL", "v=held_avg(v, 1d) v__max=max(v) v__last=last(v) up__avg=held_avg(up, 1d) up=last(up) _n_v=count(v) _n_up=count(up)"},
		{"HELD_AVG(*, 1d)", "v DOUBLE, _end TIMESTAMP, _n INT", "v=avg(v) _n_v=count(v)"},
		{"HELD_AVG(v > 1, 1d) x", "v INT", "x=held_avg(v > 1, 1d) x__last=last(v > 1) _n_v=count(v)"},
		{"TWA(v) x", "v INT, w INT", "x=twa(v) x_prev_ts=prev_ts(v) _n_v=count(v)"},
	} {
		var got []string
		for _, column := range projectionOf(t, c.items, c.source).columns {
			if len(column.reads) > 0 {
				got = append(got, strings.ToLower(column.name+"="+column.expr.String()))
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s of %s:\ngot  %s\nwant %s", c.items, c.source, got, c.want)
		}
	}
}

func TestNesting(t *testing.T) {
	for _, c := range []struct {
		inner, innerZone, outer, outerZone string
		want                               bool
	}{
		{"1h", "UTC", "1d", "Europe/Berlin", true},
		{"15m", "UTC", "1d", "Asia/Kathmandu", true},
		{"1d", "Europe/Berlin", "1n", "Europe/Berlin", true},
		{"1h", "UTC", "1d", "Asia/Kolkata", false},
		{"1d", "UTC", "1n", "Europe/London", false},
		{"1w", "UTC", "1n", "UTC", false},
		{"1h", "UTC", "1m", "UTC", false},
		{"10m", "UTC", "15m", "UTC", false},
		{"1h", "UTC", "8h, 30m", "UTC", false},
	} {
		inner, outer := mustCompile(t, "SUM(*)", c.inner, c.innerZone), mustCompile(t, "SUM(*)", c.outer, c.outerZone)
		if got := inner.nestsIn(outer, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// past is evidence with fixed answers.
type past struct {
	deleted bool
	written int64
}

func (p past) wasDeleted(context.Context, block.Range, []string, int64) (bool, error) {
	return p.deleted, nil
}

func (p past) countWritten(context.Context, block.Range, []string) (int64, error) {
	return p.written, nil
}

func TestRule(t *testing.T) {
	p := projectionOf(t, "SUM(*)", "v INT, w INT")
	type row [7]int64 // ts, v, w, _end, _n, _n_v, _n_w; zero is NULL
	values := func(r row) []col.Value {
		list := make([]col.Value, len(r))
		for i, n := range r {
			if n != 0 {
				list[i] = integer(n)
			}
		}
		return list
	}
	full, uncounted := row{1, 30, 30, 2, 3, 3, 3}, row{1, 30, 30}
	fewerRows, fewerV := row{1, 20, 20, 2, 2, 2, 2}, row{1, 20, 40, 2, 4, 2, 4}
	for _, c := range []struct {
		name             string
		stored, computed row
		past             past
		verdict          verdict
		changed          row // zero if computed stays as it is
	}{
		{"more rows", fewerRows, full, past{}, replace, row{}},
		{"lost row", full, fewerRows, past{}, keepAll, row{}},
		{"deleted row", full, fewerRows, past{deleted: true}, replace, row{}},
		{"lost column", full, fewerV, past{written: 2}, keepSome, row{1, 30, 40, 2, 4, 3, 4}},
		{"written NULL", full, fewerV, past{written: 3}, replace, row{}},
		{"lost window", full, row{}, past{}, keepAll, row{}},
		{"deleted window", full, row{}, past{deleted: true}, remove, row{}},
		{"no row passes WHERE", full, row{4: 3, 3, 3}, past{}, remove, row{}},
		{"WHERE on a lost column", full, row{4: 3, 0, 3}, past{}, keepAll, row{}},
		{"uncounted and equal", uncounted, full, past{}, replace, row{}},
		{"uncounted and frozen", uncounted, fewerRows, past{deleted: true}, keepAll, row{}},
		{"uncounted and empty", uncounted, row{}, past{deleted: true}, keepAll, row{}},
	} {
		got := values(c.computed)
		v, err := p.judge(t.Context(), got, values(c.stored), block.Range{From: 1, To: 2}, c.past)
		if err != nil || v != c.verdict || !slices.Equal(got, values(cmp.Or(c.changed, c.computed))) {
			t.Errorf("%s: got verdict %d, row %v, error %v", c.name, v, got, err)
		}
	}
}
