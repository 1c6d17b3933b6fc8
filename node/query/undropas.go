package query

import (
	"context"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// UNDROP TABLE ... AS copies a dropped table, because the new name may hash to another vgroup.
// The host that takes the statement reads one batch at a time and writes it as a restore does,
// so every step can be retried and no live value is overwritten. The dropped table is not changed.

var errUndropStableAs = &sql.Error{Code: sql.CodeNotSupported, Text: "UNDROP of a super table does not take AS. " +
	"To keep the rows of both, follow the steps in docs/operate/undo.md"}

// undropAs copies the dropped table with the id u.ID to the new table u.As.
func (e *Engine) undropAs(ctx context.Context, s Session, db mnode.Database, u sql.Untrash) error {
	for after, begun := (*place)(nil), false; ; {
		p, err := e.nextBatch(ctx, db.Name, u, after)
		if err == nil {
			_, err = e.restore(ctx, s, Restored{Database: db.Name, Frame: p.columns[0].Bytes(0)})
			// At the catalog limit, the first batch creates nothing.
			begun = begun || err == nil || outcome.Coded(err).Code != mnode.CodeOutOfMemory
		}
		if err != nil && begun {
			return unfinished(inTime(ctx, err), fmt.Sprintf("the copy %s may be incomplete: DROP it and try again. "+
				"If the table is too large to copy, DROP the table that has its name, and UNDROP it without AS", u.As))
		}
		if err != nil || p.more == nil {
			return err
		}
		after = p.more
	}
}

// nextBatch checks that the copy may continue, and returns a backup frame with the rows that follow after.
func (e *Engine) nextBatch(ctx context.Context, database string, u sql.Untrash, after *place) (p *part, err error) {
	// On a fuller disk, the host would purge the table that is being copied.
	if d := e.cluster.Overview().ShortOfSpace(database); d != 0 {
		return nil, fmt.Errorf("the disk of dnode %d is nearly full: free space on it first, but delete nothing in dataDir itself. "+
			"Do not DROP a table meanwhile, because a full disk empties the trash", d)
	}
	switch _, exists, err := e.currentMadeOf(ctx, database, u.As); {
	case err != nil:
		return nil, err
	case exists && after == nil:
		return nil, fmt.Errorf("%w: %s: choose another name, or DROP it if an interrupted UNDROP ... AS created it", vnode.ErrTableExists, u.As)
	case !exists && after != nil:
		return nil, noTable(u.As)
	}
	err = e.routed(ctx, func() error {
		db, err := e.database(ctx, database)
		if err == nil {
			r := e.trashRequest(db, u)
			r.after = after
			p, err = e.part(ctx, r)
		}
		return err
	})
	if err == nil && (p.rows != 1 || len(p.columns) != 1) {
		err = errPart
	}
	return p, err
}

// batchPart answers nextBatch in the vgroup of the dropped table.
func batchPart(ctx context.Context, v *vnode.Vnode, u sql.Untrash, after *place) (*part, error) {
	from := int64(math.MinInt64)
	if after != nil {
		from = after.time + 1
	}
	batch, err := v.ReadTrashed(ctx, u.Of.Name, u.ID, from)
	if err != nil {
		return nil, err
	}
	n := batch.Rows.Len()
	t := backup.Table{
		Name: u.As, Stable: superOf(batch.Table), Tags: batch.Schema.Tags(), Time: batch.Schema.Time, Rows: batch.Rows,
		Stamps: make([]hlc.Stamp, n), Origins: make([]id.Cluster, n), // a restore ignores versions
	}
	for i := range t.Tags {
		t.Values = append(t.Values, batch.Schema.Tag(batch.Table, i))
	}
	frame, err := backup.Pack([]backup.Table{t})
	if err != nil {
		return nil, err
	}
	p := newTable(varchar("frame", 0))
	p.add(text(string(frame.Append(nil))))
	if batch.More {
		p.more = &place{time: batch.Rows.Timestamps[n-1]}
	}
	return p, nil
}
