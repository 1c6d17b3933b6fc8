package vnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file implements DELETE, from the selection of tables to Apply. The leader evaluates the
// table filter, so the log holds only table IDs. Apply removes no rows: it adds a range tombstone
// to each table (tombstone.go), and compaction discards the rows later. A DELETE of many tables
// takes several log entries, and is then not atomic.

// Delete deletes the rows in a time range that were written before it, including rows that
// arrive later from another cluster.
type Delete struct {
	Table  string
	Stable bool // Table is a super table; delete from its children
	// Tables, if set, filters the tables. It is evaluated when SelectTables or Write is called.
	Tables     func(*Table) bool
	SchemaHash SchemaHash // as in ScanRequest
	Range      Range      // taken literally: the zero Range is empty
	Rows       int64      // the row count to report, fixed so that retries agree; see Count
	Numbered

	filtered bool       // Tables has been evaluated
	tableIDs []objectID // the tables that it matched, ascending
	more     bool       // further entries follow, and the last one completes Numbered
}

func (Delete) kind() opKind { return opDelete }

// deleteTablesPerEntry bounds how many tables one log entry of a DELETE covers, about 10 ms of Apply.
const deleteTablesPerEntry = 2048

// Count returns the number of rows that op would delete now.
func (v *Vnode) Count(ctx context.Context, op Delete) (rows int64, err error) {
	if op.Range.From >= op.Range.To {
		return 0, nil
	}
	if op, err = v.SelectTables(ctx, op); err != nil {
		return 0, err
	}
	req := AggregateRequest{Table: op.Table, Tables: op.Tables, Range: op.Range}
	groups, err := v.Aggregate(ctx, req)
	if errors.Is(err, ErrDamaged) { // DELETE must work on damaged ranges: it is how they are cleared
		groups, err = v.aggregate(ctx, req, true)
	}
	for _, g := range groups {
		for _, w := range g.Windows {
			rows += w.Rows
		}
	}
	return rows, err
}

// SelectTables evaluates op.Tables once and returns a Delete with a fixed set of tables, which Count and
// Write do not evaluate again. It returns the error of ctx if that ends first.
func (v *Vnode) SelectTables(ctx context.Context, op Delete) (Delete, error) {
	if op.filtered || op.Tables == nil {
		return op, checkName(op.Table)
	}
	tables, schema := v.current.Load().catalog.named(op.Table, op.Stable)
	if schema != nil && !op.SchemaHash.matches(schema) {
		return op, fmt.Errorf("table %s: %w", op.Table, ErrSchemaChanged)
	}
	names := map[string]bool{}
	for _, t := range tables {
		if op.Range.From < op.Range.To && op.Tables(t) {
			op.tableIDs, names[t.Name] = append(op.tableIDs, t.id), true
		}
		if err := ctx.Err(); err != nil {
			return op, err
		}
	}
	op.filtered, op.Tables = true, func(t *Table) bool { return names[t.Name] }
	return op, checkName(op.Table)
}

// deleteInParts selects the tables of a DELETE. If there are more than deleteTablesPerEntry, it
// proposes all parts but the last as separate entries, so that other writes can run between them.
// It returns the last part. After an error the caller retries the whole statement; the mnode does
// that for a super table.
func (v *Vnode) deleteInParts(ctx context.Context, op Delete) (rest Delete, err error) {
	if s := v.Stable(op.Table); op.Tables == nil && s != nil && s.Children() > deleteTablesPerEntry {
		op.Tables = func(*Table) bool { return true }
	}
	if op, err = v.SelectTables(ctx, op); err != nil {
		return op, err
	}
	for ; len(op.tableIDs) > deleteTablesPerEntry && err == nil; op.tableIDs = op.tableIDs[deleteTablesPerEntry:] {
		part := op
		part.tableIDs, part.more = op.tableIDs[:deleteTablesPerEntry], true
		_, err = v.Propose(ctx, opDelete, part.append(nil))
	}
	return op, err
}

// targets returns the tables that a DELETE covers now. ok is false if the name is not in use.
func (op Delete) targets(c *catalog) (tables []*Table, ok bool) {
	s := c.stable(op.Table)
	if s == nil || !op.Stable || !op.filtered {
		tables, schema := c.named(op.Table, op.Stable)
		return slices.DeleteFunc(tables, func(t *Table) bool { return op.filtered && !slices.Contains(op.tableIDs, t.id) }), schema != nil
	}
	for _, of := range op.tableIDs {
		if t := c.tableOf(of); t != nil && t.Stable == s {
			tables = append(tables, t)
		}
	}
	return tables, true
}

// named returns the table with the given name or, if stable is set, the children of that super
// table, sorted by id. The schema is nil if there is no such table or super table.
func (c *catalog) named(name string, stable bool) ([]*Table, *Schema) {
	if s := c.stable(name); s != nil && stable {
		return c.childrenOf(s), s.Schema()
	}
	if t := c.table(name); t != nil && !stable {
		return []*Table{t}, t.Schema()
	}
	return nil, nil
}

func (op Delete) append(dst []byte) []byte {
	dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Table), op.Stable), op.Numbered)
	dst = binary.AppendVarint(binary.AppendVarint(dst, op.Range.From), op.Range.To)
	dst = unpack.AppendBool(binary.AppendUvarint(dst, uint64(op.Rows)), op.filtered)
	dst = unpack.AppendBool(dst, op.more)
	dst = binary.AppendUvarint(dst, uint64(len(op.tableIDs)))
	last := objectID(0)
	for _, of := range op.tableIDs {
		dst, last = binary.AppendUvarint(dst, uint64(of-last)), of
	}
	return dst
}

func decodeDelete(d *unpack.Reader) Delete {
	op := Delete{Table: decodeName(d), Stable: d.Byte() != 0, Numbered: decodeNumbered(d), Range: Range{From: d.Varint(), To: d.Varint()}}
	op.Rows, op.filtered, op.more = int64(d.Uvarint()&math.MaxInt64), d.Byte() != 0, d.Byte() != 0
	last := objectID(0)
	for range d.ListLen(1) {
		last += objectID(d.Uvarint())
		op.tableIDs = append(op.tableIDs, last)
	}
	return op
}

func (a *applier) delete(op Delete) outcome {
	tables, ok := op.targets(a.state.catalog)
	if !ok {
		return outcome{fault: faultNoTable}
	}
	for _, t := range tables {
		if op.Range.From < op.Range.To {
			a.addRangeTombstones(t, rangeTombstones{{Range: op.Range, upTo: a.version}}, a.state.pipes.on)
		}
	}
	return outcome{result: Result{Rows: op.Rows}}
}
