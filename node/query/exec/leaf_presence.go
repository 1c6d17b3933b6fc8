package exec

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file finds out, for all super tables of a vgroup at once, which columns have a value in a time range.
// For thousands of small super tables, a query of each would cost far more than reading their rows. The search
// gives up on a super table that needs much work, and leaves it to a query.

// Presence says what a row of a PresencePage describes. The rows of a super table are its columns, its tags,
// and then the super table itself.
type Presence int64

// The values of Presence are sent between hosts.
const (
	ColumnWithValue Presence = iota
	OtherColumn              // it has no value in the range, or was not searched
	TagColumn
	SearchedTable
	UnsearchedTable // no columns or tags precede it
)

// PresenceColumns are the columns of a PresencePage.
var PresenceColumns = []col.Column{
	{Name: "name", Type: col.TypeVarchar, Length: catalog.MaxNameBytes},
	{Name: "type", Type: col.TypeInt},
	{Name: "presence", Type: col.TypeInt},
}

// Beyond these sizes of a super table, the fixed cost of a query matters little.
const (
	maxSearchedTables  = 128
	maxSearchedColumns = 256
)

// PresencePage returns the page that r asks for, allocated from m. It searches the columns whose type is wanted.
func PresencePage(
	ctx context.Context, m *alloc.Allocator, v *vnode.Vnode, r *route.PageRequest, times block.Range, wanted func(col.Type) bool,
) (*route.Page, error) {
	scratch := m.Fork(ctx)
	defer scratch.Release()
	s := &presenceScan{wanted: wanted, pageScan: pageScan{
		Leaf: &Leaf{Range: times, Descending: true}, request: r, deadline: time.Now().Add(r.Duration),
		from: *cmp.Or(r.After, &route.Position{}), out: NewBatch(m, PresenceColumns), scratch: scratch,
	}}

	for _, stable := range v.Stables() {
		if stable.Name < s.from.Table {
			continue
		}
		if s.out.Rows > 0 && s.full() {
			s.next = &route.Position{Table: stable.Name}
			break
		}

		s.src = Source{Vnode: v, Name: stable.Name, Stable: stable, Schema: stable.Schema()}
		switch err := cmp.Or(cpu.Yield(ctx), s.search(ctx)); {
		case err == nil:
			s.addSearched()
		case errors.Is(err, errSearchTooLong), errors.Is(err, fault.ErrSchemaChanged), errors.Is(err, fault.ErrNoTable):
			s.addRow(col.Column{Name: stable.Name}, UnsearchedTable)
		default:
			return nil, err
		}
	}
	return &route.Page{Columns: s.out.Columns, Rows: s.out.Rows, Next: s.next, RowsRead: s.rowsRead}, nil
}

var errSearchTooLong = errors.New("the search for values takes too long")

// presenceScan is the state of a PresencePage. Its source and its Stored columns are those of the current super table.
type presenceScan struct {
	pageScan
	wanted  func(col.Type) bool
	missing []bool // for each of Stored, whether no value has been found
}

// search sets s.Stored and s.missing for the current super table.
func (s *presenceScan) search(ctx context.Context) error {
	columns := s.src.Schema.All()[1:]
	if len(columns) > maxSearchedColumns {
		return errSearchTooLong
	}
	s.Stored, s.missing = s.Stored[:0], s.missing[:0]
	for _, c := range columns {
		if s.wanted(c.Type) {
			s.Stored, s.missing = append(s.Stored, c.Name), append(s.missing, true)
		}
	}

	// The first table usually has all values, so it is opened alone.
	var tables []*catalog.Table
	listed := 0
	for t := range s.src.Vnode.SelectChildren(s.src.Stable, catalog.Selection{}) {
		tables = append(tables, t)
		listed++
		if listed > 1 && listed < maxSearchedTables {
			continue
		}
		if err := s.searchTables(ctx, tables); err != nil || s.isDone() {
			return err
		}
		if listed == maxSearchedTables {
			return errSearchTooLong
		}
		tables = tables[:0]
	}
	return s.searchTables(ctx, tables)
}

// isDone reports whether further tables cannot change s.missing.
func (s *presenceScan) isDone() bool {
	return s.Range.From >= s.Range.To || !slices.Contains(s.missing, true)
}

// searchTables clears s.missing for the columns that have a value in one of the tables.
func (s *presenceScan) searchTables(ctx context.Context, tables []*catalog.Table) error {
	if len(tables) == 0 || s.isDone() {
		return nil
	}
	return s.visit(ctx, tables, 1, scan.Visitor{
		Table: func(int) block.Range {
			if s.isDone() {
				return block.Range{}
			}
			return s.Range
		},
		Needs: func(column int) bool { return column != scan.Timestamp && s.missing[column] },
		Block: func(b *scan.Summary) bool {
			for i, missing := range s.missing {
				if missing && b.Columns[i].Nulls < b.Rows {
					return false
				}
			}
			return !s.overdue() // only Rows can end the search
		},
		Rows: func(rows *col.Rows) error {
			s.chargeDecoded(rows)
			s.rowsRead += int64(rows.Len())
			for i := range s.missing {
				s.missing[i] = s.missing[i] && !hasValue(&rows.Columns[i])
			}
			switch {
			case s.isDone():
				return scan.ErrStop
			case s.overdue():
				return errSearchTooLong
			}
			return cpu.Yield(ctx)
		},
	})
}

// addSearched appends the rows of the current super table to the page.
func (s *presenceScan) addSearched() {
	searched := 0
	for _, c := range s.src.Schema.All() {
		presence := OtherColumn
		if searched < len(s.Stored) && s.Stored[searched] == c.Name {
			if !s.missing[searched] {
				presence = ColumnWithValue
			}
			searched++
		}
		s.addRow(c, presence)
	}
	for _, tag := range s.src.Schema.Tags() {
		s.addRow(tag, TagColumn)
	}
	s.addRow(col.Column{Name: s.src.Name}, SearchedTable)
}

func (s *presenceScan) addRow(c col.Column, p Presence) {
	s.out.Columns[0].AppendValue(col.Value{Type: col.TypeVarchar, Text: c.Name})
	s.out.Columns[1].AppendValue(col.Value{Type: col.TypeInt, Int: int64(c.Type)})
	s.out.Columns[2].AppendValue(col.Value{Type: col.TypeInt, Int: int64(p)})
	s.out.Rows++
}
