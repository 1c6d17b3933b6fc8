package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// shape is the columns of a table, the timestamp first, and the tags of its
// super table.
type shape struct {
	id      vnode.Shape
	columns []sql.Column
	tags    []sql.Column
}

// columnsOf finds the columns of the table of an INSERT: in this host's replica
// if there is one, else, or if the replica does not know the table, at the
// master of the group. What a replica or the cache knows may be old.
func (e *Engine) columnsOf(ctx context.Context, db *mnode.Database, r *route, target *sql.Target) (shape, error) {
	if r.replica != nil {
		if s, ok := knownShape(r.replica, target); ok {
			return s, nil
		}
	}
	if _, ok := e.filledReplica(r.group); !ok {
		return e.cachedColumns(ctx, *db, r.group, target)
	}
	return e.askColumns(ctx, *db, r.group, target)
}

// askColumns asks the leader of group g for the columns of a table or, with USING, for
// those of the super table. It refuses a table that belongs elsewhere, so that the
// statement fails before any group has stored rows.
func (e *Engine) askColumns(ctx context.Context, db mnode.Database, g id.Group, target *sql.Target) (shape, error) {
	own, ownErr := e.askShape(ctx, db, g, target.Table.Name)
	if target.Using == nil {
		return own, ownErr
	}
	super, err := e.askShape(ctx, db, g, target.Using.Table.Name)
	if err != nil || ownErr != nil || own.id == super.id {
		return super, err
	}
	// A child has the shape of its super table, unless an ALTER ran between the two requests.
	if again, err := e.askShape(ctx, db, g, target.Table.Name); err == nil && again.id == own.id {
		return shape{}, vnode.OtherStableError(target.Table.Name, target.Using.Table.Name)
	}
	return super, nil
}

func knownShape(v *vnode.Vnode, target *sql.Target) (shape, bool) {
	if t := v.Table(target.Table.Name); t != nil {
		s := shapeFrom(t.Schema())
		return s, target.Using == nil || t.Stable != nil && t.Stable.Name == target.Using.Table.Name
	}
	if target.Using != nil {
		if st := v.Stable(target.Using.Table.Name); st != nil {
			return shapeFrom(st.Schema()), true
		}
	}
	return shape{}, false
}

func shapeFrom(s *vnode.Schema) shape { return shape{id: s.Shape(), columns: s.All(), tags: s.Tags()} }

// askShape asks the master of a group for the columns of a table.
func (e *Engine) askShape(ctx context.Context, db mnode.Database, g id.Group, table string) (shape, error) {
	describe := &sql.Describe{Table: sql.TableName{Database: db.Name, Name: table}}
	r := &request{group: g, database: db.Name, moment: sql.Moment{Zone: e.config.Zone}, text: describe.String(), parsed: describe}
	p, err := e.part(ctx, r)
	if err != nil {
		return shape{}, err
	}
	return shapeOf(p)
}

// shapeOf reads the answer of describePart: empty columns, the tags last.
func shapeOf(p *part) (shape, error) {
	if p.affected > int64(len(p.columns)) {
		return shape{}, errPart
	}
	firstTag := len(p.columns) - int(p.affected)
	return shape{id: p.made, columns: declarations(p.columns[:firstTag]), tags: declarations(p.columns[firstTag:])}, nil
}

// describePart answers with the columns of a table and no rows; affected is how
// many of them, at the end, are tags.
func (e *Engine) describePart(ctx context.Context, v *vnode.Vnode, name string) (*part, error) {
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	src, err := sourceOf(v, &sql.Source{Table: sql.TableName{Name: name}})
	if err != nil {
		return nil, err
	}
	columns := slices.Concat(src.schema.All(), src.tags())
	return &part{made: src.schema.Shape(), columns: newTable(columns...).columns, affected: int64(len(src.tags()))}, nil
}
