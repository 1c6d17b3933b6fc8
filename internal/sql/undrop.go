package sql

import (
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds UNDROP and PURGE. A dropped database or table stays in the trash until dropGrace
// expires. UNDROP restores it from there, and PURGE deletes it permanently.

// Dropped identifies a dropped database or table that is still in the trash.
type Dropped struct {
	Object TableName // an empty Name refers to the database itself
	ID     int64     // the ID in SHOW DROPPED; zero if omitted, in which case the name must be unique

	Stable bool // the statement uses STABLE; either keyword matches either kind of table
	Delete bool // ID is that of a DELETE from Object; only the purger sets this
}

// UndropOrPurge takes a database or table out of the trash:
//
//	UNDROP {DATABASE | TABLE | STABLE} name [ID n] [AS name]
//	PURGE {DATABASE | TABLE | STABLE} name [ID n]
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
		s.As = as.Name
		if as.Database != "" && as.Database != s.Object.Database {
			p.fail(errorf(errcode.Invalid, "Invalid parameters: UNDROP cannot move a table to another database: write AS %s",
				quoteName(as.Name)))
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

// String returns the clause in SQL syntax.
func (d Dropped) String() string {
	id := when(d.ID != 0, fmt.Sprintf(" ID %d", d.ID))
	if d.Delete {
		return "DELETE FROM " + d.Object.String() + id
	}
	if d.Object.Name == "" {
		return "DATABASE " + quoteName(d.Object.Database) + id
	}
	return when(d.Stable, "S") + "TABLE " + d.Object.String() + id
}

// String implements Statement.
func (s *UndropOrPurge) String() string {
	if s.Purge {
		return "PURGE " + s.Dropped.String()
	}
	if s.As != "" {
		return "UNDROP " + s.Dropped.String() + " AS " + quoteName(s.As)
	}
	return "UNDROP " + s.Dropped.String()
}

// Permissions implements Statement. PURGE and UNDROP DATABASE need a super user. UNDROP of a table
// needs WRITE and READ on the database. Without the READ check, a grant on a new table of that name
// would expose the old rows.
func (s *UndropOrPurge) Permissions() []Permission {
	if s.Purge || s.Object.Name == "" {
		return superUserOnly
	}
	return []Permission{s.Object.onDatabase(RightWrite), s.Object.onDatabase(RightRead)}
}
