package vnode

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes an Insert as the body of a log statement; apply_rows.go applies it. For each
// table it checks the rows against the schema and KEEP, sorts them by time, and encodes them as
// blocks. It runs in the caller of Write and only reads the catalog, so Apply checks the tables
// again.

// inserter encodes the body of one insert. A typical insert has one row for each of thousands of
// tables, so shared values are computed once, and a table with one row allocates nothing.
type inserter struct {
	v             *Vnode
	tables        []TableRows
	oldest        int64 // the smallest accepted timestamp
	newestAllowed int64
	window        int64 // the longest time span of a block
	last          arrangement
	*insertBuffers
}

// arrangement caches the positions of a batch's columns in a schema.
type arrangement struct {
	of *sql.Rows
	by *Schema
	sparseRows
}

// insertBuffers holds the buffers that are reused between inserts.
type insertBuffers struct {
	encoder
	body     []byte
	block    []byte
	newest   map[string]int // index of the latest mention of each table name
	mentions []mention
	own      sql.Rows // scratch copy for a table that shares its Rows with others
}

// mention is one occurrence of a table in an insert. The mentions of a table form a linked list.
type mention struct {
	repeats bool // an earlier mention names the same table
	next    int  // index of the next mention; zero for the last
}

var insertBufferPool = sync.Pool{New: func() any { return &insertBuffers{newest: map[string]int{}} }}

// newInserter returns an inserter with an empty body. The caller must call release.
func (v *Vnode) newInserter(tables []TableRows) inserter {
	memory, _ := insertBufferPool.Get().(*insertBuffers)
	memory.body = memory.body[:0]
	return inserter{
		v: v, tables: tables, insertBuffers: memory,
		oldest: v.Oldest(0), newestAllowed: v.newestAllowed(), window: v.cfg.retention().window(v.position()),
	}
}

func (m *insertBuffers) release() { insertBufferPool.Put(m) }

// prepareInsert encodes the body of an insert. The rows are encoded only once: every replica
// stores these block bytes unchanged.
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

// link fills in.mentions and returns the number of distinct tables. Each table must appear only
// once in the body. Otherwise it could get two values for one timestamp with the same version.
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

// table appends the table whose first mention is at index first, with the rows of all its mentions.
func (in *inserter) table(first int) error {
	var p target
	t := &in.tables[first]
	err := in.v.findTarget(&p, t)
	if err != nil {
		return err
	}
	if in.mentions[first].next == 0 {
		err = in.singleMention(&p, t)
	} else {
		err = in.multipleMentions(&p, first)
	}
	if err != nil {
		return fmt.Errorf("table %s: %w", t.Table, err)
	}
	return nil
}

// singleMention appends a table that has one mention.
func (in *inserter) singleMention(p *target, t *TableRows) error {
	rows, err := in.arrange(p.schema, t)
	if err != nil {
		return err
	}
	from, to := t.Span()
	if to-from == 1 && !p.skipNulls {
		return in.blocks(p, rows, []int{from, to})
	}
	return in.rows(p, rows.slice(from, to, &in.own))
}

// multipleMentions appends a table that has several mentions.
func (in *inserter) multipleMentions(p *target, first int) error {
	var list []sparseRows
	for i := first; i != 0 || list == nil; i = in.mentions[i].next {
		t := &in.tables[i]
		if p.own != (version{t.HLCTime, t.Origin}) {
			return fmt.Errorf("appears twice in one statement with different versions: %w", ErrBadStatement)
		}
		if err := p.checkUsing(t); err != nil {
			return err
		}
		rows, err := in.arrange(p.schema, t)
		if err != nil {
			return err
		}
		from, to := t.Span()
		list = append(list, rows.slice(from, to, &sql.Rows{}))
	}
	all, err := concatRows(list, p.schema.Live())
	if err != nil {
		return err
	}
	return in.rows(p, all)
}

// arrange checks the rows of a mention against a schema. It returns the whole of t.Rows, including
// the rows of other tables that share it. The result is valid until the next call.
func (in *inserter) arrange(s *Schema, t *TableRows) (*sparseRows, error) {
	if !t.SchemaHash.matches(s) {
		return nil, ErrSchemaChanged
	}
	if in.last.of != t.Rows || in.last.by != s {
		rows, err := arrangeRows(s.Live(), t.Rows)
		if err != nil {
			return nil, err
		}
		in.last = arrangement{t.Rows, s, rows}
	}
	from, to := t.Span()
	return &in.last.sparseRows, in.last.checkValues(s.Live(), from, to)
}

// rows sorts the rows of a table and appends them.
func (in *inserter) rows(p *target, all sparseRows) error {
	if p.skipNulls {
		all.omitNulls()
	}
	all.sortByTime()
	return in.blocks(p, &all, blockBoundaries(all.rows, len(p.schema.Live()), in.window))
}

// blocks appends a table whose rows are in ascending order, with one block between each pair of
// adjacent boundaries.
func (in *inserter) blocks(p *target, all *sparseRows, boundaries []int) error {
	if p.blocks = len(boundaries) - 1; p.blocks > 0 {
		first, last := all.rows.Timestamps[boundaries[0]], all.rows.Timestamps[boundaries[p.blocks]-1]
		if first < in.oldest || last > in.newestAllowed {
			return in.outOfRange(first, last)
		}
	}
	in.body = appendInsertTable(in.body, &p.insertTable)
	for i := range p.blocks {
		from, to := boundaries[i], boundaries[i+1]
		in.block = in.appendSparseRows(in.block[:0], all, len(p.schema.Live()), from, to, p.schema.Version, all.absentVersions(from, to))
		if len(in.block) > maxBlockBytes {
			return fmt.Errorf("%d rows of %d bytes: %w", to-from, len(in.block), ErrTooLarge)
		}
		in.body = unpack.AppendPrefixed(in.body, in.block)
	}
	return nil
}

// target is one table of an insert.
type target struct {
	insertTable
	schema    *Schema
	skipNulls bool // see TableRows
}

// maxAhead is how far the clock of another cluster may be ahead of the local clock.
const maxAhead = time.Hour

// findTarget sets p to the table that receives the rows. If the table does not exist, p describes
// the child table to create.
func (v *Vnode) findTarget(p *target, in *TableRows) error {
	p.name, p.own, p.foreign = in.Table, version{in.HLCTime, in.Origin}, in.Origin != 0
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
	return v.findParent(p, in.Using, in.SchemaHash)
}

// checkUsing refuses rows whose USING clause names a super table other than the target's.
func (p *target) checkUsing(in *TableRows) error {
	if in.Using != nil && in.Using.Stable != p.stable {
		return OtherStableError(in.Table, in.Using.Stable)
	}
	return nil
}
