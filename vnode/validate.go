package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// The validator checks statements before they reach the log. An entry that Apply or a flush cannot
// handle stops every replica of the group, and again after each restart, so it must never be
// proposed.
//
// Every statement becomes a waiter of the batcher, and only newWaiter creates one. It checks the
// encoded statement, regardless of its source:
//
//   - The decoder that Apply uses accepts it.
//   - Its names, columns and values follow the rules of package sql.
//   - It decodes to at most maxDecodedBytes (see block.go). An insert may be larger. Its
//     blocks do not overlap, so no reader holds more than one of them.
//
// Blocks of the one-row form are left out of the decoded size. They have no constant columns or
// dictionaries that could expand, so the limit on encoded bytes already bounds them.
//
// Each value is checked once, where it is in decoded form anyway. The inserter calls
// checkValues before it encodes rows, and a translation calls checkBlock for the blocks of a pipe.

const (
	// maxDecodedBytes bounds the decoded size of a statement, of an entry with several
	// statements, and of a pipe delivery.
	maxDecodedBytes = 32 << 20
	// fullDecodedBytes is the decoded size at which a sender ends a batch. One more block
	// of the largest size stays below maxDecodedBytes.
	fullDecodedBytes = maxDecodedBytes / 2
)

const (
	// maxMergeBytes bounds the work of merging a delivery's tables in one entry. See
	// tablePlan.work.
	maxMergeBytes = 4 << 20
	// maxDeliveredTombstones is the number of range tombstones beyond which a table accepts no more
	// from pipes.
	maxDeliveredTombstones = 1 << 20
)

// newWaiter validates a statement and encodes it for the batcher.
func (v *Vnode) newWaiter(ctx context.Context, kind opKind, id StatementID, body []byte) (*waiter, error) {
	statement := appendStatement(make([]byte, 0, len(body)+32), kind, id, body)
	if len(statement) > MaxStatementBytes {
		return nil, fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooLarge, len(statement), MaxStatementBytes)
	}
	x := v.newValidator()
	defer x.release()
	if err := x.statement(kind, body); err != nil {
		return nil, err
	}
	return &waiter{statement: statement, decodedBytes: x.decodedBytes, ctx: ctx, done: make(chan writeResult, 1)}, nil
}

// validator checks one statement or delivery. Validators are pooled for their decoder's buffers.
// The goroutine that calls newValidator owns the result, and must call release when it is done.
type validator struct {
	catalog      *catalog
	view         *View
	maxTimestamp int64 // the largest timestamp that is accepted
	decodedBytes int   // so far
	dec          blockDecoder
}

var validatorPool = sync.Pool{New: func() any { return &validator{} }}

func (v *Vnode) newValidator() *validator {
	x, _ := validatorPool.Get().(*validator)
	s := v.current.Load()
	x.catalog, x.view, x.maxTimestamp, x.decodedBytes = s.catalog, &s.View, maxTimestamp(v.cfg.Precision), 0
	return x
}

// release returns x to the pool. The caller must not use x afterwards.
func (x *validator) release() {
	x.catalog, x.view = nil, nil
	validatorPool.Put(x)
}

// add counts decoded bytes against the limit.
func (x *validator) add(bytes int) error {
	x.decodedBytes += bytes
	return checkDecoded(x.decodedBytes)
}

func checkDecoded(bytes int) error {
	if bytes > maxDecodedBytes {
		return fmt.Errorf("%w: it decodes to more than %d MiB; send smaller batches", ErrTooLarge, maxDecodedBytes>>20)
	}
	return nil
}

// addBlock counts an untrusted block against the limits.
func (x *validator) addBlock(h *blockHeader, s *Schema) error {
	size, err := x.dec.measure(h, s)
	return cmp.Or(err, x.add(size.Bytes))
}

// statement checks the body of a statement.
func (x *validator) statement(kind opKind, body []byte) error {
	d := new(unpack.Checked(body))
	switch kind {
	case opSeal, opAge, opSetPipes, opPin, opNewSeries:
		return nil // only numbers, which this process has encoded
	case opInsert:
		x.insert(d)
	case opDeliver:
		x.delivery(d)
	case opMergeTables:
		decodeGrace(d)
		x.pipeBatch(d)
		return d.Err()
	case opAdoptTables:
		x.shippedTables(d)
	case opAdoptRows:
		x.shippedRows(d)
	case opAdoptTombstones:
		decodeTombstoneBatch(d)
	case opAdoptDrops:
		decodeDropBatch(d)
	default:
		op := decodeOp(d, kind)
		if err := d.End(); err != nil {
			return fmt.Errorf("%w: %v", ErrBadStatement, err) //nolint:errorlint // no stored data is corrupt
		}
		return checkOp(op)
	}
	return d.End()
}

// insert sums the decoded sizes of the blocks that the inserter has encoded.
func (x *validator) insert(d *unpack.Reader) {
	for n := d.ListLen(3); n > 0 && d.Err() == nil; n-- {
		if _, block, rest := cutSingleBlock(d.Rest()); block != nil && isOneRow(block) {
			d.SkipTo(rest)
			continue
		}
		in := decodeInsertTable(d)
		var schema *Schema // nil if the table is gone: Apply refuses the statement
		if t := x.catalog.tableOf(in.id); t != nil {
			schema = t.Schema()
		} else if s := x.catalog.stable(in.stable); s != nil {
			schema = s.Schema()
		}
		for range in.blocks {
			if block := d.Prefixed(); schema != nil {
				x.decodedBytes += x.dec.sizeOf(block, schema).Bytes
			}
		}
	}
}

// delivery sums the decoded sizes of the blocks that a translation has checked.
func (x *validator) delivery(d *unpack.Reader) {
	decodeDeliveryHeader(d)
	for b := (pipedBlock{}); decodePipedBytes(d, &b); {
		if isOneRow(b.block) {
			continue
		}
		if t := x.catalog.tableOf(b.table); t != nil { // otherwise Apply refuses the statement
			d.Fail(x.add(x.dec.sizeOf(b.block, t.Schema()).Bytes))
		}
	}
}

// pipeBatch decodes a batch from another cluster, and bounds its decoded size.
func (x *validator) pipeBatch(d *unpack.Reader) *pipeBatch {
	p := decodePipeBatch(d)
	d.Fail(x.add(p.decodedBytes))
	blocks := unpack.Checked(p.blocks)
	for b := (pipedBlock{}); d.Err() == nil && decodePipedBytes(&blocks, &b); {
		if !isOneRow(b.block) {
			if d.Fail(b.header.parse(b.block)); d.Err() == nil {
				d.Fail(x.addBlock(&b.header, p.tables[b.table].def.schema))
			}
		}
	}
	return p
}

// fieldBytes estimates the memory of a decoded column, tag or retirement.
const fieldBytes = 128

// decodedBytes estimates the memory of a schema, which may be nil.
func (s *Schema) decodedBytes() int {
	if s == nil {
		return 0
	}
	return fieldBytes * (len(s.Columns) + s.slots() + len(s.naming.retired))
}

// decodedBytes estimates the memory of a table. Plain tables may share a definition on the
// wire, but each gets its own record.
func (t *tableState) decodedBytes() int {
	bytes := valueBytes * (len(t.tags) + len(t.tombstones))
	if t.def.name == "" {
		bytes += t.def.schema.decodedBytes()
	}
	return bytes
}

// shippedTables checks the tables that a split adds to a successor.
func (x *validator) shippedTables(d *unpack.Reader) {
	_, added := decodeCatalogBatch(d)
	stables, visible := x.catalog.stablesByID(), map[string]bool{}
	for i := 0; i < len(added) && d.Err() == nil; i++ {
		o := &added[i]
		parent := stables[o.stable]
		if d.Fail(checkObject(o, parent)); o.trashed != nil || parent != nil && parent.isDropped() {
			continue
		}
		if visible[o.name] {
			d.Fail(unpack.Corruptf("duplicate table %s", o.name))
		}
		visible[o.name] = true
	}
}

// checkObject checks the record of a table or super table. parent is the super table of a child.
func checkObject(o *object, parent *Stable) error {
	switch {
	case o.kind != objectChild && !o.schema.valid():
		return unpack.Corruptf("invalid definition of %s", o.name)
	case o.kind == objectChild && parent != nil: // otherwise Apply refuses the statement
		s := parent.Schema()
		for i, c := range s.tags {
			if slot := s.slot(i); slot < len(o.values.values) {
				if err := checkTag(c, o.values.values[slot]); err != nil {
					return err
				}
			}
		}
	}
	return checkName(o.name)
}

// shippedRows decodes and checks the blocks that a split adds to a successor.
func (x *validator) shippedRows(d *unpack.Reader) {
	token, blocks := decodeRowBatch(d)
	if !x.view.admitsSplitBatch(token) {
		d.Fail(errStaleBatch)
	}
	var r reader
	for i := 0; i < len(blocks) && d.Err() == nil; i++ {
		d.Fail(x.shippedBlock(&r, &blocks[i]))
	}
}

func (x *validator) shippedBlock(r *reader, b *shippedBlock) error {
	t := x.catalog.stored(b.table)
	if t == nil || b.header.schema != t.Schema().Version { // a Shipper encodes all rows again
		return ErrNoTable
	}
	s := t.Schema()
	if err := x.addBlock(&b.header, s); err != nil {
		return err
	}
	r.wantAll(s)
	c, err := r.decodeReceived(&b.header, b.newest)
	defer r.release(c)
	if err != nil {
		return err
	}
	return checkBlock(c, s, x.maxTimestamp)
}

// checkBlock checks a block from another process, which is decoded into the columns of s.
// maxTimestamp is the largest timestamp that it may have.
func checkBlock(c *cursor, s *Schema, maxTimestamp int64) error {
	if err := checkRows(c, maxTimestamp); err != nil {
		return err
	}
	return (&sparseRows{rows: c.rows}).checkValues(s.Live(), 0, c.rows.Len())
}

// checkRows checks the timestamps and versions of a decoded block.
func checkRows(c *cursor, maxTimestamp int64) error {
	times, newest := c.rows.Timestamps, versionOf(&c.Block)
	for row, ts := range times {
		if ts > maxTimestamp || row > 0 && ts <= times[row-1] || c.version(row).newerThan(newest) {
			return unpack.Corruptf("row with timestamp %d is out of order, out of range, or newer than its block", ts)
		}
	}
	for _, cells := range c.versions.cells {
		for row, v := range cells {
			if v.newerThan(c.version(row)) {
				return unpack.Corruptf("value is newer than its row")
			}
		}
	}
	if times[len(times)-1] != c.header.last {
		return unpack.Corruptf("last timestamp does not match the block header")
	}
	return nil
}

// checkValues refuses values in rows [from, to) that do not fit their columns.
func (p *sparseRows) checkValues(live []sql.Column, from, to int) error {
	for i := range p.rows.Columns {
		c := &live[p.schemaIndex(i)]
		if row, err := c.CheckValues(&p.rows.Columns[i], from, to); err != nil {
			return fmt.Errorf("column %s, row %d: %w", c.Name, row-from+1, valueError(err))
		}
	}
	return nil
}

// valueError converts an error of package sql about a value to ErrTooLong or ErrWrongType.
func valueError(err error) error {
	refusal := ErrWrongType
	if e, ok := errors.AsType[*sql.Error](err); ok && e.Code == sql.CodeValueTooLong {
		refusal = ErrTooLong
	}
	return withDetail(refusal, err)
}

// withDetail returns refusal followed by the text of cause, or nil if cause is nil. It does not
// wrap cause: a client would be shown only the *sql.Error, without the context around it.
func withDetail(refusal, cause error) error {
	if cause == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", refusal, cause.Error())
}

// checkOp checks the names and columns that a statement creates. The decoder has checked
// those of Alter and MergeStable.
func checkOp(op Op) error {
	switch op := op.(type) {
	case CreateStable:
		return cmp.Or(checkColumns(op.Columns, op.Tags), checkName(op.Name))
	case CreateTable:
		return cmp.Or(checkColumns(op.Columns, nil), checkName(op.Name))
	case CreateChild:
		return checkName(op.Name)
	case Dated:
		return checkOp(op.Op)
	}
	return nil
}

func checkName(name string) error { return withDetail(ErrBadStatement, sql.CheckTableName(name)) }

func checkColumnName(name string) error {
	return withDetail(ErrBadStatement, sql.CheckColumnName(name))
}

func checkColumn(c sql.Column) error {
	if err := c.CheckType(); err != nil {
		return fmt.Errorf("column %s: %w", c.Name, withDetail(ErrWrongType, err))
	}
	return checkColumnName(c.Name)
}

func checkColumns(columns, tags []sql.Column) error {
	if len(columns) < 2 || len(columns) > MaxColumns || columns[0].Type != sql.TypeTimestamp || len(tags) > MaxTags {
		return fmt.Errorf("%w: a table must have a timestamp, 1 to %d more columns and at most %d tags",
			ErrBadStatement, MaxColumns-1, MaxTags)
	}
	for _, c := range slices.Concat(columns, tags) {
		if err := checkColumn(c); err != nil {
			return err
		}
	}
	return withDetail(ErrBadStatement, sql.CheckTable(columns, tags))
}

func checkTag(c sql.Column, v sql.Value) error {
	if !v.IsNull() && v.Type != c.Type {
		return fmt.Errorf("tag %s is %s, not %s: %w", c.Name, c.Type, v.Type, ErrWrongType)
	}
	if err := c.CheckValue(v); err != nil {
		return fmt.Errorf("tag %s: %w", c.Name, valueError(err))
	}
	return nil
}
