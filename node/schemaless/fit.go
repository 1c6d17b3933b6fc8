package schemaless

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file creates and widens super tables. Other requests, hosts and clusters may do so at the
// same time, and there is no lock. Each round reads the schema from its leader, plans the changes
// that the points need, and runs them. A lost race only causes another round.
//
// Invariant: points are rejected only in a round that needs no change. The reason is therefore in
// the stored schema, never in a plan.

// fitSchemas makes every point fit its super table, or rejects it.
func (b *Batch) fitSchemas(points []point) error {
	bySuperTable := map[string][]*point{}
	for i, p := range points {
		t := &b.chunk.tables[p.tableIndex]
		t.exists = false // it may have been dropped
		bySuperTable[t.superTable] = append(bySuperTable[t.superTable], &points[i])
	}
	for _, name := range slices.Sorted(maps.Keys(bySuperTable)) {
		if err := b.fitSchema(bySuperTable[name]); err != nil {
			return err
		}
	}
	return nil
}

// fitSchema is fitSchemas for the points of one super table.
func (b *Batch) fitSchema(points []*point) error {
	var overLimit []sql.Alteration
	var catalogFull error
	for range route.MaxAttempts {
		s, err := b.fetchSchema(b.chunk.tables[points[0].tableIndex].series)
		if err != nil {
			return err
		}
		s.learnLimits(overLimit)
		s.catalogFull = catalogFull
		misfits := b.plan(s, points, func(*point, error) {})
		changes := s.statements()
		if len(changes) == 0 {
			if misfits > 0 {
				b.plan(s, points, b.rejectPoint)
			}
			return nil
		}
		for _, q := range changes {
			err := b.w.run(b.ctx, b.session, q)
			if hasCodeOf(err, fault.ErrCatalogFull) {
				catalogFull = err
				break
			}
			if alter, ok := q.(*sql.AlterTable); ok && hasCodeOf(err, fault.ErrTableLimit) {
				overLimit = append(overLimit, alter.Alteration)
				break
			}
			if err != nil && !hasCodeOf(err, fault.ErrColumnExists, fault.ErrNotWider) {
				return err
			}
		}
	}
	return fault.ErrSchemaChanged
}

// fetchSchema returns the current schema of the super table of t, which need not exist. It checks
// the account's rights, because the reason for a rejection reveals the schema.
func (b *Batch) fetchSchema(t *series) (s *schema, err error) {
	engine := b.w.config.Engine
	err = b.askLeaders(func(ctx context.Context, db meta.Database) error {
		needs := sql.Permission{Right: sql.RightWrite, On: sql.TableName{Name: t.table}, Stable: t.superTable}
		if err := engine.Access().Allow(ctx, b.session, writeRequest, needs); err != nil {
			return err
		}
		stored, err := engine.Router().FetchSchema(ctx, db, route.ShardOf(t.superTable, db.Groups), t.superTable)
		if err != nil && !hasCodeOf(err, fault.ErrNoTable) {
			return err
		}
		s = newSchema(sql.TableName{Database: db.Name, Name: t.superTable}, stored, b.protocol.TimeColumn)
		return nil
	})
	return s, err
}

// plan extends s for each point in turn. It calls misfit for the points that s cannot hold, and
// returns their number.
func (b *Batch) plan(s *schema, points []*point, misfit func(*point, error)) (misfits int) {
	var tags, fields []sql.Column
	for i, p := range points {
		if i == 0 || p.tableIndex != points[i-1].tableIndex {
			tags = tags[:0]
			names, values := b.chunk.tables[p.tableIndex].tags()
			for n, v := range values {
				tags = append(tags, sql.Column{Name: names[n], Type: v.Type, Length: lengthOf(v.Type, []byte(v.Text))})
			}
		}
		err := b.renameFields(p, func(c sql.Column) bool {
			return s.tags.has(c.Name) || catalog.IndexOf(tags, c.Name) >= 0 || c.Name == placeholderTag
		})
		if err == nil {
			fields = append(fields[:0], p.layout.columns...)
			for n, c := range fields {
				if c.Type.Storage() == sql.StoreBytes {
					fields[n].Length = lengthOf(c.Type, b.chunk.text(b.chunk.values[int(p.values)+n]))
				}
			}
			err = s.extend(fields, tags)
		}
		if err != nil {
			misfits++
			misfit(p, err)
		}
	}
	return misfits
}

// renameFields appends "_field" to the fields of p that have the name of a tag, which SQL forbids.
func (b *Batch) renameFields(p *point, isTag func(sql.Column) bool) error {
	if !slices.ContainsFunc(p.layout.columns, isTag) {
		return nil
	}
	fields := make([]Field, len(p.layout.columns))
	for i, c := range p.layout.columns {
		if isTag(c) {
			c.Name += "_field"
		}
		fields[i] = Field{Key: []byte(c.Name), Type: c.Type, Null: p.layout.nulls.Get(i)}
	}
	l, err := b.chunk.layoutOf(fields)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(l.columns, isTag); i >= 0 {
		return fmt.Errorf("%q is both a tag and a field", l.columns[i].Name)
	}
	p.layout = l
	return nil
}
