package schemaless

import (
	"regexp"
	"strings"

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
)

var (
	generatedSuffix = regexp.MustCompile(`__(field|tag|influx|remote_write|[0-9a-f]{16})$`)
	childTableName  = regexp.MustCompile(`^t_[0-9a-f]{32}$`)
)

// superTableName returns the exact name of a measurement.
func superTableName(measurement string) string {
	if childTableName.MatchString(measurement) {
		return fit.HashedName(measurement, catalog.MaxNameBytes)
	}
	return exactName(measurement, catalog.MaxNameBytes)
}

// columnName returns the exact name of a key. It hides neither SQL's tbname nor PromQL's __name__.
func columnName(key string) string {
	switch key {
	case "tbname":
		return "tbname_"
	case "tbname_", "__name__":
		return fit.HashedName(key, fit.MaxNameBytes)
	}
	return exactName(key, fit.MaxNameBytes)
}

// exactName spells out the dots in key. It falls back to fit.HashedName if the result is invalid, or could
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
	return fit.HashedName(key, maxBytes)
}

// IsRemoteWriteName reports whether remote write may store its series in a super table of this name.
func IsRemoteWriteName(superTable string) bool {
	return superTable == fit.MetricsTable || superTable == fit.MetricsTable+"__remote_write"
}

// LabelName returns the PromQL label for a tag. A label cannot conflict with a column, so it has the exact
// name even if the tag has the alternate one.
func LabelName(tag string, columns []sql.Column) string {
	if exact, ok := strings.CutSuffix(tag, "__tag"); ok && catalog.IndexOf(columns, exact) >= 0 {
		return exact
	}
	return tag
}

// SuperTableNames returns the names that the super table of a measurement may have, the exact name
// first. Its lines go to the first that exists and does not belong to remote write. The caller must
// allow for a legacy name that belongs to another measurement.
func SuperTableNames(measurement string) []string {
	exact := superTableName(measurement)
	if exact == fit.MetricsTable {
		return []string{exact, fit.AlternateName(exact, "influx")}
	}
	if legacy := legacyName(measurement, catalog.MaxNameBytes); legacy != "" && legacy != exact {
		return []string{exact, legacy}
	}
	return []string{exact}
}

// FieldColumns returns the column name for each of the distinct field keys of a measurement. columns,
// which starts with the timestamp, and tags are those of its super table. A column need not exist yet.
func FieldColumns(keys []string, columns, tags []sql.Column) []string {
	schema := fit.New(columns, tags, true)
	return keepLegacy.nameKeys(keys, &schema.Columns, func(name string) bool { return isTimeOrTag(schema, name) })
}

// TagColumns is like FieldColumns for the tag keys of one series.
func TagColumns(keys []string, columns, tags []sql.Column) []string {
	schema := fit.New(columns, tags, true)
	return keepLegacy.nameKeys(keys, &schema.Tags, schema.Columns.Has)
}

// isTimeOrTag reports whether a field cannot have the name.
func isTimeOrTag(s *fit.Schema, name string) bool {
	return name == s.Columns.Planned()[0].Name || name == fit.PlaceholderTag || s.Tags.Has(name)
}

// legacyName returns the name that release 0.1.0 gave to key, or "" if it rejected the key.
func legacyName(key string, maxBytes int) string {
	name := strings.ReplaceAll(key, ".", "_")
	if len(name) > maxBytes {
		suffix := "_" + fit.HashOf(key)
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
		exact := columnName(key)
		names[i] = list.NameFor(exact, taken(exact))
		hasExact := names[i] == exact && list.Has(exact)
		if !hasExact && !list.HasStored(names[i]) {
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
		legacy := legacyName(keys[i], fit.MaxNameBytes)
		if legacy == "tbname" {
			legacy += "_"
		}
		if taken(legacy) && list.Kind() == "field" {
			legacy = legacyName(legacy+"_field", fit.MaxNameBytes)
		}
		if list.HasStored(legacy) && legacy != "" && !taken(legacy) && !used[legacy] {
			names[i], used[legacy] = legacy, true
		}
	}
	return names
}
