package vnode

import (
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file is the leader's part of UNDELETE and of PURGE DELETE. It keeps no state between calls, so a
// new leader can continue. Like Restore, UNDELETE reserves a version, reads, and writes with that
// version, so that every concurrent write wins.

// Gaps is a set of reasons for which UNDELETE has not restored some rows.
type Gaps uint8

// The reasons.
const (
	GapPurged  Gaps = 1 << iota // the rows may have been discarded
	GapDropped                  // their child table is in the trash, and was not created again
	GapKeep                     // a shorter KEEP or a wrong clock refuses them
)

// UndeleteProgress is the state of an UNDELETE in one vgroup. The zero value is its start.
type UndeleteProgress struct {
	Table catalog.ObjectID // the next page starts at this table
	From  int64            // and at this timestamp of it
	Rows  int64            // restored so far
	Gaps  Gaps
	Done  bool
}

const (
	// undeletePageTables bounds the tables that one page opens under the store's lock.
	undeletePageTables = 512
	// undeleteMargin is how long a row must remain within KEEP to be restored.
	undeleteMargin = 2 * time.Second
)

// Deletions is apply.LiveView.Deletions. A closed replica has none.
func (v *Vnode) Deletions(table string) []apply.Deletion {
	s, err := v.acquireState()
	if err != nil {
		return nil
	}
	defer s.release()
	return s.Deletions(table)
}

// Undelete restores the next page of the values that x has deleted and that were not written since.
// It is idempotent. It returns the errors of Write and Visit, or fault.ErrNoDeletion after a purge.
//
// It does not write the rows of tables that were dropped and created again, because the new schema may
// differ. It returns them, and the caller must merge them before it continues with next.
func (v *Vnode) Undelete(
	ctx context.Context, x apply.Deletion, at UndeleteProgress,
) (next UndeleteProgress, toMerge []TrashedRows, _ error) {
	reserved, err := v.ReserveVersion(ctx)
	if err != nil {
		return at, nil, err
	}
	var page []op.TableRows
	err = v.WithRepair(ctx, func(ctx context.Context, view *apply.LiveView) (err error) {
		next = at
		page, toMerge, err = v.readDeleted(ctx, view, x, nil, &next)
		return err
	})
	if err != nil || len(page) == 0 {
		return next, toMerge, err
	}
	for i := range page {
		page[i].HLCTime, page[i].Origin = reserved.HLCTime, reserved.Origin
	}
	written, err := v.Write(ctx, op.Statement{Op: op.Insert{Tables: page}})
	next.Rows += written.Rows
	return next, toMerge, err
}

// HidesValues reports whether Undelete would restore a value whose version matches. It works on any
// replica, and may read all rows in the range of x.
func (v *Vnode) HidesValues(ctx context.Context, x apply.Deletion, matches func(block.Version) bool) (found bool, err error) {
	for p := (UndeleteProgress{}); !p.Done && !found && err == nil; {
		err = v.WithView(ctx, func(ctx context.Context, view *apply.LiveView) error {
			page, toMerge, err := v.readDeleted(ctx, view, x, matches, &p)
			found = len(page)+len(toMerge) > 0
			return err
		})
	}
	return found, err
}

// readDeleted returns the page that starts at p, and advances p. See scan.DeletedPage for only.
func (v *Vnode) readDeleted(
	ctx context.Context, view *apply.LiveView, x apply.Deletion, only func(block.Version) bool, p *UndeleteProgress,
) (out []op.TableRows, toMerge []TrashedRows, _ error) {
	ids := view.HeldTables(x, p.Table, undeletePageTables)
	tables, dropped, stored := view.OpenHeld(ids)
	defer stored.Close()

	current, ok := catalog.FindDeletion(stored.Records, x.DeletionKey)
	if !ok {
		return nil, nil, fault.ErrNoDeletion
	}
	if current.Incomplete {
		p.Gaps |= GapPurged
	}

	page := scan.DeletedPage{View: stored, Deletion: x.DeletionKey, Only: only}
	var mergeBytes int64 // includes tags, unlike the page
	for _, of := range ids {
		if of != p.Table {
			p.Table, p.From = of, math.MinInt64
		}
		if tables[of] == nil {
			p.Gaps |= GapDropped
			continue
		}

		t := catalog.WithCurrentSchema(tables[of])
		rows, err := v.readDeletedTable(ctx, &page, t, p)
		if err != nil {
			return nil, nil, fmt.Errorf("read the deleted rows of table %s: %w", rows.Table, err)
		}
		switch {
		case rows.From == rows.To:
		case dropped[of]:
			batch := TrashedRows{Table: t.Table, Schema: t.ReadSchema, Rows: scan.EmptyLike(rows.Rows)}
			batch.Rows.Append(rows.Rows, rows.From, rows.To)
			toMerge = append(toMerge, batch)
			mergeBytes += batch.bytes()
		default:
			out = append(out, rows)
		}
		if page.Full() || mergeBytes >= trashPageBytes {
			return out, toMerge, nil
		}
	}

	p.Table, p.From = p.Table+1, math.MinInt64
	p.Done = len(ids) < undeletePageTables
	return out, toMerge, nil
}

// readDeletedTable is the part of readDeleted for one table.
func (v *Vnode) readDeletedTable(
	ctx context.Context, page *scan.DeletedPage, t catalog.TableWithSchema, p *UndeleteProgress,
) (out op.TableRows, err error) {
	// Rows that have reached the end of KEEP are no gap: they would be gone without the DELETE too.
	// The retention time of a healthy leader is less than hlc.MaxJump behind.
	at := v.position()
	writable := v.OldestWritable(undeleteMargin)
	expired := v.cfg.Precision.Of(at.RetentionTime.Time().Add(hlc.MaxJump - v.cfg.retention().KeepOnDisk(at)))
	out = op.TableRows{Table: t.Name, ID: t.ID, SchemaHash: t.ReadSchema.Hash(), SkipNulls: true}
	out.Rows, p.From, err = page.Read(ctx, t, max(p.From, at.StoredRange().From, min(expired, writable)))
	if err != nil {
		return out, err
	}
	out.From, _ = slices.BinarySearch(out.Rows.Timestamps, writable)
	out.To = out.Rows.Len()
	if out.From > 0 {
		p.Gaps |= GapKeep
	}
	if page.Lost {
		p.Gaps |= GapPurged
	}
	return out, nil
}

// MarkUndone records that UNDELETE has restored all rows of x.
func (v *Vnode) MarkUndone(ctx context.Context, x apply.Deletion) error {
	_, err := v.Write(ctx, op.Statement{Op: op.EndDelete{DeletionKey: x.DeletionKey, HLCTime: x.HLCTime, Undone: true}})
	return err
}

// HeldRanges yields the time ranges that x hides, by table name, for up to limit tables at a time.
func (v *Vnode) HeldRanges(x apply.Deletion, limit int) iter.Seq[map[string][]block.Range] {
	return func(yield func(map[string][]block.Range) bool) {
		view := v.current.Load()
		for ids := view.HeldTables(x, 0, limit); len(ids) > 0; ids = view.HeldTables(x, ids[len(ids)-1]+1, limit) {
			ranges, records := map[string][]block.Range{}, view.Records()
			for _, of := range ids {
				t := view.Catalog().Stored(of)
				for _, h := range catalog.HoldsOf(records, store.Series(of)).Held {
					if t != nil && h.Deletion(t) == x.DeletionKey {
						ranges[t.Name] = append(ranges[t.Name], h.Range)
					}
				}
			}
			if len(ranges) > 0 && !yield(ranges) {
				return
			}
		}
	}
}

// PurgeDeletion ends the grace period of x, so that compaction discards its rows. It is idempotent.
func (v *Vnode) PurgeDeletion(ctx context.Context, x apply.Deletion) error {
	return v.WithView(ctx, func(ctx context.Context, view *apply.LiveView) error {
		for first := catalog.ObjectID(0); ; {
			tables := view.HeldTables(x, first, deleteTablesPerEntry)
			_, err := v.Write(ctx, op.Statement{Op: op.EndDelete{DeletionKey: x.DeletionKey, HLCTime: x.HLCTime, Tables: tables}})
			if err != nil || len(tables) == 0 {
				return err
			}
			first = tables[len(tables)-1] + 1
		}
	})
}
