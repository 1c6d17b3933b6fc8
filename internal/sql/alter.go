package sql

import (
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file holds the statements that change an existing table: ALTER TABLE and DELETE. Each has
// its type, parser, String method and permissions here.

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
	Column  col.Column // only Name is set for DROP and RENAME
	NewName string     // for RENAME
}

// ToDouble reports whether a is MODIFY COLUMN name DOUBLE.
func (a Alteration) ToDouble() bool {
	return a.Action == AlterModify && !a.Tag && a.Column.Type == col.TypeDouble
}

// ConvertColumn returns the statement that turns an integer column of a super table into DOUBLE.
func ConvertColumn(stable TableName, column string) *AlterTable {
	c := col.Column{Name: column, Type: col.TypeDouble, Length: col.TypeDouble.Width()}
	return &AlterTable{Table: stable, Stable: true, Alteration: Alteration{Action: AlterModify, Column: c}}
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

// SetTTL is ALTER TABLE t TTL days.
type SetTTL struct {
	Table TableName
	Days  uint32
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
	case p.accept("changes"):
		return &SetChanges{Table: s.Table, On: p.uint(1) == 1}
	case p.accept("add"):
		s.Action = AlterAdd
	case p.accept("drop"):
		s.Action = AlterDrop
	case p.accept("modify"):
		s.Action = AlterModify
	case p.accept("rename"), p.accept("change"):
		s.Action = AlterRename
	default:
		options := p.tok.pos
		days, hasTTL := p.tableOptions()
		if hasTTL && !stable {
			return &SetTTL{Table: s.Table, Days: days}
		}
		if days != 0 {
			p.fail(errStableTTL)
		}
		if p.tok.pos > options {
			return p.noOp(s.Table)
		}
		p.unexpected()
	}

	s.Tag = p.accept("tag")
	if !s.Tag {
		p.expect("column")
	}
	switch s.Action {
	case AlterAdd, AlterModify:
		s.Column = p.column()
	case AlterDrop:
		s.Column.Name = p.columnIdent()
	case AlterRename:
		s.Column.Name, s.NewName = p.columnIdent(), p.columnIdent()
	}
	return s
}

func (p *parser) setTags(table TableName) Statement {
	s := &SetTags{Table: table}
	for {
		s.Tags = append(s.Tags, p.columnIdent())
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

// WithoutDatabase returns text, from which s was parsed, with spaces in place of each "database." that
// precedes a table.column in the condition. Everything else keeps its spelling and its position.
func (s *Delete) WithoutDatabase(text, database string) string {
	edited := []byte(text)
	Walk(s.Where, func(e Expr) bool {
		if ref, ok := e.(*Ref); ok && ref.Database == database {
			l := lexer{src: text, pos: ref.Pos - 1}
			l.next() // the database
			l.next() // the dot
			for i := ref.Pos - 1; i < l.pos; i++ {
				edited[i] = ' '
			}
		}
		return true
	})
	return string(edited)
}

// String returns the clause in SQL syntax.
func (a Alteration) String() string {
	out := alterWords[a.Action] + when(a.Tag, " TAG ") + when(!a.Tag, " COLUMN ")
	switch a.Action {
	case AlterDrop:
		return out + quoteName(a.Column.Name)
	case AlterRename:
		return out + quoteName(a.Column.Name) + " " + quoteName(a.NewName)
	}
	return out + Declare(a.Column)
}

// String implements Statement.
func (s *AlterTable) String() string {
	return "ALTER " + when(s.Stable, "S") + "TABLE " + s.Table.String() + " " + s.Alteration.String()
}

// String implements Statement.
func (s *SetTags) String() string {
	pairs := make([]string, len(s.Tags))
	for i, tag := range s.Tags {
		pairs[i] = quoteName(tag) + " = " + s.Values[i].String()
	}
	return "ALTER TABLE " + s.Table.String() + " SET TAG " + strings.Join(pairs, ", ")
}

// String implements Statement.
func (s *SetTTL) String() string { return fmt.Sprintf("ALTER TABLE %s TTL %d", s.Table, s.Days) }

// String implements Statement.
func (s *Delete) String() string {
	if s.Where == nil {
		return "DELETE FROM " + s.Table.String()
	}
	return "DELETE FROM " + s.Table.String() + " WHERE " + s.Where.String()
}

// Permissions implements Statement. Adding and widening lose no data, but DOUBLE rounds large integers.
func (s *AlterTable) Permissions() []Permission {
	widens := s.Action == AlterModify && !s.ToDouble()
	if s.Action == AlterAdd || widens {
		return []Permission{s.Table.onDatabase(RightInsert)}
	}
	return []Permission{s.Table.onDatabase(RightWrite)}
}

// Permissions implements Statement.
func (s *SetTTL) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Permissions implements Statement.
func (s *SetTags) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Permissions implements Statement. Like DROP, DELETE requires WRITE on the whole database, so a gateway
// account that may write to one table cannot empty it.
func (s *Delete) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// Change is a statement that modifies one existing table or super table: AlterTable, SetTags, SetTTL or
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
func (s *SetTTL) Target() TableName { return s.Table }

// Target implements Change.
func (s *Delete) Target() TableName { return s.Table }
