package fit

import (
	"crypto/md5"
	"encoding/hex"
	"regexp"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the names that depend on a schema. They are part of the data format, which
// node/schemaless/names.go describes.

// Names in the tables of collectors.
const (
	PlaceholderTag = "_tag_null" // TDengine's name for the tag of a measurement without tags
	MetricsTable   = "metrics"   // of remote write, and also a valid measurement
)

// NameFor returns the name under which l stores a key: its exact name or its alternate one. taken says
// whether another role has the exact name.
func (l *List) NameFor(exact string, taken bool) string {
	if l.Has(exact) && !taken {
		return exact
	}
	if alternate := AlternateName(exact, l.Kind()); taken || l.Has(alternate) {
		return alternate
	}
	return exact
}

var spellings = strings.NewReplacer("_dot_", "_", "__influx", "", "__remote_write", "")

// MayBeSameMeasurement reports whether two databases may have given these names to one super table.
func MayBeSameMeasurement(a, b string) bool {
	oldestForm := func(name string) string {
		if strings.Contains(name, ".") {
			name = SpelledName(name, sql.MaxName)
		}
		return spellings.Replace(name)
	}
	return oldestForm(a) == oldestForm(b)
}

var generatedSuffix = regexp.MustCompile(`__(field|tag|influx|remote_write|[0-9a-f]{16})$`)

// IsOwnName reports whether key is a valid name that cannot have been generated for another key.
func IsOwnName(key string) bool {
	if strings.Contains(key, "__") && generatedSuffix.MatchString(key) {
		return false
	}
	return !strings.Contains(key, "_dot_") && sql.CheckTableName(key) == nil
}

// SpelledName spells out the dots in key. It falls back to HashedName if the result
// is invalid, or could be the name of another key.
func SpelledName(key string, maxBytes int) string {
	name := strings.ReplaceAll(key, ".", "_dot_")
	switch {
	case len(name) > maxBytes, sql.CheckTableName(name) != nil:
	case strings.ReplaceAll(name, "_dot_", ".") != key:
	case strings.Contains(name, "__") && generatedSuffix.MatchString(name):
	default:
		return name
	}
	return HashedName(key, maxBytes)
}

// spelledForm returns the spelled name of a collector's column of l.
func (l *List) spelledForm(name string) string {
	if sql.IsBasicColumnName(name) {
		return name
	}
	if exact, ok := strings.CutSuffix(name, "__"+l.Kind()); ok {
		return AlternateName(SpelledName(exact, sql.MaxBasicColumnName), l.Kind())
	}
	return SpelledName(name, sql.MaxBasicColumnName)
}

// otherSpelling returns the stored column for the same key as a name that l lacks, or "".
func (l *List) otherSpelling(name string) string {
	if l.bySpelledForm == nil {
		l.bySpelledForm = map[string]string{}
		for _, c := range l.stored {
			l.bySpelledForm[l.spelledForm(c.Name)] = c.Name
		}
	}
	return l.bySpelledForm[l.spelledForm(name)]
}

// HashedName returns the start of key, without invalid characters, and a hash of the whole.
func HashedName(key string, maxBytes int) string {
	start := strings.Map(func(r rune) rune {
		if r == '.' || r == '`' || unicode.IsControl(r) {
			return '_'
		}
		return r
	}, key)
	suffix := "__" + HashOf(key)
	return printable.Truncate(start, maxBytes-len(suffix)) + suffix
}

// HashOf returns 16 digits of the MD5 of key.
func HashOf(key string) string {
	sum := md5.Sum([]byte(key))
	return hex.EncodeToString(sum[:8])
}

// AlternateName returns the alternate of an exact name. generatedSuffix must reserve the suffix.
func AlternateName(exact, role string) string {
	maxBytes := MaxDerivedBytes(exact)
	if name := exact + "__" + role; len(name) <= maxBytes {
		return name
	}
	return HashedName(exact+"\n"+role, maxBytes) // no key has a newline
}

// MaxDerivedBytes limits a name that is derived from that of a column. It keeps the names that are
// derived from a basic name the same in all releases.
func MaxDerivedBytes(column string) int {
	if sql.IsBasicColumnName(column) {
		return sql.MaxBasicColumnName
	}
	return sql.MaxName
}
