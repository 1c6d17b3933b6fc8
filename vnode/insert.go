package vnode

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// inserter makes the body of one insert. Sites send a row of each of thousands of tables, so
// what is the same for all is found once, and such a table allocates nothing.
type inserter struct {
	v             *Vnode
	tables        []TableRows
	oldest        int64 // timestamp that is kept
	newestAllowed int64
	window        int64 // the most time that a block covers
	last          arrangement
	*insertMemory
}

// arrangement is where the columns of rows stand in a schema.
type arrangement struct {
	of *sql.Rows
	by *Schema
	placed
}

// insertMemory is used again by the next insert.
type insertMemory struct {
	encoder
	body     []byte
	newest   map[string]int // mention of each name
	mentions []mention
	own      sql.Rows // of a table that shares its Rows with others
}

// mention links the places at which an insert names one table.
type mention struct {
	repeats bool // it is not the first
	next    int  // zero: it is the last
}

var insertMemories = sync.Pool{New: func() any { return &insertMemory{newest: map[string]int{}} }}

// newInserter makes one with an empty body, to be released.
func (v *Vnode) newInserter(tables []TableRows) inserter {
	memory, _ := insertMemories.Get().(*insertMemory)
	memory.body = memory.body[:0]
	return inserter{
		v: v, tables: tables, insertMemory: memory,
		oldest: v.Oldest(0), newestAllowed: v.newestAllowed(), window: v.cfg.window(v.position()),
	}
}

func (m *insertMemory) release() { insertMemories.Put(m) }

// prepareInsert encodes the rows of an insert, once: the bytes of its blocks
// are those that every replica stores.
func (v *Vnode) prepareInsert(op Insert) ([]byte, error) {
	if len(op.Tables) == 0 {
		return nil, fmt.Errorf("%w: no tables", ErrBadStatement)
	}
	in := v.newInserter(op.Tables)
	defer in.release()
	in.body = binary.AppendUvarint(in.body, uint64(in.link()))
	for i, m := range in.mentions {
		if m.repeats {
			continue
		}
		if err := in.table(i); err != nil {
			return nil, err
		}
		if len(in.body) > MaxStatementBytes {
			return nil, fmt.Errorf("%w: more than %d bytes", ErrTooLarge, MaxStatementBytes)
		}
	}
	return slices.Clone(in.body), nil
}

// link fills mentions, and counts the tables. Each stands in the body once: twice, it could
// write the same timestamp under the same stamp.
func (in *inserter) link() (tables int) {
	in.mentions = append(in.mentions[:0], make([]mention, len(in.tables))...)
	if len(in.tables) == 1 {
		return 1
	}
	defer clear(in.newest)
	for i := range in.tables {
		if before, ok := in.newest[in.tables[i].Table]; ok {
			in.mentions[before].next, in.mentions[i].repeats = i, true
		}
		in.newest[in.tables[i].Table] = i
	}
	return len(in.newest)
}

// table appends the table of a first mention, with the rows of all its mentions.
func (in *inserter) table(first int) error {
	var p target
	t := &in.tables[first]
	err := in.v.findTarget(&p, t)
	if err != nil {
		return err
	}
	if in.mentions[first].next == 0 {
		err = in.once(&p, t)
	} else {
		err = in.repeatedly(&p, first)
	}
	if err != nil {
		return fmt.Errorf("table %s: %w", t.Table, err)
	}
	return nil
}

// once appends a table that has one mention.
func (in *inserter) once(p *target, t *TableRows) error {
	rows, err := in.arrange(p.schema, t)
	if err != nil {
		return err
	}
	from, to := t.Span()
	if to-from == 1 && !p.skipNulls {
		return in.blocks(p, rows, []int{from, to})
	}
	return in.rows(p, rows.cut(from, to, &in.own))
}

// repeatedly appends a table that has several.
func (in *inserter) repeatedly(p *target, first int) error {
	var list []placed
	for i := first; i != 0 || list == nil; i = in.mentions[i].next {
		t := &in.tables[i]
		if p.own != (version{t.Stamp, t.Origin}) {
			return fmt.Errorf("twice in one statement: %w", ErrBadStatement)
		}
		if err := p.checkUsing(t); err != nil {
			return err
		}
		rows, err := in.arrange(p.schema, t)
		if err != nil {
			return err
		}
		from, to := t.Span()
		list = append(list, rows.cut(from, to, &sql.Rows{}))
	}
	all, err := joined(list, p.schema)
	if err != nil {
		return err
	}
	return in.rows(p, all)
}

// arrange checks the rows of a mention against a schema. It returns all that share its Rows,
// valid until the next call.
func (in *inserter) arrange(s *Schema, t *TableRows) (*placed, error) {
	if !t.Shape.fits(s) {
		return nil, ErrSchemaChanged
	}
	if in.last.of != t.Rows || in.last.by != s {
		rows, err := arrangeRows(s, t.Rows)
		if err != nil {
			return nil, err
		}
		in.last = arrangement{t.Rows, s, rows}
	}
	from, to := t.Span()
	return &in.last.placed, in.last.checkValues(s, from, to)
}

// rows appends a table with rows in any order.
func (in *inserter) rows(p *target, all placed) error {
	if p.skipNulls {
		all.unnamed = make([]sql.Bitmap, len(all.rows.Columns))
		for i := range all.unnamed {
			all.unnamed[i] = all.rows.Columns[i].Nulls
		}
	}
	all.ascend()
	return in.blocks(p, &all, splits(all.rows, len(p.schema.Live()), in.window))
}

// blocks appends a table with rising rows, a block from each split to the next.
func (in *inserter) blocks(p *target, all *placed, splits []int) error {
	if p.blocks = len(splits) - 1; p.blocks > 0 {
		first, last := all.rows.Timestamps[splits[0]], all.rows.Timestamps[splits[p.blocks]-1]
		if first < in.oldest || last > in.newestAllowed {
			return in.outOfRange(first, last)
		}
	}
	in.body = appendInsertTable(in.body, &p.insertTable)
	for i := range p.blocks {
		from, to := splits[i], splits[i+1]
		in.block = in.appendPlaced(in.block[:0], all, len(p.schema.Live()), from, to, p.schema.Version, all.stamps(from, to))
		if len(in.block) > maxBlockBytes {
			return fmt.Errorf("%d rows of %d bytes: %w", to-from, len(in.block), ErrTooLarge)
		}
		in.body = appendBytes(in.body, in.block)
	}
	return nil
}

// target is one table of an insert.
type target struct {
	insertTable
	schema    *Schema
	skipNulls bool // see TableRows
}

// maxAhead is how far the clock of another cluster may be ahead of ours.
const maxAhead = time.Hour

// findTarget finds the table that rows are for.
func (v *Vnode) findTarget(p *target, in *TableRows) error {
	p.name, p.own, p.foreign = in.Table, version{in.Stamp, in.Origin}, in.Origin != 0
	p.skipNulls = in.skipNulls
	if t := v.Table(in.Table); t != nil {
		if p.id, p.schema = t.id, t.Schema(); t.Stable != nil {
			p.stable = t.Stable.Name
		}
		return p.checkUsing(in)
	}
	if in.Using == nil {
		return fmt.Errorf("%w: %s", ErrNoTable, in.Table)
	}
	if err := checkName(in.Table); err != nil {
		return err
	}
	return v.findParent(p, in.Using, in.Shape)
}

// checkUsing refuses rows whose USING clause names a super table other than the target's.
func (p *target) checkUsing(in *TableRows) error {
	if in.Using != nil && in.Using.Stable != p.stable {
		return OtherStableError(in.Table, in.Using.Stable)
	}
	return nil
}
