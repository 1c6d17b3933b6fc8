package sql

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the statements and options that concern the change log, in which replaced values are recorded.

// Revert is REVERT {[db.]table | db.*} WHERE condition.
type Revert struct {
	Table TableName // without a Name, it stands for all tables of the database
	Where Expr      // selects records of the change log
}

// revert parses the rest of the statement.
func (p *parser) revert() Statement {
	s, start := &Revert{}, p.mark()
	p.advance()
	isDatabase := p.acceptSymbol(".") && p.isSymbol("*")
	p.reset(start)
	if isDatabase {
		s.Table.Database = p.scope().Database
	} else {
		s.Table = p.tableName()
	}

	if p.err == nil && !p.accept("where") {
		p.fail(errorf(errcode.Syntax,
			"syntax error: REVERT needs a condition on the records of the change log, such as WHERE account = 'anna' AND ts > NOW - 1h"))
	}
	s.Where = p.expr()
	return s
}

// String implements Statement.
func (s *Revert) String() string {
	if s.Table.Name == "" {
		return "REVERT " + Scope{Database: s.Table.Database}.String() + " WHERE " + s.Where.String()
	}
	return "REVERT " + s.Table.String() + " WHERE " + s.Where.String()
}

// Permissions implements Statement. REVERT also sets tags, so it needs the right of SET TAG. Reading the records needs more.
func (s *Revert) Permissions() []Permission { return []Permission{s.Table.onDatabase(RightWrite)} }

// SetChanges is ALTER {TABLE | STABLE} t CHANGES {0 | 1}.
type SetChanges struct {
	Table TableName
	On    bool
}

// String implements Statement.
func (s *SetChanges) String() string {
	return "ALTER TABLE " + s.Table.String() + " CHANGES " + when(s.On, "1") + when(!s.On, "0")
}

// Permissions implements Statement. Whoever may change values must not be able to hide that.
func (*SetChanges) Permissions() []Permission { return superUserOnly }

// TextList formats texts as the list of an IN.
func TextList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, s := range texts {
		quoted[i] = col.Quote(s)
	}
	return "(" + strings.Join(quoted, ", ") + ")"
}

// DefaultDiskPercent is DISK_PERCENT of a new change log.
const DefaultDiskPercent = 5

// ChangeOptions are the options of a database that concern the change log. The mnode stores them.
type ChangeOptions struct {
	Off    bool     `json:",omitzero"`  // CHANGES 0: no table is recorded
	Exempt []string `json:",omitempty"` // the sorted names of the tables and super tables with CHANGES 0; never modified in place
	// DiskPercent is DISK_PERCENT, the share of a disk that the change log may fill. It is zero for other databases.
	DiskPercent int `json:",omitzero"`
}

// IsZero reports whether o has the defaults.
func (o ChangeOptions) IsZero() bool { return !o.Off && len(o.Exempt) == 0 && o.DiskPercent == 0 }

// Covers reports whether the changes of a table are recorded. stable is its super table, or empty.
func (o ChangeOptions) Covers(table, stable string) bool {
	_, isExempt := slices.BinarySearch(o.Exempt, table)
	_, isChildOfExempt := slices.BinarySearch(o.Exempt, stable)
	return !o.Off && !isExempt && !isChildOfExempt
}

// String formats the options for the end of a CREATE DATABASE, each with a leading space.
func (o ChangeOptions) String() string {
	names := make([]string, len(o.Exempt))
	for i, name := range o.Exempt {
		names[i] = quoteName(name)
	}
	return when(o.Off, " CHANGES 0") + when(o.DiskPercent != 0, fmt.Sprint(" DISK_PERCENT ", o.DiskPercent)) +
		when(len(names) > 0, " UNRECORDED ("+strings.Join(names, ", ")+")")
}

// unrecorded parses the clause UNRECORDED of CREATE DATABASE, if there is one.
func (p *parser) unrecorded() []string {
	if !p.accept("unrecorded") {
		return nil
	}
	p.expectSymbol("(")
	names := commaList(p, p.tableIdent)
	p.expectSymbol(")")
	slices.Sort(names)
	return slices.Compact(names)
}
