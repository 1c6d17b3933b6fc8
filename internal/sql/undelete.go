package sql

import (
	"fmt"
	"math"
)

// Undelete restores or discards the rows that a DELETE has hidden:
//
//	UNDELETE FROM table [ID n]
//	PURGE DELETE FROM table [ID n]
type Undelete struct {
	Table TableName
	ID    int64 // the ID in SHOW DELETES; zero if omitted
	Purge bool
}

// undelete parses the rest of the statement, after FROM.
func (p *parser) undelete(purge bool) Statement {
	s := &Undelete{Table: p.tableName(), Purge: purge}
	if p.accept("id") {
		s.ID = int64(p.uint(math.MaxInt64))
	}
	return s
}

// String returns the statement in SQL syntax.
func (s *Undelete) String() string {
	rest := " FROM " + s.Table.String() + when(s.ID != 0, fmt.Sprintf(" ID %d", s.ID))
	if s.Purge {
		return "PURGE DELETE" + rest
	}
	return "UNDELETE" + rest
}

// Permissions implements Statement. UNDELETE needs the same right as DELETE, and PURGE a super user.
func (s *Undelete) Permissions() []Permission {
	if s.Purge {
		return superUserOnly
	}
	return []Permission{s.Table.onDatabase(RightWrite)}
}
