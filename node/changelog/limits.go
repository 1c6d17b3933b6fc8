package changelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file keeps the log within its limits, on the host that leads its first vgroup. The log's own KEEP needs no help.
//
//   - A record is deleted before it is older than the KEEP of its database.
//   - If the log exceeds DISK_PERCENT, the table and account with the most records lose the older half of them. So a
//     forecast that is rewritten all day displaces no correction by a person.

const (
	// keepSlack is the part of its database's KEEP by which a record may be deleted early, so that deletions are rare.
	keepSlack = 20
	// fullAlarm is how long CHANGE_LOG_FULL lasts after records were displaced, unless the cause is removed.
	fullAlarm = 24 * time.Hour
	// reclaimWait is how long displaced records may take to free their space. Until then no more are displaced, unless the log grows.
	reclaimWait = 10 * time.Minute
)

// limitState belongs to maintain, except for last.
type limitState struct {
	nextKeepCheck map[keepKey]time.Time
	last          atomic.Pointer[displacement]
}

type keepKey struct {
	database    string
	keepMinutes int64
}

// A displacement is a deletion of records for lack of space.
type displacement struct {
	table       sql.TableName // a super table, or a plain one
	account     string
	records     int64 // of that table and account, before
	first, last int64 // their times

	at          time.Time
	diskPercent int
	bytesAfter  uint64 // of the log
}

func (s *Service) maintain(ctx context.Context) error {
	view := s.Host.View()
	log, exists := view.ChangeLog()
	if !exists || !log.Ready {
		return nil
	}
	v, ok := s.Host.Vnode(log.Groups[0])
	if !ok || v.LeaderTerm() == 0 {
		return nil
	}

	var errs []error
	if log.Options.ImplicitReplica && view.DefaultReplica() > 1 { // it was created before the second host joined
		errs = append(errs, s.Host.Exec(ctx, command.AlterReplica{Name: log.Name, Replica: view.DefaultReplica()}))
	}
	return errors.Join(append(errs, s.EraseEnded(ctx), s.enforceKeep(ctx, view, log), s.enforceSize(ctx, log, v))...)
}

// enforceKeep deletes the records that are about to outlast the KEEP of their database.
func (s *Service) enforceKeep(ctx context.Context, view *meta.View, log meta.Database) error {
	due := s.limits.nextKeepCheck
	s.limits.nextKeepCheck = map[keepKey]time.Time{}

	// Of the databases that share a name, the longest KEEP counts. Otherwise a new one could erase the records of one in the trash.
	keeps := map[string]int64{}
	databases := slices.Clone(view.Databases)
	for _, t := range view.Trash {
		databases = append(databases, t.Database)
	}
	for _, db := range databases {
		for _, name := range []string{db.Name, db.RenamedFrom.Name} {
			keeps[name] = max(keeps[name], db.Options.KeepMinutes)
		}
	}

	var errs []error
	for name, minutes := range keeps {
		key, keep := keepKey{name, minutes}, meta.KeepOf(minutes)
		if name == "" || minutes >= log.Options.KeepMinutes {
			continue
		}
		if time.Now().Before(due[key]) {
			s.limits.nextKeepCheck[key] = due[key]
			continue
		}

		err := s.eraseBefore(ctx, name, s.Now().Add(-keep).Add(keep/keepSlack+checkInterval))
		if err == nil {
			s.limits.nextKeepCheck[key] = time.Now().Add(keep / keepSlack)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// eraseBefore deletes the records of a database that are older than t, if there are any.
func (s *Service) eraseBefore(ctx context.Context, database string, t time.Time) error {
	exists, err := s.hasTable(ctx, database)
	if !exists || err != nil || t.Unix() <= 0 {
		return err
	}

	found, condition := false, fmt.Sprint("ts < ", t.UnixNano())
	err = s.query(ctx, session, fmt.Sprintf("SELECT ts FROM %s WHERE %s LIMIT 1", s.tableOf(database), condition), func([]col.Value) error {
		found = true
		return nil
	})
	if !found || err != nil {
		return err
	}
	return s.erase(ctx, database, condition)
}

// enforceSize displaces records if the log, of which v is one vgroup, is too large.
func (s *Service) enforceSize(ctx context.Context, log meta.Database, v *vnode.Vnode) error {
	size := func() uint64 {
		stored, _ := v.Size()
		return stored * uint64(len(log.Groups))
	}
	limit := s.DiskBytes() / 100 * uint64(log.Changes.DiskPercent)
	if limit == 0 || size() <= limit {
		return nil
	}
	if last := s.limits.last.Load(); last != nil && time.Since(last.at) < reclaimWait && size() <= last.bytesAfter {
		return nil
	}

	// Records in memory count for much more than they take in a file.
	if err := v.FlushAndCompact(ctx); err != nil || size() <= limit {
		return err
	}

	d, err := s.largestWriter(ctx, v)
	if err != nil || d.records == 0 {
		return err
	}
	middle := d.first + (d.last-d.first)/2
	condition := fmt.Sprintf("%s AND account = %s AND ts <= %d", query.RecordsOf(d.table.Name), col.Quote(d.account), middle)
	if err := s.erase(ctx, d.table.Database, condition); err != nil {
		return err
	}

	err = v.FlushAndCompact(ctx)
	d.at, d.diskPercent, d.bytesAfter = time.Now(), log.Changes.DiskPercent, size()
	s.limits.last.Store(d)
	return err
}

// largestWriter returns the table and account with the most records.
func (s *Service) largestWriter(ctx context.Context, v *vnode.Vnode) (*displacement, error) {
	const statement = "SELECT COALESCE(stb, tbl), account, COUNT(*), FIRST(ts), LAST(ts) FROM %s GROUP BY COALESCE(stb, tbl), account"
	largest := &displacement{}
	for _, stable := range v.Stables() {
		err := s.query(ctx, session, fmt.Sprintf(statement, s.tableOf(stable.Name)), func(row []col.Value) error {
			if row[2].Int > largest.records {
				table := sql.TableName{Database: stable.Name, Name: row[0].Text}
				largest = &displacement{table: table, account: row[1].Text, records: row[2].Int, first: row[3].Int, last: row[4].Int}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return largest, nil
}

func (s *Service) fullFindings() []alarm.Finding {
	d, view := s.limits.last.Load(), s.Host.View()
	if d == nil || time.Since(d.at) > fullAlarm {
		return nil
	}
	log, _ := view.ChangeLog()
	db, exists := view.Database(d.table.Database)
	if !exists || !db.Changes.Covers(d.table.Name, "") || log.Changes.DiskPercent != d.diskPercent {
		return nil
	}

	return []alarm.Finding{{
		Code: alarm.ChangeLogFull, Object: "database " + log.Name,
		Description: fmt.Sprintf("it has reached %d%% of the disk, so the oldest records of %s are deleted: %s has changed %d values there",
			d.diskPercent, d.table, d.account, d.records),
		Action: fmt.Sprintf("if that table is meant to be rewritten, run %s; otherwise stop the sender, or raise the limit with %s",
			&sql.SetChanges{Table: d.table}, sql.AlterOption(log.Name, "disk_percent", int64(min(100, 2*d.diskPercent)))),
	}}
}
