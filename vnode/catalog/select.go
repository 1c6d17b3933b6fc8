package catalog

import "github.com/tarbitrator/tarbitrator/internal/sql"

// Selection restricts the children of a super table. The zero value selects all.
type Selection struct {
	From string     // the first name, inclusive
	Tags []TagMatch // a table must satisfy all of them
}

// TagMatch is the condition that a tag, or a member of a JSON tag, has one of several values.
type TagMatch struct {
	Tag string
	Key string // the member of a JSON tag; empty for other tags
	// Values are not NULL, and have the storage class of the tag. For a JSON member they are VARCHAR,
	// BOOL, BIGINT or DOUBLE, and no values means that the member exists.
	Values []sql.Value
}
