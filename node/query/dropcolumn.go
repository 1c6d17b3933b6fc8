package query

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file refuses DROP COLUMN and DROP TAG while an alarm, a stream or a view reads the column. It keeps no state.
//
// A definition reads a column if it names it, so a * does not count. An alarm or a stream has one table. In a view, the
// name may mean an alias or a column of another table. So the planner decides: it plans the view without the column.
//
// Only a client's statement is checked. A pipe delivers what its source has already done.

// A droppedColumn is a column or tag that a statement is about to drop.
type droppedColumn struct {
	table sql.TableName // qualified; a plain table or a super table
	name  string
}

// maxNamedReaders bounds the definitions that a refusal lists.
const maxNamedReaders = 10

// checkUnread returns an error if a definition reads the column that q drops from a table of db.
func (e *Engine) checkUnread(ctx context.Context, s access.Session, db meta.Database, q *sql.AlterTable) error {
	d := droppedColumn{sql.TableName{Database: db.Name, Name: q.Table.Name}, q.Column.Name}
	schema, err := e.router.FetchSchema(ctx, db, route.ShardOf(d.table.Name, db.Groups), d.table.Name)
	if err != nil {
		return err
	}
	kind, droppable := "column", schema.Columns[min(1, len(schema.Columns)):]
	if q.Tag {
		kind, droppable = "tag", schema.Tags
	}
	if isChild := !schema.Super && len(schema.Tags) > 0; isChild || !slices.ContainsFunc(droppable, d.is) {
		return nil // the vgroup refuses the statement, with a better reason
	}

	readers, err := e.readersOf(ctx, s, d)
	if err != nil || len(readers) == 0 {
		return err
	}
	list := strings.Join(readers[:min(len(readers), maxNamedReaders)], ", ")
	if more := len(readers) - maxNamedReaders; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
		"Invalid parameters: cannot drop the %s %s of %s, because it is read by %s: replace or drop what reads it first",
		kind, d.name, d.table, list)}
}

// readersOf describes the definitions that read d. It names only those that the session's account may see.
func (e *Engine) readersOf(ctx context.Context, s access.Session, d droppedColumn) (readers []string, _ error) {
	view, u := e.cluster.View(), e.access.UserOf(s)
	add := func(kind string, name any, home sql.TableName) {
		if !u.MaySee(home.Database, home.Name, d.table.Name) {
			name = "of another account"
		}
		readers = append(readers, fmt.Sprint("the ", kind, " ", name))
	}

	// A definition that does not parse reads nothing.
	for _, a := range view.Alarms {
		q, err := a.Statement()
		if err != nil || q.Field != d.name && !d.isNamedIn(&sql.Select{Where: q.When, Having: q.Until}) {
			continue
		}
		if reads, err := e.sharesColumn(ctx, a.Table, d); err != nil {
			return nil, err
		} else if reads {
			add("alarm", a.Name, a.Table)
		}
	}
	for _, r := range view.Rollups() {
		if q, err := r.Statement(); err == nil && r.Source.Overlaps(d.table) && d.isNamedIn(q.Query) {
			add("stream", r.Name, d.table)
		}
	}
	for _, db := range view.Databases {
		for _, v := range db.Views {
			name := sql.TableName{Database: db.Name, Name: v.Name}
			if reads, err := e.viewReads(ctx, name, v.Query, d); err != nil {
				return nil, fmt.Errorf("cannot check whether a view reads %s: %w", d.name, err)
			} else if reads {
				add("view", name, name)
			}
		}
	}
	return readers, nil
}

// viewReads reports whether a view names d, and can be planned only with it.
func (e *Engine) viewReads(ctx context.Context, name sql.TableName, query meta.SQL, d droppedColumn) (bool, error) {
	parsed, _ := sql.Parse(string(query)) // like any other definition that does not parse
	if q, ok := parsed.(*sql.Select); !ok || !d.isNamedIn(q) {
		return false, nil
	}
	if works, err := e.canPlanView(ctx, name, &d); works || err != nil {
		return false, err
	}
	return e.canPlanView(ctx, name, nil)
}

// canPlanView reports whether root could read a view, as if the column without were dropped. without may be nil.
func (e *Engine) canPlanView(ctx context.Context, name sql.TableName, without *droppedColumn) (bool, error) {
	c := Call{Session: access.Session{User: meta.Root, Address: "schema", Internal: true}, Release: func() {}, without: without}
	q := selectAllOf(name)
	_, err := e.resolveNames(ctx, &c, q)
	if err == nil {
		_, err = e.columnsOf(ctx, c, q)
	}
	_, isInvalid := errors.AsType[*sql.Error](err)
	if isInvalid || outcome.HasCodeOf(err, route.NoTableError(""), &meta.Error{Code: errcode.NoDatabase}) {
		return false, nil
	}
	return err == nil, err
}

// sharesColumn reports whether a table is that of d, or one of its child tables.
func (e *Engine) sharesColumn(ctx context.Context, table sql.TableName, d droppedColumn) (bool, error) {
	if table.Database != d.table.Database || table == d.table {
		return table == d.table, nil
	}
	stable, _, err := e.router.LookupSuperTable(ctx, table.Database, table.Name)
	return stable == d.table.Name, err
}

// hideDropped removes s.without from the schema of a table of the query, if it belongs to that table.
func (s *selection) hideDropped(ctx context.Context, name sql.TableName, schema *route.Schema) error {
	d := s.without
	if d == nil {
		return nil
	}
	if slices.Contains(s.matches[name], d.table.Database) {
		name.Database = d.table.Database
	}
	shares, err := s.sharesColumn(ctx, qualified(s.session, name), *d)
	if shares {
		*schema = route.Schema{
			Columns: slices.DeleteFunc(slices.Clone(schema.Columns), d.is), Tags: slices.DeleteFunc(slices.Clone(schema.Tags), d.is),
			Super: schema.Super, Merged: schema.Merged,
		}
	}
	return err
}

func (d droppedColumn) is(c col.Column) bool { return c.Name == d.name }

// isNamedIn reports whether q refers to any column with the name of d.
func (d droppedColumn) isNamedIn(q *sql.Select) (found bool) {
	q.Exprs(func(e sql.Expr) {
		sql.Walk(e, func(e sql.Expr) bool {
			if ref, ok := e.(*sql.Ref); ok && ref.Name == d.name {
				found = true
			}
			return !found
		})
	})
	return found
}
