package schemaless

import (
	"crypto/md5"
	"encoding/hex"
	"regexp"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file maps measurements and keys to SQL names, without I/O. The mapping is part of the data
// format. A key has up to three names, and uses the first that exists in its role:
//
//	exact       a_dot_b        depends only on the key, so all hosts and clusters agree
//	alternate   a_dot_b__tag   created if another role has the exact name
//	legacy      a_b            from release 0.1.0, which gave it to several keys; see naming
//
// Invariant: distinct keys have distinct exact and alternate names.

// naming says how legacy names are used.
type naming uint8

const (
	ignoreLegacy naming = iota // the database has none
	keepLegacy                 // existing ones stay in use
	createLegacy               // they are also created, because a host may still run 0.1.0
)

const (
	maxColumnNameBytes = 64
	placeholderTag     = "_tag_null" // TDengine's name for the tag of a measurement without tags
	metricsTable       = "metrics"   // of remote write, and also a valid measurement
)

var (
	generatedSuffix = regexp.MustCompile(`__(field|tag|influx|remote_write|[0-9a-f]{16})$`)
	childTableName  = regexp.MustCompile(`^t_[0-9a-f]{32}$`)
)

// superTableName returns the exact name of a measurement.
func superTableName(measurement string) string {
	if childTableName.MatchString(measurement) {
		return hashedName(measurement, catalog.MaxNameBytes)
	}
	return exactName(measurement, catalog.MaxNameBytes)
}

// columnName returns the exact name of a key. It hides neither SQL's tbname nor PromQL's __name__.
func columnName(key string) string {
	switch key {
	case "tbname":
		return "tbname_"
	case "tbname_", "__name__":
		return hashedName(key, maxColumnNameBytes)
	}
	return exactName(key, maxColumnNameBytes)
}

// exactName spells out the dots in key. It falls back to hashedName if the result is invalid, or could
// be the name of another key.
func exactName(key string, maxBytes int) string {
	name := strings.ReplaceAll(key, ".", "_dot_")
	switch {
	case len(name) > maxBytes, sql.CheckTableName(name) != nil:
	case strings.ReplaceAll(name, "_dot_", ".") != key:
	case strings.Contains(name, "__") && generatedSuffix.MatchString(name):
	default:
		return name
	}
	return hashedName(key, maxBytes)
}

// hashedName returns the start of key, without invalid characters, and a hash of the whole.
func hashedName(key string, maxBytes int) string {
	start := strings.Map(func(r rune) rune {
		if r == '.' || r == '`' || unicode.IsControl(r) {
			return '_'
		}
		return r
	}, key)
	suffix := "__" + hashOf(key)
	return sql.Truncate(start, maxBytes-len(suffix)) + suffix
}

func hashOf(key string) string {
	sum := md5.Sum([]byte(key))
	return hex.EncodeToString(sum[:8])
}

// alternateName returns the alternate of an exact name. generatedSuffix must list the role.
func alternateName(exact, role string) string {
	if name := exact + "__" + role; len(name) <= maxColumnNameBytes {
		return name
	}
	return hashedName(exact+"\n"+role, maxColumnNameBytes) // no key has a newline
}

// IsRemoteWriteName reports whether remote write may store its series in a super table of this name.
func IsRemoteWriteName(superTable string) bool {
	return superTable == metricsTable || superTable == metricsTable+"__remote_write"
}

// LabelName returns the PromQL label for a tag. A label cannot conflict with a column, so it has the exact
// name even if the tag has the alternate one.
func LabelName(tag string, columns []sql.Column) string {
	if exact, ok := strings.CutSuffix(tag, "__tag"); ok && catalog.IndexOf(columns, exact) >= 0 {
		return exact
	}
	return tag
}

// legacyName returns the name that release 0.1.0 gave to key, or "" if it rejected the key.
func legacyName(key string, maxBytes int) string {
	name := strings.ReplaceAll(key, ".", "_")
	if len(name) > maxBytes {
		suffix := "_" + hashOf(key)
		name = sql.Truncate(name, maxBytes-len(suffix)) + suffix
	}
	if sql.CheckTableName(name) != nil {
		return ""
	}
	return name
}

// nameKeys returns the names for the distinct field keys or tag keys of one point. list holds the
// existing names of that role, and taken reports those of the other role.
func (n naming) nameKeys(keys []string, list *fit.List, taken func(name string) bool) []string {
	names := make([]string, len(keys))
	var missing []int
	for i, key := range keys {
		if names[i] = columnName(key); list.Has(names[i]) && !taken(names[i]) {
			continue
		}
		if alternate := alternateName(names[i], list.Kind()); taken(names[i]) || list.Has(alternate) {
			names[i] = alternate
		}
		if !list.HasStored(names[i]) {
			missing = append(missing, i)
		}
	}
	if n == ignoreLegacy || len(missing) == 0 {
		return names
	}
	used := make(map[string]bool, len(names))
	for _, name := range names {
		used[name] = true
	}
	for _, i := range missing {
		legacy := legacyName(keys[i], maxColumnNameBytes)
		if legacy == "tbname" {
			legacy += "_"
		}
		if taken(legacy) && list.Kind() == "field" {
			legacy = legacyName(legacy+"_field", maxColumnNameBytes)
		}
		wanted := n == createLegacy || list.HasStored(legacy)
		if wanted && legacy != "" && !taken(legacy) && !used[legacy] {
			names[i], used[legacy] = legacy, true
		}
	}
	return names
}
