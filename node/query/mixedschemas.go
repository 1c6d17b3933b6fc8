package query

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// A vgroup that serves only reads, as with DEGRADE NEVER, cannot add the columns and tags that a
// collector adds to the others. The last attempt of a query therefore plans with the widest schema,
// and asks each vgroup for NULL in place of the columns that it lacks.

// missingColumns lists the columns and tags of a super table that each vgroup lacks.
type missingColumns map[id.Group][]col.Column

// uniteSchemas gives the super table t the columns and tags of all vgroups.
func (s *selection) uniteSchemas(ctx context.Context, db meta.Database, t *plan.Table) (missingColumns, error) {
	t.Schema = route.Schema{Columns: t.Columns, Tags: t.Tags, Super: t.Super} // it will differ from the local schema
	columnCounts, tagCounts := map[id.Group]int{}, map[id.Group]int{}
	for _, g := range db.Groups {
		other, err := s.fetchSchema(ctx, db, g, t.Name.Name)
		if err != nil {
			return nil, err
		}
		if t.Columns, err = uniteColumns(t.Columns, other.Columns); err != nil {
			return nil, err
		}
		if t.Tags, err = uniteColumns(t.Tags, other.Tags); err != nil {
			return nil, err
		}
		columnCounts[g], tagCounts[g] = len(other.Columns), len(other.Tags)
	}
	missing := missingColumns{}
	for _, g := range db.Groups {
		missing[g] = slices.Concat(t.Columns[columnCounts[g]:], t.Tags[tagCounts[g]:])
	}
	return missing, nil
}

// uniteColumns returns the longer list, with the greater length of each column. It returns
// exec.ErrAltered if the lists differ by more than added and widened columns.
func uniteColumns(a, b []col.Column) ([]col.Column, error) {
	if len(a) < len(b) {
		a, b = b, a
	}
	united := slices.Clone(a)
	for i, c := range b {
		if c.Name != a[i].Name || c.Type != a[i].Type || c.Scale != a[i].Scale {
			return nil, exec.ErrAltered
		}
		united[i].Length = max(c.Length, a[i].Length)
	}
	return united, nil
}

// withNulls returns a fragment whose select list has NULL in place of the given columns.
func withNulls(fragment *sql.Select, columns []col.Column) *sql.Select {
	if len(columns) == 0 {
		return fragment
	}
	nulls := map[string]sql.Expr{}
	for _, c := range columns {
		nulls[c.Name] = &sql.Call{Name: "cast", Args: []sql.Expr{&sql.Literal{}}, Type: c}
	}
	changed := *fragment
	changed.Items = slices.Clone(fragment.Items)
	for i, item := range fragment.Items {
		changed.Items[i].Expr = sql.Rewrite(item.Expr, func(e sql.Expr) sql.Expr {
			if ref, ok := e.(*sql.Ref); ok {
				return nulls[ref.Name]
			}
			return nil
		})
	}
	return &changed
}
