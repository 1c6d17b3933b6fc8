package schemaless

import (
	"context"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file handles a full catalog (catalogMemory). A sender repeats a failed request unchanged, so one
// new series would block all its known ones. Points that need a new table, column or tag are therefore
// rejected, and the others are stored.

// shedNewSeries rejects the points of half of the tables that do not exist, rounded up, and returns the
// other points. Rejecting all would lock out a large batch even if most of the catalog is free.
// points must be grouped by table.
func (b *Batch) shedNewSeries(points []point, refusal error) ([]point, error) {
	var missing []string
	err := b.askLeaders(func(ctx context.Context, db meta.Database) (err error) {
		missing, err = b.missingTables(ctx, db, points)
		return err
	})
	if err != nil {
		return nil, err
	}
	if partial, ok := errors.AsType[*ingest.PartialError](refusal); ok {
		refusal = partial.Err
	}
	slices.Sort(missing)
	shed := missing[len(missing)/2:]
	for i, p := range points {
		if _, found := slices.BinarySearch(shed, b.chunk.tables[p.tableIndex].table); found {
			b.rejectPoint(&points[i], refusal)
		}
	}
	return slices.DeleteFunc(points, func(p point) bool { return p.layout == nil }), nil
}

// missingTables asks the leaders which tables of the points do not exist. The cache of series cannot
// answer that: it is empty after a restart, and still lists expired tables.
func (b *Batch) missingTables(ctx context.Context, db meta.Database, points []point) (missing []string, _ error) {
	byGroup := map[id.Group][]string{}
	for i, p := range points {
		if i == 0 || p.tableIndex != points[i-1].tableIndex {
			name := b.chunk.tables[p.tableIndex].table
			g := route.ShardOf(name, db.Groups)
			byGroup[g] = append(byGroup[g], name)
		}
	}
	for g, tables := range byGroup {
		some, err := b.w.config.Router.MissingTables(ctx, g, tables)
		if err != nil {
			return nil, err
		}
		missing = append(missing, some...)
	}
	return missing, nil
}
