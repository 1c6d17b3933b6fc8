package vnode

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func refuseAll(int64, bool) (func(), error) { return nil, fault.ErrCatalogFull }

func columnsOfType(prefix string, n int, t col.Type, length int) (list []col.Column) {
	for i := range n {
		list = append(list, col.Column{Name: fmt.Sprint(prefix, i), Type: t, Length: length})
	}
	return list
}

func stableWithTags(tags int) op.CreateStable {
	return op.CreateStable{Name: "s", Columns: createPumps.Columns, Tags: columnsOfType("t", tags, col.TypeVarchar, 16000/tags-2)}
}

func textTags(n, bytes int) (tags []col.Value) {
	for range n {
		tags = append(tags, col.Value{Type: col.TypeVarchar, Text: strings.Repeat("x", bytes)})
	}
	return tags
}

func insertUsing(table string, tags []col.Value) op.Insert {
	return op.Insert{Tables: []op.TableRows{{Table: table, Using: &op.Using{Stable: "s", Tags: tags}, Rows: pump(1, 1, 1).Tables[0].Rows}}}
}

// The estimate covers the real heap without wasting half of the limit. The reservations
// cover the estimate, and a restart arrives at the same estimate.
func TestCatalogBytesMatchHeap(t *testing.T) {
	sample.SkipBulk(t)
	wide := tableColumns(columnsOfType("column", 1000, col.TypeInt, 4)...)
	for _, c := range []struct {
		name         string
		tables, tags int
		ops          func(table string) []op.Op
	}{
		{"small children with a row", 10000, 2, func(n string) []op.Op { return []op.Op{insertUsing(n, textTags(2, 8))} }},
		{"long tags", 1000, 1, func(n string) []op.Op { return []op.Op{insertUsing(n, textTags(1, 4100))} }},
		{"many tags, one set again", 500, 128, func(n string) []op.Op {
			return []op.Op{insertUsing(n, textTags(128, 0)), op.SetTags{Table: n, Names: []string{"t0"}, Tags: textTags(1, 100)}}
		}},
		{"trash", 5000, 1, func(n string) []op.Op {
			return []op.Op{insertUsing(n, textTags(1, 8)), op.Trash{Name: n, Grace: catalog.Grace{Dropped: 1, Until: 2}}}
		}},
		{"plain tables", 5000, 1, func(n string) []op.Op { return []op.Op{op.CreateTable{Name: n, Columns: createPumps.Columns}} }},
		{"wide tables", 50, 1, func(n string) []op.Op { return []op.Op{op.CreateTable{Name: n, Columns: wide}} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, _ := newSites(t)
			s.run(stableWithTags(c.tags))
			var reserved int64
			s.cfg.ReserveCatalog = func(bytes int64, _ bool) (func(), error) { return func() { reserved += bytes }, nil }
			heap, before := liveHeap(), s.CatalogBytes()
			for i := range c.tables {
				for _, cmd := range c.ops(fmt.Sprint("table", i)) {
					write(t, s.Vnode, cmd)
				}
			}
			checkTagIndex(t, s.Vnode) // builds the index of every tag
			clear(s.Log.Entries)
			s.Log.Entries = nil
			heap = liveHeap() - heap
			estimate := s.CatalogBytes() - before
			t.Logf("per table: heap %d, estimate %d", heap/int64(c.tables), estimate/int64(c.tables))
			if estimate < heap || estimate > 2*heap {
				t.Errorf("estimate is %d bytes, want one to two times the heap of %d", estimate, heap)
			}
			if reserved != estimate {
				t.Errorf("reserved and released %d bytes, want %d", reserved, estimate)
			}
			s.cfg.ReserveCatalog = refuseAll
			s.Restart()
			if own, host := s.CatalogBytes()-before, s.cfg.Disk.RecordMemory()-before; own != estimate || host != estimate {
				t.Errorf("after a restart the replica has %d bytes and the host %d, want %d", own, host, estimate)
			}
		})
	}
}

func TestStatementsAtCatalogLimit(t *testing.T) {
	s, _ := newSites(t)
	tag := textTags(1, 8)
	child := func(name string, ifNotExists bool) op.CreateChild {
		return op.CreateChild{Name: name, Using: op.Using{Stable: "s", Tags: tag}, IfNotExists: ifNotExists}
	}
	alter := func(action sql.AlterAction, column string) op.Alter {
		return op.Alter{Name: "plain", Alteration: sql.Alteration{Action: action, Column: col.Column{Name: column, Type: col.TypeInt, Length: 4}, NewName: "w"}}
	}
	s.run(stableWithTags(1), op.CreateTable{Name: "plain", Columns: createPumps.Columns})
	first := op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: child("old", false)}
	_, err := s.Write(t.Context(), first)
	s.must(err)

	s.cfg.ReserveCatalog = refuseAll
	if _, err := s.Write(t.Context(), first); err != nil {
		t.Errorf("repetition: %v", err)
	}
	errs := s.WriteMany(t.Context(), []op.Statement{{Op: child("old", true)}, {Op: child("new", true)}, {Op: child("next", true)}})
	if len(errs) != 2 || errs[0] != nil || !errors.Is(errs[1], fault.ErrCatalogFull) {
		t.Errorf("WriteMany: got %v, want a refusal of the second statement", errs)
	}
	if err := s.Restore(t.Context(), insertUsing("new", tag).Tables); !errors.Is(err, fault.ErrCatalogFull) {
		t.Errorf("Restore: got %v, want ErrCatalogFull", err)
	}
	for _, c := range []struct {
		op   op.Op
		want error
	}{
		{child("new", true), fault.ErrCatalogFull},
		{op.CreateTable{Name: "new", Columns: createPumps.Columns}, fault.ErrCatalogFull},
		{insertUsing("new", tag), fault.ErrCatalogFull},
		{op.SetTags{Table: "old", Names: []string{"t0"}, Tags: textTags(1, 9)}, fault.ErrCatalogFull},
		{alter(sql.AlterAdd, "w"), fault.ErrCatalogFull},
		{alter(sql.AlterRename, "v"), fault.ErrCatalogFull},
		{child("old", false), fault.ErrTableExists},
		{op.CreateTable{Name: "plain", Columns: createPumps.Columns, IfNotExists: true}, nil},
		{insertUsing("old", tag), nil},
		{op.SetTags{Table: "old", Names: []string{"t0"}, Tags: tag}, nil},
		{alter(sql.AlterDrop, "v"), nil},
		{op.CreateStable{Name: "ordered", Columns: createPumps.Columns, Tags: createPumps.Tags, Numbered: op.Numbered{Number: 1}}, nil},
		{op.Trash{Name: "old", Grace: catalog.Grace{Dropped: 1, Until: 2}}, nil},
		{op.Undrop{Name: "old", Dropped: 1}, nil},
		{op.Trash{Name: "old", Grace: catalog.Grace{Dropped: 3, Until: 4}}, nil},
		{op.Purge{Name: "old", Dropped: 3}, nil},
	} {
		entries := len(s.Log.Entries)
		if _, err := s.Write(t.Context(), op.Statement{Op: c.op}); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v, want %v", c.op, err, c.want)
		}
		if c.want != nil && len(s.Log.Entries) != entries {
			t.Errorf("%+v was refused, but proposed", c.op)
		}
	}
}

func TestDeleteAtCatalogLimit(t *testing.T) {
	s, _ := newSites(t)
	s.run(createPumps, pump(1, 1, 1))
	s.cfg.ReserveCatalog = refuseAll
	single := func(i int64) op.Delete {
		return op.Delete{Table: "st", Stable: true, Range: block.Range{From: testNow.UnixMilli() + 2*i, To: testNow.UnixMilli() + 2*i + 1}}
	}
	for i := range int64(exemptTombstones) {
		s.must(s.CheckDelete(single(i)))
		s.run(single(i))
	}
	if err := s.CheckDelete(single(exemptTombstones)); !errors.Is(err, fault.ErrCatalogFull) || !strings.Contains(err.Error(), "delete one range that covers the earlier ones") {
		t.Errorf("one more range: got %v, want ErrCatalogFull with advice", err)
	}
	s.must(s.CheckDelete(op.Delete{Table: "p", Range: block.Range{From: math.MinInt64, To: testNow.UnixMilli() + 1}}))
}

func TestPipeWaitsAtCatalogLimit(t *testing.T) {
	for name, cmd := range map[string]op.Op{
		"child":       insertUsing("new", textTags(1, 1)),
		"plain table": op.CreateTable{Name: "new", Columns: createPumps.Columns},
		"super table": createPumps,
		"column":      op.Alter{Name: "s", Stable: true, Alteration: sql.Alteration{Action: sql.AlterAdd, Column: col.Column{Name: "w", Type: col.TypeInt, Length: 4}}},
		"longer tag":  op.SetTags{Table: "old", Names: []string{"t0"}, Tags: textTags(1, 100)},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := newSites(t)
			a.run(stableWithTags(1), insertUsing("old", textTags(1, 1)), insertUsing("dropped", textTags(1, 1)))
			a.must(exchange(a, b))
			b.cfg.ReserveCatalog = refuseAll
			a.run(insertUsing("old", textTags(1, 1)), op.Trash{Name: "dropped"})
			a.must(a.ship(b))

			a.run(cmd)
			before := b.CatalogBytes()
			if err := a.ship(b); !errors.Is(err, fault.ErrCatalogFull) || b.CatalogBytes() != before {
				t.Fatalf("got %v and %d more bytes, want ErrCatalogFull and none", err, b.CatalogBytes()-before)
			}
			b.cfg.ReserveCatalog = nil
			a.must(a.ship(b))
			if a.Text() != b.Text() || len(a.Stables()) != len(b.Stables()) {
				t.Errorf("the sink has %s, want %s", b.Text(), a.Text())
			}
		})
	}
}

// A purge frees all memory, even if no further statement follows.
func TestPurgeFreesCatalog(t *testing.T) {
	s, _ := newSites(t)
	s.run(stableWithTags(1))
	for i := range 3 * apply.OrphansPerEntry {
		s.run(insertUsing(fmt.Sprint("table", i), textTags(1, 1)))
	}
	s.run(op.Delete{Table: "s", Stable: true, Range: block.Range{From: math.MinInt64, To: math.MaxInt64}}, op.Trash{Name: "s", Stable: true})
	if s.CatalogBytes() == 0 {
		t.Error("orphans are not counted")
	}
	s.must(s.DeleteOrphans(t.Context()))
	if bytes := s.CatalogBytes(); bytes != 0 {
		t.Errorf("%d bytes remain", bytes)
	}
}
