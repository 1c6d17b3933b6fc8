package sql

import (
	"fmt"
	"math"
	"strings"
)

// This file holds the statements that change an existing table (ALTER TABLE and DELETE) and those
// that act on the trash (UNDROP and PURGE). Each has its type, parser, String method and
// permissions here.

// AlterAction is the operation that ALTER TABLE performs on a column or tag. The numbers are
// persisted in the Raft log.
type AlterAction uint8

// The actions.
const (
	AlterAdd    AlterAction = 1
	AlterDrop   AlterAction = 2
	AlterModify AlterAction = 3
	AlterRename AlterAction = 4
)

var alterWords = [...]string{AlterAdd: "ADD", AlterDrop: "DROP", AlterModify: "MODIFY", AlterRename: "RENAME"}

// Alteration is one change of a table's columns or tags.
type Alteration struct {
	Action  AlterAction
	Tag     bool
	Column  Column // only Name is set for DROP and RENAME
	NewName string // for RENAME
}

// AlterTable is ALTER {TABLE | STABLE} t {ADD | DROP | MODIFY | RENAME} {COLUMN | TAG} ...
type AlterTable struct {
	Table  TableName
	Stable bool // the table must be a super table
	Alteration
}

// SetTags is ALTER TABLE t SET TAG tag = value, ...
type SetTags struct {
	Table  TableName
	Tags   []string
	Values []Expr
}

// Delete is DELETE FROM t [WHERE condition].
type Delete struct {
	Table TableName
	Where Expr // nil deletes all rows
}

// alterTable parses the rest of ALTER TABLE or ALTER STABLE.
func (p *parser) alterTable(stable bool) Statement {
	s := &AlterTable{Table: p.tableName(), Stable: stable}
	switch {
	case !stable && p.accept("set", "tag"):
		return p.setTags(s.Table)
	case p.accept("add"):
		s.Action = AlterAdd
	case p.accept("drop"):
		s.Action = AlterDrop
	case p.accept("modify"):
		s.Action = AlterModify
	case p.accept("rename"), p.accept("change"):
		s.Action = AlterRename
	default:
		p.unsupported("ALTER TABLE with ", []string{"comment", "keep", "ttl"})
		p.unexpected()
	}
	if s.Tag = p.accept("tag"); !s.Tag {
		p.expect("column")
	}
	switch s.Action {
	case AlterAdd, AlterModify:
		s.Column = p.column()
	case AlterDrop:
		s.Column.Name = p.ident(maxColumnName)
	case AlterRename:
		s.Column.Name, s.NewName = p.ident(maxColumnName), p.ident(maxColumnName)
	}
	return s
}

func (p *parser) setTags(table TableName) Statement {
	s := &SetTags{Table: table}
	for {
		s.Tags = append(s.Tags, p.ident(maxColumnName))
		p.expectSymbol("=")
		s.Values = append(s.Values, p.expr())
		if !p.acceptSymbol(",") {
			return s
		}
	}
}

// delete parses the rest of a DELETE statement.
func (p *parser) delete() Statement {
	p.expect("from")
	s := &Delete{Table: p.tableName()}
	if p.accept("where") {
		s.Where = p.expr()
	}
	return s
}

func (a Alteration) String() string {
	out := alterWords[a.Action] + when(a.Tag, " TAG ") + when(!a.Tag, " COLUMN ")
	switch a.Action {
	case AlterDrop:
		return out + quoteName(a.Column.Name)
	case AlterRename:
		return out + quoteName(a.Column.Name) + " " + quoteName(a.NewName)
	}
	return out + a.Column.String()
}

func (s *AlterTable) String() string {
	return "ALTER " + when(s.Stable, "S") + "TABLE " + s.Table.String() + " " + s.Alteration.String()
}

func (s *SetTags) String() string {
	pairs := make([]string, len(s.Tags))
	for i, tag := range s.Tags {
		pairs[i] = quoteName(tag) + " = " + s.Values[i].String()
	}
	return "ALTER TABLE " + s.Table.String() + " SET TAG " + strings.Join(pairs, ", ")
}

func (s *Delete) String() string {
	if s.Where == nil {
		return "DELETE FROM " + s.Table.String()
	}
	return "DELETE FROM " + s.Table.String() + " WHERE " + s.Where.String()
}

// Permissions implements Statement.
func (s *AlterTable) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Permissions implements Statement.
func (s *SetTags) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Permissions implements Statement. Like DROP, DELETE requires WRITE on the whole database, so a gateway
// account that may write to one table cannot empty it.
func (s *Delete) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Change is a statement that modifies one existing table or super table: AlterTable, SetTags or
// Delete. Its Target method returns the name of that table.
type Change interface {
	Statement
	Target() TableName
}

// Target implements Change.
func (s *AlterTable) Target() TableName { return s.Table }

// Target implements Change.
func (s *SetTags) Target() TableName { return s.Table }

// Target implements Change.
func (s *Delete) Target() TableName { return s.Table }

// Dropped identifies a dropped database or table that is still in the trash.
type Dropped struct {
	Object TableName // an empty Name refers to the database itself
	ID     int64     // the ID in SHOW DROPPED; zero if omitted, in which case the name must be unique

	Stable bool // the statement uses STABLE; either keyword matches either kind of table
}

// UndropOrPurge takes a database or table out of the trash. It is
// UNDROP {DATABASE | TABLE} name [ID n] [AS name] or PURGE {DATABASE | TABLE} name [ID n].
type UndropOrPurge struct {
	Dropped
	Purge bool
	As    string // the new name, for UNDROP; empty keeps the old one. A table stays in its database.
}

// undrop parses the rest of an UNDROP statement.
func (p *parser) undrop() Statement {
	s := &UndropOrPurge{Dropped: p.dropped()}
	switch {
	case !p.accept("as"):
	case s.Object.Name == "":
		s.As = p.ident(MaxDatabaseName)
	default:
		as := p.tableName()
		if s.As = as.Name; as.Database != "" && as.Database != s.Object.Database {
			p.fail(errorf(CodeInvalid, "Invalid parameters: UNDROP cannot move a table to another database: write AS %s", quoteName(as.Name)))
		}
	}
	return s
}

func (p *parser) dropped() (d Dropped) {
	switch {
	case p.accept("database"):
		d.Object.Database = p.ident(MaxDatabaseName)
	case p.accept("table"):
		d.Object = p.tableName()
	case p.accept("stable"):
		d.Object, d.Stable = p.tableName(), true
	default:
		p.unexpected()
	}
	if p.accept("id") {
		d.ID = int64(p.uint(math.MaxInt64))
	}
	return d
}

func (d Dropped) String() string {
	id := when(d.ID != 0, fmt.Sprintf(" ID %d", d.ID))
	if d.Object.Name == "" {
		return "DATABASE " + quoteName(d.Object.Database) + id
	}
	return when(d.Stable, "S") + "TABLE " + d.Object.String() + id
}

func (s *UndropOrPurge) String() string {
	if s.Purge {
		return "PURGE " + s.Dropped.String()
	}
	if s.As != "" {
		return "UNDROP " + s.Dropped.String() + " AS " + quoteName(s.As)
	}
	return "UNDROP " + s.Dropped.String()
}

// Permissions implements Statement. Only a super user may purge. UNDROP of a table also needs
// READ on the database, or a grant on a new table of that name would expose the old rows.
func (s *UndropOrPurge) Permissions() []Permission {
	if s.Purge || s.Object.Name == "" {
		return superUserOnly
	}
	return []Permission{s.Object.onDatabase(RightWrite), s.Object.onDatabase(RightRead)}
}
