package ingest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

func TestSchemaCacheIsBounded(t *testing.T) {
	var c schemaCache
	wide := route.Schema{Columns: make([]col.Column, 4096)}
	for g := range id.Group(1000) {
		c.put(schemaKey{group: g / 2}, cachedSchema{Schema: wide})
	}
	if got := len(c.entries) * len(wide.Columns); got != maxCachedColumns {
		t.Errorf("%d columns are kept, want %d", got, maxCachedColumns)
	}
}

// The children of a super table share its entry, so evicting one child refreshes them all.
func TestSchemaCacheSharesSuperTable(t *testing.T) {
	var c schemaCache
	child, sibling, plain := schemaKey{2, "a", false}, schemaKey{2, "b", false}, schemaKey{2, "plain", false}
	c.put(schemaKey{2, "st", true}, cachedSchema{Schema: route.Schema{Hash: 7}})
	c.put(child, cachedSchema{superTable: "st"})
	c.put(sibling, cachedSchema{superTable: "st"})
	c.put(plain, cachedSchema{Schema: route.Schema{Hash: 8}})
	if s, ok := c.get(sibling); !ok || s.Hash != 7 {
		t.Errorf("got %+v, %t, want the schema of the super table", s, ok)
	}
	c.evict(child)
	for key, want := range map[schemaKey]bool{child: false, sibling: false, plain: true} {
		if _, ok := c.get(key); ok != want {
			t.Errorf("%s is cached: %t, want %t", key.table, ok, want)
		}
	}
}

func TestOnlyStaleSchemasAreRetried(t *testing.T) {
	for err, want := range map[error]bool{fault.ErrSchemaChanged: true, route.NoTableError("t"): true, fault.ErrOutOfRange: false} {
		if isStaleError(err) != want {
			t.Errorf("%v is stale: %t, want %t", err, !want, want)
		}
	}
}
