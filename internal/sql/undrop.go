package sql

import (
	"fmt"
	"math"
)

// Dropped names a database or table that was dropped and is still kept.
type Dropped struct {
	Of TableName // without a name: the database
	ID int64     // as SHOW DROPPED lists it; zero: only one has that name

	Stable bool // the statement says STABLE; either keyword finds either kind of table
}

// Untrash takes a database or table out of the trash. It is
// UNDROP {DATABASE | TABLE} name [ID n] [AS name] or PURGE {DATABASE | TABLE} name [ID n].
type Untrash struct {
	Dropped
	Purge bool
	As    string // the new name, for UNDROP; empty keeps the old one. A table stays in its database.
}

// undrop reads what follows UNDROP.
func (p *parser) undrop() Statement {
	s := &Untrash{Dropped: p.dropped()}
	switch {
	case !p.accept("as"):
	case s.Of.Name == "":
		s.As = p.ident(MaxDatabaseName)
	default:
		as := p.tableName()
		if s.As = as.Name; as.Database != "" && as.Database != s.Of.Database {
			p.fail(errorf(CodeInvalid, "Invalid parameters: UNDROP cannot move a table to another database: write AS %s", quoteName(as.Name)))
		}
	}
	return s
}

func (p *parser) dropped() (d Dropped) {
	switch {
	case p.accept("database"):
		d.Of.Database = p.ident(MaxDatabaseName)
	case p.accept("table"):
		d.Of = p.tableName()
	case p.accept("stable"):
		d.Of, d.Stable = p.tableName(), true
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
	if d.Of.Name == "" {
		return "DATABASE " + quoteName(d.Of.Database) + id
	}
	return when(d.Stable, "S") + "TABLE " + d.Of.String() + id
}

func (s *Untrash) String() string {
	if s.Purge {
		return "PURGE " + s.Dropped.String()
	}
	if s.As != "" {
		return "UNDROP " + s.Dropped.String() + " AS " + quoteName(s.As)
	}
	return "UNDROP " + s.Dropped.String()
}

// Needs implements Statement. Only a super user may purge. UNDROP of a table also needs
// READ on the database, or a grant on a new table of that name would expose the old rows.
func (s *Untrash) Needs() []Need {
	if s.Purge || s.Of.Name == "" {
		return super
	}
	return []Need{s.Of.whole(RightWrite), s.Of.whole(RightRead)}
}
