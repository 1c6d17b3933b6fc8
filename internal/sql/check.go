package sql

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the rules for valid names. The parser applies them to
// statements, and the storage layer to data that arrives in any other form, such as a restore.

// CheckTableName returns an error if name is not a valid table name.
func CheckTableName(name string) error { return extendedName.check(name) }

// CheckColumnName returns an error if name is not a valid column or tag name.
func CheckColumnName(name string) error { return extendedName.check(name) }

// CheckDatabaseName returns an error if name is not a valid database name.
func CheckDatabaseName(name string) error { return nameRule{maxBytes: MaxDatabaseName}.check(name) }

// CheckUserName returns an error if name is not a valid user name.
func CheckUserName(name string) error { return nameRule{maxBytes: maxUserName}.check(name) }

// IsBasicColumnName reports whether the name of a column or tag has no dot, and at most MaxBasicColumnName bytes.
func IsBasicColumnName(name string) bool {
	return len(name) <= MaxBasicColumnName && !strings.Contains(name, ".")
}

// A nameRule describes the valid names of one kind of object.
type nameRule struct {
	maxBytes int
	dots     bool // are allowed
}

// extendedName is the rule for tables, columns and tags.
var extendedName = nameRule{maxBytes: MaxName, dots: true}

// isPlainName reports whether name has only printable ASCII characters, and no dot or back quote.
func isPlainName(name string) bool {
	for i := range len(name) {
		if c := name[i]; c < ' ' || c > '~' || c == '.' || c == '`' {
			return false
		}
	}
	return name != ""
}

func (r nameRule) check(name string) error {
	switch {
	case len(name) <= r.maxBytes && isPlainName(name): // one pass, because a write has a name for each row
		return nil
	case name == "":
		return errorf(errcode.Identifier, "Invalid identifier name: a name cannot be empty")
	case !r.dots && strings.Contains(name, "."):
		return errorf(errcode.Identifier, "Invalid identifier name: `%s`: only the name of a table, column or tag can contain a dot",
			clip(name))
	case !utf8.ValidString(name): // names are stored and sent as JSON, which would alter invalid UTF-8
		return errorf(errcode.Identifier, "Invalid identifier name: %q is not valid UTF-8: convert the statement to UTF-8", clip(name))
	case strings.ContainsFunc(name, unicode.IsControl): // names are printed, sometimes one per line
		return errorf(errcode.Identifier, "Invalid identifier name: %q has a control character", clip(name))
	case strings.Contains(name, "`"):
		return errorf(errcode.Identifier, "Invalid identifier name: %q has a back quote", clip(name))
	case len(name) > r.maxBytes:
		return errorf(errcode.Identifier, "Invalid identifier name: %s: %d bytes, at most %d", clip(name), len(name), r.maxBytes)
	}
	return nil
}
