package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// partitionRows returns a vgroup's part for a query with PARTITION BY k ORDER BY n. Its columns
// are n, k, and n again as the sort key.
func partitionRows(rows ...[2]int64) *route.Part {
	t := route.NewPart(column("n", sql.TypeBigInt), column("k", sql.TypeBigInt), column("n", sql.TypeBigInt))
	for _, r := range rows {
		t.AddRow(integer(r[1]), integer(r[0]), integer(r[1]))
	}
	return &route.Part{Columns: t.Columns, Rows: t.Rows, Super: true}
}

// collectPages prunes each page as a vgroup would, and merges the pages. Pruning must not change
// the result.
func collectPages(t *testing.T, q *sql.Select, pages ...*route.Part) *route.Part {
	t.Helper()
	c, err := newCollection(q, pages[0].EmptyClone(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pages {
		if c.partitions != nil {
			c.partitions.prune(p)
		}
		if err := c.add(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	return c.finish()
}

func TestLimitsOfPartitionedRows(t *testing.T) {
	one := [][2]int64{{3, 30}, {3, 31}, {1, 10}, {1, 11}, {1, 12}}
	two := [][2]int64{{2, 20}, {2, 19}, {3, 32}}
	for _, c := range []struct{ clauses, want string }{
		{"LIMIT 1", "10 20 30"},
		{"LIMIT 2 OFFSET 1", "11 12 19 31 32"},
		{"SLIMIT 2", "10 11 12 20 19"},
		{"SLIMIT 1 SOFFSET 2", "30 31 32"},
		{"SLIMIT 2 SOFFSET 1 LIMIT 1", "20 30"},
		{"LIMIT 0", ""},
		{"ORDER BY n SLIMIT 2 LIMIT 4", "10 11 12 19"},
		{"ORDER BY n DESC SLIMIT 2 LIMIT 1 OFFSET 1", "19"},
	} {
		parsed, err := sql.Parse("SELECT n FROM st PARTITION BY k " + c.clauses)
		if err != nil {
			t.Fatal(err)
		}
		q := parsed.(*sql.Select)
		pages := []*route.Part{partitionRows(one...), partitionRows(two...)}
		for _, p := range pages {
			p.SortKeys = len(q.OrderBy)
			p.Columns = p.Columns[:2+p.SortKeys]
		}
		r := collectPages(t, q, pages...)
		var got []string
		for i := range r.Rows {
			got = append(got, fmt.Sprint(r.Columns[0].Ints[i]))
		}
		if strings.Join(got, " ") != c.want || len(r.Columns) != 1 {
			t.Errorf("%s: got %v in %d columns, want %s", c.clauses, got, len(r.Columns), c.want)
		}
	}
}
