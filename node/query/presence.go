package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file asks each vgroup which columns of its super tables have a sample; see exec.PresencePage.
// The request is a fragment that reads presenceTable, and whose condition is a time range in milliseconds.

// presenceTable exists only in fragments. A leader that does not know it answers "not supported".
var presenceTable = sql.TableName{Database: sql.InformationSchema, Name: "present_samples"}

var presenceTime = column("ts", col.TypeTimestamp)

// A SampledTable is a vgroup's share of a super table.
type SampledTable struct {
	Name    string
	Schema  route.Schema // only the names and types of the columns and tags
	Sampled []string     // the columns that have a sample
}

// FindSamples searches the super tables for samples between two times in milliseconds, inclusive. It calls visit for
// each super table in each vgroup; visit must not keep the slices of its argument. The search is quick, but may be incomplete:
// it returns the super tables that may have further samples.
func (t *Task) FindSamples(ctx context.Context, from, to int64, visit func(*SampledTable) error) (unsearched map[string]bool, _ error) {
	unsearched = map[string]bool{}
	t.Memory.Charge(alloc.Size[string](2 * len(t.SuperTables)))

	// Leaders search all super tables, and the duration would reveal something about the hidden ones.
	if t.engine.access.UserOf(t.session).MayRead(t.session.Database, "", "") {
		return unsearched, t.readPresence(ctx, from, to, unsearched, visit)
	}
	for _, name := range t.SuperTables {
		unsearched[name] = true
	}
	return unsearched, nil
}

// readPresence is FindSamples for a user that may read the whole database.
func (t *Task) readPresence(ctx context.Context, from, to int64, unsearched map[string]bool, visit func(*SampledTable) error) error {
	ts := &sql.Ref{Name: presenceTime.Name}
	q := plan.SystemFragment(presenceTable, []sql.Expr{
		&sql.Binary{Op: sql.OpGe, X: ts, Y: &sql.Literal{Value: integer(from)}},
		&sql.Binary{Op: sql.OpLt, X: ts, Y: &sql.Literal{Value: integer(to + 1)}},
	})
	q.Items = []sql.Item{{Expr: ts}}

	var table SampledTable // its rows may continue on the next page
	return t.read(ctx, &selection{parsed: q, findsSamples: true}, func(page *Result) error {
		for row := range page.Rows {
			c := col.Column{Name: page.Columns[0].Value(row).Text, Type: col.Type(page.Columns[1].Ints[row])}
			switch exec.Presence(page.Columns[2].Ints[row]) {
			case exec.ColumnWithValue:
				table.Schema.Columns, table.Sampled = append(table.Schema.Columns, c), append(table.Sampled, c.Name)
			case exec.OtherColumn:
				table.Schema.Columns = append(table.Schema.Columns, c)
			case exec.TagColumn:
				table.Schema.Tags = append(table.Schema.Tags, c)
			case exec.UnsearchedTable:
				unsearched[c.Name] = true
			case exec.SearchedTable:
				if len(table.Schema.Columns) == 0 {
					return route.ErrBadResponse
				}
				table.Name = c.Name
				if err := visit(&table); err != nil {
					return err
				}
				table.Schema.Columns, table.Schema.Tags, table.Sampled = table.Schema.Columns[:0], table.Schema.Tags[:0], table.Sampled[:0]
			default:
				return route.ErrBadResponse
			}
		}
		return nil
	})
}

// planPresence returns the operators of Task.FindSamples.
func (s *selection) planPresence(ctx context.Context) (*exec.Node, error) {
	db, err := s.router.Database(ctx, s.session.Database)
	if err != nil {
		return nil, err
	}
	var fetches []exec.Fetch
	for _, g := range db.Groups {
		fetches = append(fetches, s.fetcher(db, g, s.pageRequest(selectOf(s.parsed))))
	}
	return exec.Gather(&exec.Leaf{Columns: exec.PresenceColumns}, fetches), nil
}

// presencePage returns one page of a vgroup's rows of presenceTable.
func presencePage(ctx context.Context, m *alloc.Allocator, v *vnode.Vnode, env *expr.Env, r *route.PageRequest) (*route.Page, error) {
	env.Precision = col.Millisecond
	leaf, err := plan.Leaf(r.Fragment, route.GroupsOfRows, env, route.Schema{Columns: []col.Column{presenceTime}})
	if err != nil {
		return nil, err
	}
	times := block.Range{From: samples.Timestamp(leaf.Range.From, v.Precision()), To: samples.Timestamp(leaf.Range.To, v.Precision())}
	return exec.PresencePage(ctx, m, v, r, times, samples.IsValue)
}
