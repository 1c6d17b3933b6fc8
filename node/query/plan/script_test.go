package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// TestPlans runs the scripts in testdata; see testdata/README.md.
func TestPlans(t *testing.T) {
	datadriven.Walk(t, "testdata/plans", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd != "plan" {
				d.Fatalf(t, "unknown command %q", d.Cmd)
			}
			text, err := explain(t, d.Input)
			if refusal, ok := errors.AsType[*sql.Error](err); ok {
				return fmt.Sprintf("error 0x%04X: %s\n", uint16(refusal.Code), refusal.Text)
			}
			if err != nil {
				d.Fatalf(t, "not an *sql.Error: %v", err)
			}
			return text
		})
	})
}

var (
	meterColumns = []col.Column{
		{Name: "ts", Type: col.TypeTimestamp, Length: 8},
		{Name: "v", Type: col.TypeDouble, Length: 8},
		{Name: "state", Type: col.TypeInt, Length: 4},
		{Name: "serviced", Type: col.TypeTimestamp, Length: 8},
	}
	meterTags = []col.Column{{Name: "site", Type: col.TypeVarchar, Length: 16}, {Name: "line", Type: col.TypeInt, Length: 4}}

	schemas = map[string]route.Schema{
		"meters": {Columns: meterColumns, Tags: meterTags, Super: true},
		"m1":     {Columns: meterColumns, Tags: meterTags},
		"m2":     {Columns: meterColumns, Tags: meterTags},
	}
)

// explain returns the output of EXPLAIN for a query, with a description of the leaf below each scan.
func explain(t *testing.T, query string) (string, error) {
	parsed, err := sql.Parse(query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	q := parsed.(*sql.Select)
	env := &expr.Env{Time: sql.TimeContext{Now: time.UnixMilli(1_000_000), Zone: time.UTC}}
	leaves := map[string]string{} // by the text of the fragment
	tables := map[sql.TableName]*Table{}
	for _, name := range q.Tables() {
		schema := schemas[name.Name]
		schema.Merged = sql.HasWildcard(name.Database)
		open := func(fragment *sql.Select, groups route.Groups, leaf *exec.Leaf, _ bool) []exec.Fetch {
			checkLeaderAgrees(t, fragment, groups, env, schema, leaf)
			leaves[fragment.String()] = describeLeaf(leaf)
			return make([]exec.Fetch, 1) // EXPLAIN fetches nothing
		}
		tables[name] = &Table{Name: sql.TableName{Database: cmp.Or(name.Database, "d"), Name: name.Name}, Schema: schema, Open: open}
	}
	root, err := Build(q, env, tables)
	if err != nil {
		return "", err
	}
	var out strings.Builder
	err = exec.Explain(root, false).Run(t.Context(), nil, func(b *exec.Batch) error {
		for i := range b.Rows {
			// The caller of Build decides the number of requests.
			line := strings.Replace(b.Columns[0].Value(i).Text, "requests=1 ", "", 1)
			fmt.Fprintln(&out, line)
			if _, fragment, isScan := strings.Cut(line, "] "); isScan {
				fmt.Fprintf(&out, "%*s     leader: %s\n", strings.Index(line, "->"), "", leaves[fragment])
			}
		}
		return nil
	})
	return out.String(), err
}

// checkLeaderAgrees checks the package's invariant: a leader compiles the text of a fragment to the
// same leaf as the coordinator has.
func checkLeaderAgrees(t *testing.T, fragment *sql.Select, groups route.Groups, env *expr.Env, schema route.Schema, want *exec.Leaf) {
	received, err := sql.ParseFragment(fragment.String())
	if err != nil {
		t.Fatalf("%s: %v", fragment, err)
	}
	got, err := Leaf(received, groups, env, schema)
	if err != nil {
		t.Fatalf("%s: %v", fragment, err)
	}
	samePages := slices.Equal(got.Columns, want.Columns) && slices.Equal(got.Order, want.Order)
	if !samePages || describeLeaf(got) != describeLeaf(want) {
		t.Errorf("%s: the leader has %+v, and the coordinator %+v", fragment, got, want)
	}
}

// describeLeaf lists the decisions in a leaf that EXPLAIN does not show.
func describeLeaf(l *exec.Leaf) string {
	var parts []string
	add := func(applies bool, format string, args ...any) {
		if applies {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(l.DatabaseFilter != nil, "database filter")
	add(l.Names != nil, "tables %v", l.Names)
	for _, m := range l.TagMatches {
		add(true, "index on %s", m.Tag)
	}
	add(l.TableFilter != nil, "table filter")
	add(l.TagsOnly, "tags only")
	add(!l.TagsOnly, "columns %v", append([]string{"ts"}, l.Stored...))
	add(l.Range.From != allTime.From, "ts >= %d", l.Range.From)
	add(l.Range.To != allTime.To, "ts < %d", l.Range.To)
	add(l.Filter != nil, "row filter")
	add(l.Descending, "newest first")
	add(l.MergesTables, "merges tables")
	add(l.Aggregation != nil, "partial aggregates")
	add(l.EmptyGroups, "empty groups")
	add(l.FirstValues, "stops early")
	add(l.Limit > 0 && l.TopBy == nil, "limit %d", l.Limit)
	add(l.TopBy != nil, "top %d", l.Limit)
	return strings.Join(parts, ", ")
}
