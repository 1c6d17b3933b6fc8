package apply

import (
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// insertParts is a decoded insert, and is reused for the next one. It aliases the log entry.
//
// A collector's insert has a row or two for each of thousands of tables, and most of its time is spent on cache misses.
// The processor overlaps those only within a short loop, so these single rows are listed for a loop in each step.
type insertParts struct {
	// The single rows: the blocks of the tables that are given by ID, have no version of their own, and have only
	// blocks of one row. These slices are parallel.
	rows           []store.SeriesRow
	ids            []catalog.ObjectID
	schemaVersions []uint32         // of the rows
	tables         []*catalog.Table // set by applier.checkInsert; nil for a missing table

	others []otherTable
}

// An otherTable is a table of an insert whose blocks are not among the single rows.
type otherTable struct {
	op.InsertTable
	blocks     []byte // starts with its length-prefixed blocks
	number     int    // its index among all tables of the insert
	rowsBefore int    // the number of single rows that precede it
}

// decode reads the body of an insert. If that is malformed, d has the error, and p has the tables before it.
func (p *insertParts) decode(d *unpack.Reader) {
	p.rows, p.ids, p.schemaVersions = p.rows[:0], p.ids[:0], p.schemaVersions[:0]
	n := d.ListLen(3)
	for i := p.takeSingleRows(d, n); i < n; i += 1 + p.takeSingleRows(d, n-i-1) {
		in := op.DecodeInsertTable(d)
		blocks := d.Rest()
		for range in.Blocks {
			d.Prefixed()
		}
		if d.Err() != nil {
			return
		}
		p.others = append(p.others, otherTable{InsertTable: in, blocks: blocks, number: i, rowsBefore: len(p.rows)})
	}
}

// takeSingleRows reads up to n tables while they have only single rows, and returns their number.
func (p *insertParts) takeSingleRows(d *unpack.Reader, n int) (taken int) {
	body, rows, ids, versions := d.Rest(), p.rows, p.ids, p.schemaVersions
	complete := len(rows) // excludes the rows of a table that turns out to have a larger block
	for ; taken < n; taken++ {
		table, blocks, rest := op.CutTableID(body)
		for range blocks {
			var encoded []byte
			encoded, rest = op.CutBlock(rest)
			version, time, values := block.CutOneRow(encoded)
			if values == nil {
				break
			}
			rows = append(rows, store.SeriesRow{Time: time, Data: encoded})
			ids, versions = append(ids, table), append(versions, version)
		}
		if blocks == 0 || len(rows) < complete+blocks {
			break
		}
		body, complete = rest, len(rows)
	}

	p.rows, p.ids, p.schemaVersions = rows[:complete], ids[:complete], versions[:complete]
	d.SkipTo(body)
	return taken
}

// maxKeptOthers bounds the memory that each replica keeps for the next insert.
const maxKeptOthers = 2048

// clearOthers empties p.others, so that their names and tags can be freed.
func (p *insertParts) clearOthers() {
	clear(p.others)
	p.others = p.others[:0]
	if cap(p.others) > maxKeptOthers {
		p.others = nil
	}
}
