package ingest

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
)

func TestSchemaCacheIsBounded(t *testing.T) {
	var c schemaCache
	wide := route.Schema{Columns: make([]sql.Column, 4096)}
	for g := range id.Group(1000) {
		c.put(schemaKey{group: g / 2}, cachedSchema{Schema: wide})
	}
	if got := len(c.entries) * len(wide.Columns); got != maxCachedColumns {
		t.Errorf("%d columns are kept, want %d", got, maxCachedColumns)
	}
}
