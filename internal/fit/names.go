package fit

import (
	"crypto/md5"
	"encoding/hex"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the names that depend on a schema. They are part of the data format, which
// node/schemaless/names.go describes.

// Names and limits of the tables of collectors.
const (
	MaxNameBytes   = 64          // of a column or tag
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
func MayBeSameMeasurement(a, b string) bool { return spellings.Replace(a) == spellings.Replace(b) }

// HashedName returns the start of key, without invalid characters, and a hash of the whole.
func HashedName(key string, maxBytes int) string {
	start := strings.Map(func(r rune) rune {
		if r == '.' || r == '`' || unicode.IsControl(r) {
			return '_'
		}
		return r
	}, key)
	suffix := "__" + HashOf(key)
	return sql.Truncate(start, maxBytes-len(suffix)) + suffix
}

// HashOf returns 16 digits of the MD5 of key.
func HashOf(key string) string {
	sum := md5.Sum([]byte(key))
	return hex.EncodeToString(sum[:8])
}

// AlternateName returns the alternate of an exact name. Package schemaless must reserve the suffix.
func AlternateName(exact, role string) string {
	if name := exact + "__" + role; len(name) <= MaxNameBytes {
		return name
	}
	return HashedName(exact+"\n"+role, MaxNameBytes) // no key has a newline
}
