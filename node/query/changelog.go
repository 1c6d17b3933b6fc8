package query

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file has what statements need to know about the change log, which package node/changelog writes.

// A ChangeLog is the change log of the cluster.
type ChangeLog interface {
	// Create creates the log unless it exists, and in it the super table of a database, unless that is empty.
	Create(ctx context.Context, database string) error
	// EraseEnded deletes the records of the databases that have left the trash.
	EraseEnded(ctx context.Context) error
}

// UseChangeLog must be called before the Engine is first used, if the host has a change log.
func (e *Engine) UseChangeLog(log ChangeLog) { e.changeLog = log }

// RecordsOf returns the condition that selects the records of tables or super tables.
func RecordsOf(tables ...string) string {
	list := sql.TextList(tables)
	return "(tbl IN " + list + " OR stb IN " + list + ")"
}

// RecordsIn returns the condition that selects the records of a life. Its end is rounded down to a millisecond.
func RecordsIn(l meta.Life) string {
	return fmt.Sprintf("ts BETWEEN %d AND %d", l.Created.UnixNano(), l.Dropped.Add(time.Millisecond).UnixNano())
}

// OwnRecords returns the conditions that exclude the records of the former databases of a name.
func OwnRecords(view *meta.View, database string) (conditions []string) {
	for _, l := range view.FormerLives(database) {
		conditions = append(conditions, "NOT ("+RecordsIn(l)+")")
	}
	return conditions
}

// EraseEnded deletes the records of the databases that were just purged. After a failure, the change log's master does that.
func (e *Engine) EraseEnded(ctx context.Context) {
	if e.changeLog == nil {
		return
	}
	if err := e.changeLog.EraseEnded(ctx); err != nil {
		e.log.Warn("erasure of change records postponed", "err", err)
	}
}

// createNamedLog creates the parts of the change log that an authorized statement names. The first change would create
// them too, but an empty log can already be queried, granted and configured.
func (e *Engine) createNamedLog(ctx context.Context, s access.Session, parsed sql.Statement, needs []sql.Permission) error {
	var names []sql.TableName
	switch q := parsed.(type) {
	case *sql.Grant:
		names = append(names, sql.TableName{Database: q.On.Database, Name: q.On.Table})
	case *sql.AlterDatabase:
		names = append(names, sql.TableName{Database: q.Name})
	case *sql.Select, *sql.Describe, *sql.CreateView, *sql.CreateAlarm:
		for _, n := range needs {
			names = append(names, qualified(s, n.On))
		}
	}

	for _, name := range names {
		if e.changeLog == nil || !meta.IsChangeLogName(name.Database) {
			continue
		}
		view := e.cluster.View()
		log, _ := view.ChangeLog()
		if _, isDatabase := view.Database(name.Name); name.Database == log.Name && (isDatabase || name.Name == "") {
			if err := e.changeLog.Create(ctx, name.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// narrowLogQuery limits the queries of the change log to the records that the account may read, if those are only a part of
// their super table. It returns needs with the permissions that the statement then requires.
func (e *Engine) narrowLogQuery(s access.Session, parsed sql.Statement, needs []sql.Permission) ([]sql.Permission, error) {
	view, root := e.cluster.View(), selectOf(parsed)
	isLog := func(n sql.Permission) bool { return view.IsChangeLog(s.DatabaseOf(n.On)) }
	if _, isStored := parsed.(*sql.CreateView); root == nil || isStored || !slices.ContainsFunc(needs, isLog) {
		return needs, nil
	}

	var queries []*sql.Select
	root.Selects(func(q *sql.Select) { queries = append(queries, q) })
	u, _ := view.User(s.User)
	for _, q := range queries {
		if q.From == nil || q.From.Query != nil || q.From.Join != nil { // a join needs the right on all records
			continue
		}
		need, database := sql.Permission{Right: sql.RightRead, On: q.From.Table}, q.From.Table.Name
		at := slices.Index(needs, need)
		if at < 0 || !isLog(need) || u.MayRead("", "", "") {
			continue
		}

		conditions, readable := OwnRecords(view, database), readableTables(u, database)
		if len(readable) == 0 {
			continue
		}
		for _, table := range readable {
			needs = append(needs, sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: database, Name: table}})
		}
		if readable[0] != "" {
			conditions = append(conditions, RecordsOf(readable...))
		}
		if len(conditions) == 0 {
			continue
		}

		filter, err := sql.Parse("SELECT 1 FROM t WHERE " + strings.Join(conditions, " AND "))
		if err != nil {
			return nil, err
		}
		where := selectOf(filter).Where
		if q.Where != nil {
			where = &sql.Binary{Op: sql.OpAnd, X: where, Y: q.Where}
		}
		q.Where, needs[at].Right = where, sql.RightReadRecords
	}
	return needs, nil
}

// readableTables returns the tables of a database on which u has READ, or only "" if it may read all.
func readableTables(u meta.User, database string) (tables []string) {
	if u.MayRead(database, "", "") {
		return []string{""}
	}
	for _, g := range u.Grants {
		if g.Database == database && g.Read {
			tables = append(tables, g.Table)
		}
	}
	return tables
}
