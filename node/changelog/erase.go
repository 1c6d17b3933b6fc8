package changelog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file deletes the records of what has ended for good, because they hold its values. For a table or deleted rows, that
// is the first step of a super user's PURGE, which can therefore be repeated after a failure. For a database, the mnode
// keeps an entry in meta.Database.Erasures until it is done.
// Every deletion is a DELETE in the audit log.
//
// A name can be used again. While another object has it, only the records from the lifetime of the purged one are deleted,
// and none if that object may have received its rows.

// methodErase deletes the records of a table or of rows that are in the trash of a vgroup.
const methodErase rpc.JSON[sql.Dropped, rpc.None] = "changes.erase"

// EraseTrashed deletes the records of d, which PURGE is about to remove from the trash of groups.
// It deletes nothing unless d identifies one item.
func (s *Service) EraseTrashed(ctx context.Context, groups []id.Group, d sql.Dropped) error {
	if exists, err := s.hasTable(ctx, d.Object.Database); !exists || err != nil {
		return err
	}
	for _, g := range groups {
		callCtx, cancel := s.Engine.WithMaxWait(ctx)
		_, err := methodErase.Call(callCtx, s.Host.Forward, g, d)
		cancel()
		if err != nil {
			return fmt.Errorf("nothing was purged, because the records in %s must be deleted first: %w", s.tableOf(d.Object.Database), err)
		}
	}
	return nil
}

// serveErase serves methodErase.
func (s *Service) serveErase(ctx context.Context, g id.Group, d sql.Dropped) (rpc.None, error) {
	v, err := s.leader(ctx, g)
	if err != nil {
		return rpc.None{}, err
	}
	if d.Delete {
		return rpc.None{}, s.eraseRows(ctx, v, d)
	}

	name := d.Object.Name
	namesakes := slices.DeleteFunc(slices.Clone(v.Trashed()), func(t *catalog.Trashed) bool { return t.Name != name })
	purged := slices.DeleteFunc(slices.Clone(namesakes), func(t *catalog.Trashed) bool { return d.ID != 0 && t.Dropped != d.ID })
	if len(purged) != 1 {
		return rpc.None{}, nil
	}

	condition, dropped := query.RecordsOf(name), time.UnixMilli(purged[0].Dropped)
	isInUse := v.Table(name) != nil || v.Stable(name) != nil
	if db, _ := s.Host.View().Database(d.Object.Database); isInUse && db.Continues(dropped) {
		return rpc.None{}, nil
	}
	if isInUse || len(namesakes) > 1 {
		condition += " AND " + query.RecordsIn(meta.Life{Created: purged[0].Created(), Dropped: dropped})
	}
	return rpc.None{}, s.erase(ctx, d.Object.Database, condition)
}

// erase deletes those records of a database that meet a condition on ts and the tags.
func (s *Service) erase(ctx context.Context, database, condition string) error {
	return s.query(ctx, session, fmt.Sprintf("DELETE FROM %s WHERE %s", s.tableOf(database), condition), nil)
}

// eraseRows deletes the records of the rows that a DELETE has hidden in v.
func (s *Service) eraseRows(ctx context.Context, v *vnode.Vnode, d sql.Dropped) error {
	for _, x := range v.Deletions(d.Object.Name) {
		if x.ID != d.ID {
			continue
		}
		upTo := x.HLCTime.Time().Add(1 << block.HLCShift) // the version is rounded down
		for spans := range v.HeldRanges(x, tablesPerQuery) {
			if err := s.eraseRanges(ctx, d.Object.Database, spans, v.Precision(), upTo); err != nil {
				return err
			}
		}
	}
	return nil
}

// A run is consecutive records of one child table.
type run struct {
	child       string
	first, last int64
}

// eraseRanges deletes the records up to a time whose rows lie in the spans of their tables. DELETE takes no condition
// on row_time, so it removes one run of such records at a time, unless all records match.
func (s *Service) eraseRanges(
	ctx context.Context, database string, spans map[string][]block.Range, p col.Precision, upTo time.Time,
) error {
	condition := fmt.Sprintf("tbl IN %s AND ts <= %d", sql.TextList(slices.Collect(maps.Keys(spans))), upTo.UnixNano())
	var runs []run
	inRun, allMatch := false, true

	statement := fmt.Sprintf("SELECT tbname, ts, tbl, row_time FROM %s WHERE %s PARTITION BY tbname", s.tableOf(database), condition)
	err := s.query(ctx, session, statement, func(row []col.Value) error {
		child, at, ts := row[0].Text, row[1].Int, row[3].Int/int64(p.Unit())
		hasRow := func(r block.Range) bool { return r.From <= ts && ts < r.To }
		matches := !row[3].IsNull() && slices.ContainsFunc(spans[row[2].Text], hasRow)
		switch {
		case matches && inRun && runs[len(runs)-1].child == child:
			runs[len(runs)-1].last = at
		case matches:
			runs = append(runs, run{child, at, at})
		}
		inRun, allMatch = matches, allMatch && matches
		return nil
	})
	if err == nil && allMatch && len(runs) > 0 {
		return s.erase(ctx, database, condition)
	}

	for i := 0; i < len(runs) && err == nil; i++ {
		child := sql.TableName{Database: s.tableOf(database).Database, Name: runs[i].child}
		err = s.query(ctx, session, fmt.Sprintf("DELETE FROM %s WHERE ts BETWEEN %d AND %d", child, runs[i].first, runs[i].last), nil)
	}
	return err
}

// EraseEnded deletes the records of the databases that have ended. It is idempotent.
func (s *Service) EraseEnded(ctx context.Context) error {
	log, _ := s.Host.View().ChangeLog()
	for _, life := range log.Erasures {
		err := s.eraseDatabase(ctx, life)
		if err == nil {
			err = s.Host.Exec(ctx, command.EndErasure{Life: life})
		}
		if err != nil {
			return fmt.Errorf("delete the records in %s: %w", s.tableOf(life.Name), err)
		}
	}
	return nil
}

// eraseDatabase leaves the super table, because a DROP could take the first records of a database that is created just now.
func (s *Service) eraseDatabase(ctx context.Context, life meta.Life) error {
	view := s.Host.View()
	namesake, isInUse := view.Database(life.Name)
	if exists, err := s.hasTable(ctx, life.Name); !exists || err != nil || namesake.Continues(life.Dropped) {
		return err
	}
	if !isInUse && len(view.FormerLives(life.Name)) == 1 {
		life.Created = time.Unix(0, 0) // a restore brings records that are older than their database
	}
	return s.erase(ctx, life.Name, query.RecordsIn(life))
}
