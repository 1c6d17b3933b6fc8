package backup

import (
	"context"
	"slices"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file guards the targets of rollups. CREATE STREAM checks that a rollup replaces no result whose rows
// are gone (node/rollup/takeover.go). Results that a restore or an UNDROP adds later need that check too.

// guardResults precedes a write of tables. It fails if a running rollup could replace them, and makes the
// successor of a dropped rollup check them. It skips the rollups in r.KnownStreams.
func (b *Service) guardResults(ctx context.Context, s access.Session, r RestoreRequest, tables []format.Table) error {
	isAffected := func(rollup meta.Rollup) bool {
		if rollup.Target.Database != r.Database || slices.Contains(r.KnownStreams, rollup.Created.UnixMilli()) {
			return false
		}
		return slices.ContainsFunc(tables, func(t format.Table) bool { return t.Stable == rollup.Target.Name })
	}
	view := b.cluster.View()
	for _, running := range view.Rollups() {
		if isAffected(running) {
			return meta.Errorf(errcode.Invalid, "stream %s may lack the rows of the old results in %s, and would replace them: copy its statement from SHOW STREAMS, run %s, "+
				"and create it again afterwards. A merge keeps the results that it has written, so DELETE any that are incomplete", running.Name, running.Target, &sql.DropStream{Name: running.Name})
		}
	}
	for _, dropped := range view.DroppedRollups() {
		if dropped.HasForeignResults || !isAffected(dropped) {
			continue
		}
		if err := b.cluster.Exec(ctx, command.NoteForeignResults{ID: dropped.ID, Account: b.access.LimitedAccount(s)}); err != nil {
			return err
		}
	}
	return nil
}
