package vtest

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// ScanRequest describes a scan by the name of a table or super table.
type ScanRequest struct {
	Table      string
	Tables     func(*catalog.Table) bool // nil selects all children
	Columns    []string                  // nil selects all
	Range      block.Range
	Descending bool
	Limit      int // rows per table; zero means all
}

// Query lists the tables of req, in order of name, and its columns.
func (req ScanRequest) Query(t testing.TB, v Replica) scan.Query {
	tables, schema := LiveView(t, v).Catalog().Targets(req.Table)
	tables = slices.DeleteFunc(tables, func(t *catalog.Table) bool { return req.Tables != nil && !req.Tables(t) })
	slices.SortFunc(tables, func(a, b *catalog.Table) int { return cmp.Compare(a.Name, b.Name) })
	q := scan.Query{Name: req.Table, Tables: tables, Columns: req.Columns, Range: req.Range, Descending: req.Descending, FirstRows: req.Limit}
	if req.Columns == nil && schema != nil {
		for _, c := range schema.Live() {
			q.Columns = append(q.Columns, c.Name)
		}
	}
	return q
}

// ScanRows passes the rows that req selects to yield.
func ScanRows(t testing.TB, v Replica, req ScanRequest, yield func(*catalog.Table, *col.Rows) error) error {
	q, table, left := req.Query(t, v), 0, 0
	return v.Visit(t.Context(), q, scan.Visitor{
		Table: func(i int) block.Range {
			table, left = i, cmp.Or(req.Limit, math.MaxInt)
			return block.Range{}.OrAllTime()
		},
		Rows: func(rows *col.Rows) error {
			if rows.Len() < left {
				left -= rows.Len()
				return yield(q.Tables[table], rows)
			}
			last := scan.EmptyLike(rows)
			last.Append(rows, 0, left)
			return cmp.Or(yield(q.Tables[table], last), scan.ErrStop)
		},
	})
}

// ScanText returns the result of a scan, one line per row, with timestamps relative to Now.
func ScanText(t testing.TB, v Replica, req ScanRequest) []string {
	t.Helper()
	var lines []string
	err := ScanRows(t, v, req, func(table *catalog.Table, rows *col.Rows) error {
		for i, ts := range rows.Timestamps {
			line := fmt.Sprintf("%s %d", table.Name, ts-Now.UnixMilli())
			for j := range rows.Columns {
				line += " " + ValueText(rows.Columns[j].Value(i))
			}
			lines = append(lines, line)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

// ValueText formats a value for ScanText.
func ValueText(v col.Value) string {
	switch {
	case v.IsNull():
		return "NULL"
	case v.Type.Storage() == col.StoreFloats:
		return strconv.FormatFloat(v.Float, 'g', -1, 64)
	case v.Type.Storage() == col.StoreInts:
		return strconv.FormatInt(v.Int, 10)
	}
	return v.Text
}

// WantLines fails the test unless got equals want.
func WantLines(t testing.TB, got []string, want ...string) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got\n%q, want\n%q", got, want)
	}
}

// Exported holds the result of an export.
type Exported struct {
	Days   []scan.Day
	Tables map[string][]string // a line for each row, with its version
}

// Export reads a whole export. It calls hook after the export has been opened.
func Export(t testing.TB, v Replica, hook func()) Exported {
	t.Helper()
	got := Exported{Tables: map[string][]string{}}
	err := v.Export(t.Context(), func(ctx context.Context, e *scan.Export) (err error) {
		hook()
		for _, table := range e.Tables {
			got.Tables[table.Name] = nil
		}
		got.Days, err = e.Days(ctx, block.Ranges{block.Range{}.OrAllTime()}, func(int) error { return nil })
		for _, d := range got.Days {
			lines := exportDay(ctx, t, e, d)
			for name := range lines {
				got.Tables[name] = append(got.Tables[name], lines[name]...)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// exportDay returns a line for each row of a day, by table.
func exportDay(ctx context.Context, t testing.TB, e *scan.Export, d scan.Day) map[string][]string {
	t.Helper()
	lines, count := map[string][]string{}, uint64(0)
	var dec block.Decoder
	err := e.Rows(ctx, d.Number, func(b *scan.ExportBatch) (err error) {
		rows, hlcTimes, origins := b.Rows, b.HLCTimes, b.Origins
		if b.Block.Data != nil {
			var columns []col.Column
			for _, c := range rows.Columns {
				columns = append(columns, c.Column)
			}
			if rows, hlcTimes, origins, _, err = dec.DecodeStandalone(b.Block.Data, columns); err != nil {
				return err
			}
		}
		var version block.Version
		var versionText string
		for i, ts := range rows.Timestamps {
			if v := (block.Version{HLCTime: hlcTimes[i], Origin: origins[i]}); i == 0 || v != version { // formatting is slow
				version, versionText = v, fmt.Sprint(" ", v)
			}
			line := strconv.FormatInt(ts, 10) + versionText
			for _, c := range rows.Columns {
				line += " " + ValueText(c.Value(i))
			}
			lines[b.Table.Name] = append(lines[b.Table.Name], line)
			count++
		}
		return nil
	})
	if err != nil || count != d.Rows {
		t.Errorf("day %d has %d rows, want %d: %v", d.Number, count, d.Rows, err)
	}
	return lines
}

// MustDigest returns the digest of v.
func MustDigest(t testing.TB, v Replica) scan.Digest {
	t.Helper()
	d, err := v.Digest(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// CountBlocks flushes and compacts a replica, and returns the number of blocks in its files.
func CountBlocks(t testing.TB, v Replica) (n int) {
	t.Helper()
	FlushAndCompact(t, v)
	dump := LiveView(t, v).OpenAll().Dump()
	defer dump.Close()
	Must(t, dump.Walk(t.Context(), nil, func(key, _ []byte) error {
		if key[0] == 2 { // docs/internals/format/store.md
			n++
		}
		return nil
	}))
	return n
}

// CheckTagIndex looks up every value of every tag, and compares the result with a full scan.
func CheckTagIndex(t testing.TB, v Replica) {
	t.Helper()
	for _, s := range v.Stables() {
		schema := s.Schema()
		for i, tag := range schema.Tags() {
			byValue := map[col.Value][]*catalog.Table{}
			for child := range v.SelectChildren(s, catalog.Selection{}) {
				if value := schema.Tag(child, i); !value.IsNull() {
					byValue[value] = append(byValue[value], v.Table(child.Name))
				}
			}
			for value, want := range byValue {
				got := slices.DeleteFunc(SelectByTag(v, s, tag.Name, value), func(child *catalog.Table) bool { return schema.Tag(child, i) != value })
				if !slices.Equal(got, want) {
					t.Fatalf("%s with %s = %v: got %v, want %v", s.Name, tag.Name, value, NamesOfTables(got), NamesOfTables(want))
				}
			}
		}
	}
}

// SelectByTag looks up a value in the tag index.
func SelectByTag(v Replica, s *catalog.Stable, tag string, value col.Value) []*catalog.Table {
	return slices.Collect(v.SelectChildren(s, catalog.Selection{Tags: []catalog.TagMatch{{Tag: tag, Values: []col.Value{value}}}}))
}

// NamesOfTables returns the name of each table.
func NamesOfTables(tables []*catalog.Table) (names []string) {
	for _, t := range tables {
		names = append(names, t.Name)
	}
	return names
}
