package op

import (
	"bytes"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file compares the tables of a decoded PipeBatch with those of the sink: whether a super table
// survives a drop, and which tag values win. MergeTags updates a cache in the batch, so only the
// goroutine that owns the batch may call it.

// fieldMatch caches how a SchemaDef maps to a local schema. All children of a super table share it.
type fieldMatch struct {
	MatchedSchema *catalog.Schema // the local schema
	remoteIndexes []int           // for each of its columns and tags, the index in SchemaDef.Schema, or -1
}

// Live reports whether a delivered super table should be visible here: it exists at the source,
// and lastDrop does not remove it. local is the local super table, or nil.
func (def *SchemaDef) Live(lastDrop catalog.TableTombstone, local *catalog.Stable) bool {
	var here catalog.Incarnation
	if local != nil {
		here = local.Schema().Incarnation
	}
	return def.Schema != nil && lastDrop.Admits(def.Schema.Incarnation, here)
}

// Match matches the columns and tags of def with those of a local schema, unless it already has.
func (def *SchemaDef) Match(schema *catalog.Schema) {
	if def.MatchedSchema != schema {
		def.MatchedSchema, def.remoteIndexes = schema, schema.RemoteIndexes(def.Schema)
	}
}

// MergeTags overwrites each element of tags for which t has a newer, valid value. It reports
// whether any changed.
func (t *TableState) MergeTags(schema *catalog.Schema, tags []TagState) (changed bool) {
	t.Def.Match(schema)
	// Both sides of remoteIndexes count the columns first and then the tags, so skip the columns.
	for i, from := range t.Def.remoteIndexes[len(schema.All()):] {
		if from < 0 {
			continue
		}
		if tag := t.Tags[from-len(t.Def.Schema.All())]; tag.newerThan(tags[i]) && catalog.CheckTag(schema.Tags()[i], tag.Value) == nil {
			tags[i], changed = tag, true
		}
	}
	return changed
}

// newerThan reports whether t wins over o. As in rows, the values break a tie between versions.
func (t TagState) newerThan(o TagState) bool {
	if t.Version != o.Version {
		return t.Version.NewerThan(o.Version)
	}
	return t.Value != o.Value && bytes.Compare(catalog.AppendValue(nil, t.Value), catalog.AppendValue(nil, o.Value)) > 0
}
