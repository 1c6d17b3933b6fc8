package vnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file stores the rows of a log entry that a leader has overwritten (R61 in docs/internals/quorum.md). The replica that had
// the entry calls LoggedRows, and the leader calls StoreLogged. Both run in the caller's goroutine.
//
// No byte of the entry enters the log again. The leader decodes each block with the current schema, and passes the rows to
// Write, which validates them like those of a client. They keep the versions of op.Backdate, so they lose to every later write and DELETE.
// Their age needs no limit, because a range tombstone stays for as long as KEEP would keep a row that it covers.

// LoggedRows returns the rows of the inserts in a log entry, and describes the parts that it omits. This replica must have
// applied the entries that were committed when the entry was written. It may be closed.
func (v *Vnode) LoggedRows(entry []byte) (rows []op.LoggedRows, omitted []string, _ error) {
	c := v.current.Load().Catalog()
	stables := c.StablesByID()
	d := unpack.Checked(entry)
	header := op.DecodeEntryHeader(&d)

	for i := 0; i < header.Count && d.Err() == nil; i++ {
		kind, stmtID, body := op.DecodeStatement(&d)
		statement := unpack.Checked(body)
		if kind != op.KindInsert {
			if description := op.Describe(kind, body); description != "" {
				omitted = append(omitted, description)
			}
			continue
		}

		version := block.Version{HLCTime: header.First + hlc.Timestamp(i), Origin: header.Origin}
		for n := statement.ListLen(3); n > 0 && statement.Err() == nil; n-- {
			in := op.DecodeInsertTable(&statement)
			r, found := nameTable(c, stables, &in)
			if !found {
				omitted = append(omitted, "rows of a table that no longer exists")
			}
			r.Statement, r.Version = stmtID, version
			if in.Foreign {
				r.Version = in.Version
			}
			for range in.Blocks {
				r.Block = statement.Prefixed()
				if found {
					rows = append(rows, r)
				}
			}
		}
		d.Fail(statement.End())
	}
	return rows, slices.Compact(omitted), d.End()
}

// nameTable returns the fields of op.LoggedRows that identify the table of in. stables is c.StablesByID.
func nameTable(c *catalog.Catalog, stables map[catalog.ObjectID]*catalog.Stable, in *op.InsertTable) (_ op.LoggedRows, found bool) {
	if t := c.Stored(in.ID); t != nil {
		return op.LoggedRows{Table: t.Name, Created: hlc.At(t.Created)}, true
	}
	if s := stables[in.StableID]; s != nil {
		return op.LoggedRows{Table: in.Name, Stable: s.Name, Tags: in.Tags, TTLDays: in.TTLDays, Created: hlc.At(s.Created)}, true
	}
	return op.LoggedRows{}, false
}

// HandedBack is the result of StoreLogged.
type HandedBack struct {
	Written int64   // the number of rows
	Refused []error // why some others can never be written
	Waiting []int   // the indexes of the blocks whose table is in the trash
}

// StoreLogged writes rows that another host has taken from its log. index is that of their entry, or zero if the entry was not
// of this vgroup. It is idempotent, and skips the statements that this vgroup has recently executed (R46).
//
// After an error, which is one of Read or Write, the caller should repeat the call later.
func (v *Vnode) StoreLogged(ctx context.Context, list []op.LoggedRows, index id.Index) (HandedBack, error) {
	if err := v.Read(ctx); err != nil {
		return HandedBack{}, err
	}

	w := loggedWriter{v: v, fork: catalog.ObjectID(index) << catalog.PositionBits}
	w.listTrash()
	for i := range list {
		r := &list[i]
		if _, executed := v.Outcome(r.Statement); executed {
			continue
		}
		if w.awaitsUndrop(r) {
			w.Waiting = append(w.Waiting, i)
		} else if err := w.add(ctx, r); err != nil {
			return w.HandedBack, err
		}
	}
	if err := w.flush(ctx); err != nil {
		return w.HandedBack, err
	}
	return w.HandedBack, v.ConfirmCopies(ctx)
}

// loggedWriter holds the state of one call of StoreLogged. It combines the blocks of different tables into one statement.
type loggedWriter struct {
	v    *Vnode
	fork catalog.ObjectID // the position that the rows would have had in this log; zero if unknown

	inTrash      map[creation]bool // the tables and super tables in the trash, with the children of the latter
	droppedSince map[string]bool   // the names of the tables that have entered the trash since fork

	batch      [][]op.TableRows // for each table of the next statement, its mentions
	batchBytes int              // their decoded size

	HandedBack
}

// A creation identifies a table or super table, as op.LoggedRows does.
type creation struct {
	name string
	at   hlc.Timestamp
}

func (w *loggedWriter) listTrash() {
	w.inTrash, w.droppedSince = map[creation]bool{}, map[string]bool{}
	c := w.v.current.Load().Catalog()
	for _, t := range c.Trashed() {
		if t.Table != nil {
			w.inTrash[creation{t.Name, hlc.At(t.Table.Created)}] = true
			w.droppedSince[t.Name] = t.Pos >= w.fork // the last drop of a name comes last
			continue
		}
		w.inTrash[creation{t.Name, hlc.At(t.Stable.Created)}] = true
		for _, child := range c.StoredChildren(t.Stable) {
			w.inTrash[creation{child.Name, hlc.At(child.Created)}] = true
		}
	}
}

// awaitsUndrop reports whether an UNDROP may still bring back the table of r.
func (w *loggedWriter) awaitsUndrop(r *op.LoggedRows) bool {
	if r.Stable == "" {
		return w.inTrash[creation{r.Table, r.Created}]
	}
	return w.inTrash[creation{r.Stable, r.Created}] || w.droppedSince[r.Table] && w.v.Table(r.Table) == nil
}

// add adds one block to the next statement. It returns only errors that may be temporary.
func (w *loggedWriter) add(ctx context.Context, r *op.LoggedRows) error {
	// A statement has one version for each table.
	hasTable := slices.ContainsFunc(w.batch, func(mentions []op.TableRows) bool { return mentions[0].Table == r.Table })
	if hasTable || w.batchBytes >= op.FullDecodedBytes {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}

	// All later writes would inherit the version.
	if at := r.Version.HLCTime; at > w.v.AppliedHLCTime() && at.Ahead(w.v.now().UnixNano()) > maxAhead {
		return fmt.Errorf("table %s was written at %s: %w", r.Table, at.Time().Format(time.RFC3339), fault.ErrAhead)
	}

	mentions, decodedBytes, err := w.decode(r)
	if err != nil {
		w.Refused = append(w.Refused, fmt.Errorf("table %s: %w", r.Table, err))
	} else if len(mentions) > 0 {
		w.batch = append(w.batch, mentions)
		w.batchBytes += decodedBytes
	}
	return nil
}

// flush writes the next statement.
func (w *loggedWriter) flush(ctx context.Context) error {
	batch := w.batch
	w.batch, w.batchBytes = nil, 0
	if len(batch) == 0 {
		return nil
	}
	return w.write(ctx, batch)
}

// write writes tables as one statement. If that is refused, it divides them, so that one table cannot keep the others out.
func (w *loggedWriter) write(ctx context.Context, tables [][]op.TableRows) error {
	result, err := w.v.Write(ctx, op.Statement{Op: op.Insert{Tables: slices.Concat(tables...)}})
	w.Written += result.Rows

	permanent := []error{fault.ErrTooLarge, fault.ErrTooLong, fault.ErrWrongType, fault.ErrBadStatement, fault.ErrStableExists}
	if !slices.ContainsFunc(permanent, func(target error) bool { return errors.Is(err, target) }) {
		return err
	}
	if len(tables) == 1 {
		w.Refused = append(w.Refused, fmt.Errorf("table %s: %w", tables[0][0].Table, err))
		return nil
	}

	half := len(tables) / 2
	if err := w.write(ctx, tables[:half]); err != nil {
		return err
	}
	return w.write(ctx, tables[half:])
}

// keepMargin is how long a row must remain within KEEP to be stored again. Write would refuse an older one with its whole statement.
const keepMargin = 2 * time.Second

// decode checks an untrusted block, and returns its rows as mentions of the table. Every error is permanent.
func (w *loggedWriter) decode(r *op.LoggedRows) (_ []op.TableRows, decodedBytes int, _ error) {
	if r.Version.HLCTime == 0 || r.Version.Origin == 0 { // Write would give the rows a new version
		return nil, 0, unpack.Corruptf("rows without a version")
	}
	x := w.v.newValidator()
	defer x.release()
	table, schema, err := w.findTable(x.catalog, r)
	if err != nil {
		return nil, 0, err
	}

	header, err := block.ParseHeader(r.Block)
	if err != nil {
		return nil, 0, err
	}
	if err := x.addBlock(&header, schema); err != nil {
		return nil, 0, err
	}
	var reader scan.Reader // the result keeps its memory, so the cursor is not released
	reader.SelectAllColumns(schema)
	c, err := reader.DecodeReceived(&header, r.Version)
	if err != nil {
		return nil, 0, err
	}
	if err := scan.CheckBlock(c, schema, x.maxTimestamp); err != nil {
		return nil, 0, err
	}

	// A series that a pipe has started lacks the local tombstones (apply/delete.go), so it would show deleted rows.
	var deleted catalog.RangeTombstones
	if t := x.catalog.TableByID(table.ID); t != nil && t.Series != store.Series(t.ID) {
		deleted = catalog.RangeTombstonesOf(x.view.Records(), store.Series(t.ID)) // the first series has them all
	}
	oldest := w.v.OldestWritable(keepMargin)
	isLive := func(row int) bool {
		ts := c.Values.Timestamps[row]
		hides := func(e catalog.RangeTombstone) bool { return !c.Version(row).NewerThan(e.UpTo) }
		return ts >= oldest && !slices.ContainsFunc(deleted.Overlapping(ts, ts), hides)
	}
	return mentionsOf(table, c, isLive), x.decodedBytes, nil
}

var errDroppedSince = fmt.Errorf("%w: it was dropped after the write", fault.ErrNoTable)

// findTable returns a mention, without rows, of the table that r was written to. It refuses another table of that name.
func (w *loggedWriter) findTable(c *catalog.Catalog, r *op.LoggedRows) (op.TableRows, *catalog.Schema, error) {
	table := op.TableRows{Table: r.Table, HLCTime: r.Version.HLCTime, Origin: r.Version.Origin}
	t, s := c.Table(r.Table), c.Stable(r.Stable)

	var same bool
	if r.Stable == "" {
		same = t != nil && hlc.At(t.Created) == r.Created
	} else {
		// A later insert may have created the child, so only the trash shows whether a DROP came in between.
		same = s != nil && hlc.At(s.Created) == r.Created && (t == nil || t.Stable == s) && !w.droppedSince[r.Table]
	}
	if !same {
		return table, nil, errDroppedSince
	}

	if t != nil {
		schema := t.Schema()
		table.ID, table.SchemaHash = t.ID, schema.Hash()
		return table, schema, nil
	}

	// A purged table leaves no trace of its name.
	if !w.v.UndisturbedSince(s, w.fork) {
		return table, nil, fmt.Errorf("%w: it may have been dropped after the write", fault.ErrNoTable)
	}

	schema := s.Schema()
	table.SchemaHash = schema.Hash()
	table.Using = &op.Using{Stable: s.Name, Tags: make([]col.Value, len(schema.Tags())), TTLDays: r.TTLDays}
	for i := range table.Using.Tags {
		if slot := schema.Slot(i); slot < len(r.Tags) { // otherwise the tag was added later
			table.Using.Tags[i] = r.Tags[slot]
		}
	}
	return table, schema, catalog.CheckName(r.Table)
}

// mentionsOf returns the rows of c that isLive selects, as copies of table. It keeps the difference between a NULL, which
// overwrites an older value, and an absent value, which does not. A mention either omits all its NULLs or none.
func mentionsOf(table op.TableRows, c *scan.Cursor, isLive func(row int) bool) (mentions []op.TableRows) {
	table.SkipNulls = !hasWrittenNull(c)
	if c.Header.HasRowVersions && table.SkipNulls { // rows of a backup
		table.Saved = map[int64]block.Version{}
		for row, ts := range c.Values.Timestamps {
			table.Saved[ts] = c.Version(row)
		}
	}

	subsets := map[string]*col.Rows{} // all rows of c with only some columns, by the value of named
	named := make([]byte, len(c.Values.Columns))
	for row := range c.Values.Len() {
		if !isLive(row) {
			continue
		}

		for j := range named {
			named[j] = 0
			if table.SkipNulls || c.Versions.Cell(j, row) != block.Absent {
				named[j] = 1
			}
		}
		rows := subsets[string(named)]
		if rows == nil {
			rows = withColumns(c.Values, named)
			subsets[string(named)] = rows
		}

		if last := len(mentions) - 1; last >= 0 && mentions[last].Rows == rows && mentions[last].To == row {
			mentions[last].To++
			continue
		}
		table.Rows, table.From, table.To = rows, row, row+1
		mentions = append(mentions, table)
	}
	return mentions
}

func hasWrittenNull(c *scan.Cursor) bool {
	for j := range c.Values.Columns {
		for row := range c.Values.Len() {
			if c.Values.Columns[j].Nulls.Get(row) && c.Versions.Cell(j, row) != block.Absent {
				return true
			}
		}
	}
	return false
}

// withColumns returns the columns of rows whose element of named is not zero. It copies no values.
func withColumns(rows *col.Rows, named []byte) *col.Rows {
	subset := &col.Rows{Timestamps: rows.Timestamps}
	for j := range named {
		if named[j] != 0 {
			subset.Columns = append(subset.Columns, rows.Columns[j])
		}
	}
	return subset
}
