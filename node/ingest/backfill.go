package ingest

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file enforces MAX_BACKFILL. Like any other right, it is checked by the host that knows the account.

// BackfillLimit returns the oldest timestamp that an account without WRITE may write to db.
func (w *Writer) BackfillLimit(db *meta.Database) int64 {
	if db.MaxBackfill == 0 {
		return math.MinInt64
	}
	return db.Options.TimeUnit().Of(w.now().Add(-db.MaxBackfill).Truncate(time.Second))
}

// BackfillError returns the error for a timestamp before BackfillLimit. It wraps fault.ErrOutOfRange.
func BackfillError(db *meta.Database, ts int64) error {
	return fmt.Errorf("%w: %s is older than MAX_BACKFILL (%s) of database %s: check the sender's clock, or use an account with WRITE",
		fault.ErrOutOfRange, db.Options.TimeUnit().Time(ts).Format(time.RFC3339), sql.FormatDegrade(db.MaxBackfill), db.Name)
}

// checkBackfill returns an error if any of the rows is too old for the session's account.
func (w *Writer) checkBackfill(ctx context.Context, s access.Session, dest *destination, ref *tableRef, t *op.TableRows) error {
	if dest.db.MaxBackfill == 0 || ref.stored || t.From == t.To {
		return nil
	}
	oldest := slices.Min(t.Rows.Timestamps[t.From:t.To])
	if oldest >= w.BackfillLimit(&dest.db) {
		return nil
	}
	if may, err := w.access.MayWrite(ctx, s, ref.target.TableName, ref.target.superTable); may || err != nil {
		return err
	}
	ref.stale = notStale // a newer schema would not help
	return BackfillError(&dest.db, oldest)
}
