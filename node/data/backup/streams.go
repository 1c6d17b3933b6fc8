package backup

import (
	"context"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file guards the targets of rollups. CREATE STREAM checks that a rollup replaces no result whose rows
// are gone (node/rollup/takeover.go). Results that a restore, an UNDROP or an UNDELETE brings back later have
// not passed that check, unless the rollup existed when they were saved or removed.
//
// A running rollup would replace such results, so they are refused. A rollup that was dropped or is in
// the trash no longer vouches for its target, so it must be created again, which checks them.

// An Origin identifies the rollups that existed when some rows were saved or removed. The zero value means none.
type Origin struct {
	Writers []int64   // format.Shard.Writers of a backup
	Removed time.Time // for rows from the trash
}

// knows reports whether r has checked or written the rows, if they are results in its target.
func (o Origin) knows(r meta.Rollup) bool {
	return r.Since().Before(o.Removed) || slices.Contains(o.Writers, r.Since().UnixMilli())
}

// GuardUndo precedes an UNDROP or UNDELETE of rows that were removed from a super table at the given time.
func (b *Service) GuardUndo(ctx context.Context, stable sql.TableName, removed time.Time) error {
	return b.guardResults(ctx, func(r meta.Rollup) (bool, error) {
		return r.Target == stable && !Origin{Removed: removed}.knows(r), nil
	})
}

// guardRestore precedes the restore of tables, which are those of r.Frame.
func (b *Service) guardRestore(ctx context.Context, db meta.Database, r RestoreRequest, tables []format.Table) error {
	return b.guardResults(ctx, func(rollup meta.Rollup) (bool, error) {
		if rollup.Target.Database != db.Name || r.Origin.knows(rollup) {
			return false, nil
		}
		results := slices.DeleteFunc(slices.Clone(tables), func(t format.Table) bool {
			return t.Stable != rollup.Target.Name || t.Rows.Len() == 0
		})
		if r.Overwrite || len(results) == 0 {
			return len(results) > 0, nil
		}
		return b.lacksCells(ctx, db, results)
	})
}

// guardResults applies the rule of this file. isAffected reports whether a rollup's target is about to
// receive results that it has not checked.
func (b *Service) guardResults(ctx context.Context, isAffected func(meta.Rollup) (bool, error)) error {
	view := b.cluster.View()
	for _, r := range view.Rollups() {
		affected, err := isAffected(r)
		if err != nil {
			return err
		}
		if affected {
			return meta.Errorf(errcode.Invalid, "stream %s may lack the rows of the old results in %s, and would replace them: "+
				"copy its statement from SHOW STREAMS, and run %s first. Create it again afterwards; a restore of its source creates the saved version. "+
				"A merge keeps the results that it has written, so DELETE any that are incomplete", r.Name, r.Target, &sql.DropStream{Name: r.Name})
		}
	}
	for _, r := range view.StoppedRollups() {
		if r.HasForeignResults {
			continue
		}
		affected, err := isAffected(r)
		if affected {
			err = b.cluster.Exec(ctx, command.NoteForeignResults{ID: r.ID, Account: r.Owner})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// methodLacksCells reports whether a merge of a frame would add a cell to a vgroup.
const methodLacksCells rpc.JSON[[]byte, bool] = "query.lacks"

// lacksCells reports whether a merge of tables would add a cell to db.
func (b *Service) lacksCells(ctx context.Context, db meta.Database, tables []format.Table) (bool, error) {
	byGroup := map[id.Group][]format.Table{}
	for _, t := range tables {
		g := route.ShardOf(t.Name, db.Groups)
		byGroup[g] = append(byGroup[g], t)
	}
	for g, part := range byGroup {
		frame, err := format.Pack(part)
		if err != nil {
			return false, err
		}
		if lacks, err := methodLacksCells.Call(ctx, b.cluster.Forward, g, frame.Append(nil)); err != nil || lacks {
			return lacks, err
		}
	}
	return false, nil
}

// handleLacksCells serves methodLacksCells.
func (b *Service) handleLacksCells(ctx context.Context, g id.Group, frame []byte) (bool, error) {
	tables, err := tablesOf(frame)
	if err != nil {
		return false, err
	}
	v, ok := b.cluster.Vnode(g)
	if !ok {
		return false, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return false, err
	}
	for i := range tables {
		if lacks, err := v.LacksCells(ctx, rowsWithinKeep(&tables[i], v)); err != nil || lacks {
			return lacks, err
		}
	}
	return false, nil
}
