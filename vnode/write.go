package vnode

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file is the entry point for writes on the leader. In the caller's goroutine, a statement is
// checked against the catalog and encoded (prepare), reserves catalog memory (quota.go), and is
// validated (validate.go). It then waits for the batcher (batcher.go) to propose it. Nothing here
// changes tables or rows; only Apply does.

// Write executes a statement on the group's leader, and returns once it is committed and applied
// there. If ctx ends before the statement is proposed, it is never executed.
//
// An error of this package means that nothing was stored. Write also returns errors of package
// consensus:
//
//   - NotLeaderError: forward the statement to the leader.
//   - ErrBusy, ErrLost: the statement was not stored, and can be retried.
//   - ErrUnknownOutcome: it may have been stored; retry it with the same ID.
func (v *Vnode) Write(ctx context.Context, s Statement) (Result, error) {
	out, err := v.write(ctx, s)
	return out.result, err
}

// write implements Write, and also returns the version of the statement.
func (v *Vnode) write(ctx context.Context, s Statement) (out outcome, err error) {
	if err := v.batcher.notLeader(); err != nil {
		return out, err
	}
	if v.superseded.Load() {
		return v.dedupResult(ctx, s.ID, ErrSuperseded)
	}
	if v.Sealed() != 0 {
		return out, ErrSealed
	}
	body, err := v.selectAndPrepare(ctx, s.Op)
	if errors.Is(err, ErrSchemaChanged) || errors.Is(err, ErrOtherStable) || errors.Is(err, ErrDiskSpace) {
		return v.dedupResult(ctx, s.ID, err)
	}
	if err != nil {
		return out, err
	}
	release, err := v.ReserveCatalog(v.growth(s.Op), false)
	if err != nil {
		return v.resultAtCatalogLimit(ctx, s, err)
	}
	defer release()
	return v.submit(ctx, s.Op.kind(), s.ID, body)
}

// submit validates a statement, proposes it, and waits for its outcome.
func (v *Vnode) submit(ctx context.Context, kind opKind, id StatementID, body []byte) (outcome, error) {
	w, err := v.newWaiter(ctx, kind, id, body)
	if err != nil {
		return outcome{}, err
	}
	if err := v.batcher.push(w); err != nil {
		return outcome{}, err
	}
	out, err := v.batcher.await(ctx, w)
	if err != nil {
		return out, err
	}
	return out, out.fault.err()
}

// CheckSpace rejects statements that add rows or tables if the disk is full.
func (v *Vnode) CheckSpace(op Op) error {
	switch op.(type) {
	case Insert, CreateTable, CreateChild:
		if v.cfg.CheckWriteSpace != nil {
			return v.cfg.CheckWriteSpace()
		}
	}
	return nil
}

// dedupResult returns the original result if a rejected statement is a duplicate, and err otherwise.
// Since the first attempt, the table may have been altered, the disk may have filled up, or the
// group may have been superseded.
func (v *Vnode) dedupResult(ctx context.Context, stmtID StatementID, err error) (outcome, error) {
	if stmtID.IsZero() {
		return outcome{}, err
	}
	if readErr := v.ReadIgnoringSeal(ctx); readErr != nil {
		return outcome{}, readErr
	}
	if first, ok := v.Outcome(stmtID); ok {
		return outcome{result: first}, nil
	}
	return outcome{}, err
}

// selectAndPrepare is like prepare, but also accepts a Delete whose tables are not selected yet.
func (v *Vnode) selectAndPrepare(ctx context.Context, op Op) (body []byte, err error) {
	if d, ok := op.(Delete); ok {
		if op, err = v.deleteInParts(ctx, d); err != nil {
			return nil, err
		}
	}
	return v.prepare(op)
}

// prepare checks an Op against this replica's state, and encodes its body. Apply checks again
// whether the tables exist.
func (v *Vnode) prepare(op Op) ([]byte, error) {
	if err := v.CheckSpace(op); err != nil {
		return nil, err
	}
	switch op := op.(type) {
	case Insert:
		return v.prepareInsert(op)
	case CreateChild:
		var child target
		if err := v.findParent(&child, &op.Using, op.SchemaHash); err != nil {
			return nil, err
		}
		op.under, op.Using.Tags = child.under, child.tags
		return appendOp(nil, op), nil
	case Alter:
		return appendOp(nil, op), op.check()
	case SetKeep:
		if op.wall = hlc.At(v.trustedTime()); v.diskFull() {
			op.Grace = 0
		}
		return appendOp(nil, op), nil
	case Dated:
		_, err := v.prepare(op.Op)
		return appendOp(nil, op), err
	case MergeStable:
		_, err := op.definition()
		return appendOp(nil, op), err
	case SetTags:
		return v.prepareTags(op)
	}
	return appendOp(nil, op), nil
}

// maxTextSize returns the maximum size in bytes of a value of a text column.
func maxTextSize(c sql.Column) int {
	switch {
	case c.Length == 0:
		return math.MaxInt
	case c.Type == sql.TypeNChar:
		return 4 * c.Length
	}
	return c.Length
}

func (v *Vnode) prepareTags(op SetTags) ([]byte, error) {
	t := v.Table(op.Table)
	if t == nil || t.Stable == nil {
		return nil, fmt.Errorf("%w: %s", ErrNoTable, op.Table)
	}
	if op.Names == nil {
		return nil, fmt.Errorf("%w: no tags specified", ErrBadStatement)
	}
	_, err := arrangeTags(t.Schema(), &Using{Stable: t.Stable.Name, TagNames: op.Names, Tags: op.Tags})
	return appendOp(nil, op), err
}

// findParent fills in the super table, the schema and the tag values of a child table that is
// to be created. schemaHash identifies the schema for which the tags were parsed.
func (v *Vnode) findParent(child *target, using *Using, schemaHash SchemaHash) (err error) {
	stable := v.Stable(using.Stable)
	if stable == nil {
		return fmt.Errorf("%w: %s", ErrNoStable, using.Stable)
	}
	child.schema, child.stable, child.under = stable.Schema(), stable.Name, stable.id
	if !schemaHash.matches(child.schema) { // check this first: the tags would look wrong
		return fmt.Errorf("super table %s: %w", stable.Name, ErrSchemaChanged)
	}
	child.tags, err = arrangeTags(child.schema, using)
	return err
}

// checkColumnValues checks that c has the type of want and one value for each row.
func checkColumnValues(want sql.Column, c *sql.Values, rows int) error {
	if c.Type != want.Type {
		return fmt.Errorf("column %s is %s, not %s: %w", want.Name, want.Type, c.Type, ErrWrongType)
	}
	if c.Len() != rows {
		return fmt.Errorf("column %s has %d values for %d rows: %w", want.Name, c.Len(), rows, ErrBadStatement)
	}
	return nil
}

// maxTimestamps holds the largest accepted timestamp for each precision.
var maxTimestamps = [...]int64{
	sql.Millisecond: time.Date(2970, 1, 1, 0, 0, 0, 0, time.UTC).Unix() * 1e3,
	sql.Microsecond: time.Date(2970, 1, 1, 0, 0, 0, 0, time.UTC).Unix() * 1e6,
	sql.Nanosecond:  math.MaxInt64 - int64(24*time.Hour), // the year 2262
}

// targetBlockBytes is the target size of the raw values in one block. The encoded block is rarely
// larger.
const targetBlockBytes = maxBlockBytes / 2

// blockBoundaries returns the boundaries at which rows are divided into blocks. The first is 0 and the last
// is the number of rows. No block spans more time than maxSpan.
//
// columns is the number of columns of the table, which may be more than rows has. Missing columns
// count toward the size: they take little space in a block, but need memory once it is decoded.
func blockBoundaries(rows *sql.Rows, columns int, maxSpan int64) []int {
	boundaries := make([]int, 1, 2)
	if rows.Len() == 0 {
		return boundaries
	}
	fixed := minRowBytes(columns - len(rows.Columns))
	var texts []*sql.Values
	for i := range rows.Columns {
		if c := &rows.Columns[i]; c.Type.Storage() == sql.StoreBytes {
			texts = append(texts, c)
		} else {
			fixed += 9
		}
	}
	if n := rows.Len(); len(texts) == 0 && n <= blockRows && n*fixed <= targetBlockBytes && rows.Timestamps[n-1]-rows.Timestamps[0] <= maxSpan {
		return append(boundaries, n) // the usual case: all rows fit into one block
	}
	start, size := 0, 0
	for i, ts := range rows.Timestamps {
		more := fixed
		for _, c := range texts {
			more += len(c.Bytes(i)) + 4
		}
		if i > start && (i-start == blockRows || ts-rows.Timestamps[start] > maxSpan || size+more > targetBlockBytes) {
			boundaries = append(boundaries, i)
			start, size = i, 0
		}
		size += more
	}
	return append(boundaries, rows.Len())
}

// WriteMany is like Write for independent statements, which can then share a log entry. It executes
// a prefix of statements, in order and at least one, and returns one error or nil for each of
// them. The remaining statements were not proposed.
func (v *Vnode) WriteMany(ctx context.Context, statements []Statement) []error {
	waiters, growth := v.prepareMany(ctx, statements)
	release, err := v.ReserveCatalog(growth, false)
	if err != nil { // some may still fit, or name existing tables
		return v.writeEach(ctx, statements[:len(waiters)])
	}
	if len(waiters) == 0 || v.batcher.push(waiters...) != nil {
		release()
		_, err := v.Write(ctx, statements[0]) // Write returns the proper error
		return []error{err}
	}
	defer release()
	errs := make([]error, len(waiters))
	for i, w := range waiters {
		out, err := v.batcher.await(ctx, w)
		if errs[i] = err; err == nil {
			errs[i] = out.fault.err()
		}
	}
	return errs
}

// writeEach writes statements one at a time, up to the first that fails.
func (v *Vnode) writeEach(ctx context.Context, statements []Statement) (errs []error) {
	for _, s := range statements {
		_, err := v.Write(ctx, s)
		if errs = append(errs, err); err != nil {
			break
		}
	}
	return errs
}

// prepareMany encodes statements until an entry is full, or Write would refuse one. It also
// returns by how much they grow the catalog.
func (v *Vnode) prepareMany(ctx context.Context, statements []Statement) (waiters []*waiter, growth int64) {
	if v.superseded.Load() || v.Sealed() != 0 {
		return nil, 0
	}
	size := 0
	for _, s := range statements {
		body, err := v.prepare(s.Op)
		if err != nil {
			break
		}
		w, err := v.newWaiter(ctx, s.Op.kind(), s.ID, body)
		if err != nil {
			break
		}
		if size += len(w.statement); size > maxEntryBytes {
			break
		}
		waiters, growth = append(waiters, w), growth+v.growth(s.Op)
	}
	return waiters, growth
}

// maxTimestamp returns the largest timestamp that a database of the given precision accepts.
func maxTimestamp(p sql.Precision) int64 { return maxTimestamps[p] }
