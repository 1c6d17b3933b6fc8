package query

import (
	"cmp"
	"context"
	"fmt"
	"math"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file runs UNDROP TABLE old AS new, which recovers a dropped table from the trash under
// another name. The new name may hash to another vgroup, so the table is copied, not renamed. The
// host that received the statement repeats two steps:
//
//  1. nextBatch reads a batch of rows from the old name's vgroup, encoded in the backup format.
//  2. The code that restores backups writes the batch to the new table. It fills only absent cells,
//     so it can be retried, and never overwrites a value that a client has written.
//
// The dropped table stays in the trash, unchanged. Only the statement's goroutine knows the
// progress, so an interrupted copy cannot resume: the user must drop it and start again.

var errUndropStableAs = &sql.Error{Code: errcode.NotSupported, Text: "UNDROP of a super table does not take AS. " +
	"Without AS, it merges the rows into the super table that has its name: see docs/guides/undo.md"}

// undropAs copies the dropped table with the id u.ID to the new table u.As. Writing the first batch
// creates that table. Once it may exist, an error asks the user to drop the partial copy.
func (e *Engine) undropAs(ctx context.Context, s access.Session, db meta.Database, u sql.UndropOrPurge) error {
	var after *route.ScanPosition // the last row copied
	copyMayExist := false
	for {
		p, err := e.nextBatch(ctx, db.Name, u, after)
		if err == nil {
			var report format.Report
			report, err = e.restoreRemoved(ctx, s, db.Name, p.Columns[0].Bytes(0), u.ID)
			err = cmp.Or(err, report.Err())
			// Even a failed write may have created the table, unless there was no memory for new tables.
			copyMayExist = copyMayExist || err == nil || outcome.Coded(err).Code != errcode.CatalogFull
		}
		if err != nil && copyMayExist {
			return unfinishedError(causeOr(ctx, err), fmt.Sprintf("the copy %s may be incomplete: DROP it and try again. "+
				"If the table is too large to copy, DROP the table that has its name, and UNDROP it without AS", u.As))
		}
		if err != nil || p.More == nil {
			return err
		}
		after = p.More
	}
}

// nextBatch fetches the rows that follow the position after, which is nil for the first batch.
// The response p has a single value, the rows encoded as a frame of the backup format. p.More is
// the next position, or nil after the last batch.
//
// It fails if a disk is nearly full, if the new name is taken before the first batch, or if the new
// table has been dropped since.
func (e *Engine) nextBatch(ctx context.Context, database string, u sql.UndropOrPurge, after *route.ScanPosition) (p *route.Part, err error) {
	if err := e.checkSpaceForCopy(database); err != nil {
		return nil, err
	}
	switch _, exists, err := e.router.CurrentSuperTable(ctx, database, u.As); {
	case err != nil:
		return nil, err
	case exists && after == nil:
		return nil, fmt.Errorf("%w: %s: choose another name, or DROP it if an interrupted UNDROP ... AS created it", fault.ErrTableExists, u.As)
	case !exists && after != nil:
		return nil, route.NoTableError(u.As)
	}
	err = e.router.RetryOnReroute(ctx, func() error {
		db, err := e.router.Database(ctx, database)
		if err == nil {
			r := e.trashRequest(db, u)
			r.After = after
			p, err = e.fetchPart(ctx, r)
		}
		return err
	})
	if err == nil && (p.Rows != 1 || len(p.Columns) != 1) {
		err = route.ErrBadResponse
	}
	return p, err
}

// batchPart builds the response for nextBatch, on the leader of the dropped table's vgroup.
func batchPart(ctx context.Context, v *vnode.Vnode, u sql.UndropOrPurge, after *route.ScanPosition) (*route.Part, error) {
	from := int64(math.MinInt64)
	if after != nil {
		from = after.Time + 1
	}
	batch, err := v.ReadTrashed(ctx, u.Object.Name, u.ID, from)
	if err != nil {
		return nil, err
	}
	t := savedTable(batch)
	t.Name = u.As
	frame, err := format.Pack([]format.Table{t})
	if err != nil {
		return nil, err
	}
	p := route.NewPart(varchar("frame", 0))
	p.AddRow(text(string(frame.Append(nil))))
	if batch.More {
		p.More = &route.ScanPosition{Time: batch.Rows.Timestamps[batch.Rows.Len()-1]}
	}
	return p, nil
}

// savedTable converts a batch to the backup format.
func savedTable(batch vnode.TrashedRows) format.Table {
	n := batch.Rows.Len()
	t := format.Table{
		Name: batch.Table.Name, Stable: route.SuperTableName(batch.Table), Tags: batch.Schema.Tags(), Time: batch.Schema.Time, Rows: batch.Rows,
		HLCTimes: make([]hlc.Timestamp, n), Origins: make([]id.Cluster, n), // a restore ignores versions
		TTLDays: batch.Table.TTL.Days,
	}
	for i := range t.Tags {
		t.Values = append(t.Values, batch.Schema.Tag(batch.Table, i))
	}
	return t
}

// checkSpaceForCopy fails if a disk is nearly full. On a fuller one, the host would purge the rows that
// are being copied.
func (e *Engine) checkSpaceForCopy(database string) error {
	if d := e.cluster.Overview().ShortOfSpace(database); d != 0 {
		return fmt.Errorf("the disk of dnode %d is nearly full: free space on it first, but delete nothing in dataDir itself. "+
			"Do not DROP a table meanwhile, because a full disk empties the trash", d)
	}
	return nil
}
