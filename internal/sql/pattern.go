package sql

import "strings"

// A database pattern is a name in which each * stands for any text, as in `plant_*`.pumps.

// DatabaseColumn is the pseudo column with the database of a row, in a query of a pattern.
const DatabaseColumn = "dbname"

// HasWildcard reports whether the name of a database has the form of a pattern.
func HasWildcard(database string) bool { return strings.Contains(database, "*") }

// MatchDatabase reports whether a pattern matches the whole name of a database. Case matters.
func MatchDatabase(pattern, name string) bool {
	prefix, pattern, hasWildcard := strings.Cut(pattern, "*")
	if !hasWildcard {
		return name == prefix
	}
	name, ok := strings.CutPrefix(name, prefix)
	for ok {
		part, rest, hasWildcard := strings.Cut(pattern, "*")
		if !hasWildcard {
			return strings.HasSuffix(name, part)
		}
		_, name, ok = strings.Cut(name, part)
		pattern = rest
	}
	return false
}

// PatternRemedy ends the error for a pattern in a place that needs one database.
const PatternRemedy = "name one database, without *; only the FROM of a query takes a pattern"

// MisplacedPattern returns the error for a pattern in a place that needs one database.
func MisplacedPattern(pattern string) error {
	return UnsupportedUse("the database pattern "+quoteName(pattern)+" in this place", PatternRemedy)
}
