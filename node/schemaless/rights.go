package schemaless

import (
	"context"
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file handles an account with grants on single tables. A point that exceeds them is rejected like
// any other bad point, so that one device cannot block the others behind the same collector.

// lacksRight reports whether err is caused by a missing grant. A read-only database has the same code.
func lacksRight(err error) bool {
	_, readOnly := errors.AsType[*access.ReadOnlyError](err)
	return !readOnly && codeOf(err) == errcode.Denied
}

// allowInsert returns nil if the account may write to t.
func (b *Batch) allowInsert(ctx context.Context, t *chunkTable) error {
	needs := sql.Permission{Right: sql.RightInsert, On: sql.TableName{Name: t.table}, Stable: t.superTable}
	return b.w.config.Access.Allow(ctx, b.session, writeRequest, needs)
}

// rejectForbidden rejects the points of the tables that the account may not write to. points must be
// grouped by table.
func (b *Batch) rejectForbidden(ctx context.Context, points []point) error {
	if b.w.config.Access.AllowsAllTables(b.session, b.session.Database) {
		return nil
	}
	var err error
	for i, p := range points {
		if i == 0 || p.tableIndex != points[i-1].tableIndex {
			err = b.allowInsert(ctx, &b.chunk.tables[p.tableIndex])
		}
		if lacksRight(err) {
			b.rejectPoint(&points[i], err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
