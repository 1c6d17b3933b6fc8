package query

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/query/show"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// This file defines the tables of information_schema that describe the cluster. Each has the rows of
// a SHOW statement, and needs the same right. SHOW uses the words of TDengine 2, whereas only
// TDengine 3 has information_schema, so some columns and roles are renamed.

var clusterTables = map[string]sql.ShowKind{
	"ins_databases": sql.ShowClusterDatabases, "ins_users": sql.ShowUsers, "ins_user_privileges": sql.ShowGrants,
	"ins_dnodes": sql.ShowDnodes, "ins_mnodes": sql.ShowMnodes, "ins_vgroups": sql.ShowVgroups, "ins_cluster": sql.ShowCluster,
	"ins_vnodes": sql.ShowVnodes, "ins_dnode_variables": sql.ShowDnodeVariables, "ins_replication_sites": sql.ShowReplicationSites,
	"ins_streams": sql.ShowStreams,
}

var renamedColumns = map[string]string{"end_point": "endpoint", "offline reason": "note", "vgId": "vgroup_id"}

// systemTableNames returns the sorted names of all tables of information_schema.
func systemTableNames() []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(clusterTables)), maps.Keys(systemTables))
	slices.Sort(names)
	return names
}

// showSystemTables answers SHOW TABLES and SHOW STABLES for information_schema.
func showSystemTables(ctx context.Context, q *sql.Show) (*Result, error) {
	if q.Kind == sql.ShowStables {
		return ResultOf(route.NewPart(stableName)), nil
	}
	t := route.NewPart(tableName)
	for _, name := range systemTableNames() {
		if !q.Child && (q.Like == "" || expr.Like(name, q.Like, exec.CancelCheck(ctx))) {
			t.AddRow(text(name))
		}
	}
	return ResultOf(t), context.Cause(ctx)
}

// clusterTable returns one of clusterTables, with its current rows.
func (s *selection) clusterTable(ctx context.Context, name sql.TableName) (*plan.Table, error) {
	q := &sql.Show{Kind: clusterTables[name.Name]}
	if q.Kind == 0 {
		return nil, &sql.Error{
			Code: errcode.NotSupported,
			Text: sql.UnsupportedWord(name.String(), name.Name).Error() + sql.Suggest(name.Name, systemTableNames()),
		}
	}
	if err := s.access.Allow(ctx, s.session, selectOf(s.parsed), q.Permissions()...); err != nil {
		return nil, err
	}
	session := s.session
	session.Database = "" // SHOW VGROUPS would list only the default database
	shown, err := s.run(ctx, Call{Session: session, Release: func() {}, parsed: q})
	if err != nil {
		return nil, err
	}
	p := inVersion3Terms(q.Kind, &route.Part{Columns: shown.Columns, Rows: shown.Rows})
	t := &plan.Table{Schema: route.Schema{Columns: route.Declarations(p.Columns)}}
	t.List = func([]sql.Expr) *exec.Node { return exec.Values(&exec.Batch{Columns: p.Columns, Rows: p.Rows}) }
	s.env.Memory.Charge(int64(p.Bytes()))
	return t, nil
}

// inVersion3Terms converts the result of a SHOW statement to a table of information_schema.
func inVersion3Terms(kind sql.ShowKind, shown *route.Part) *route.Part {
	columns := route.Declarations(shown.Columns)
	for i, c := range columns {
		columns[i].Name = cmp.Or(renamedColumns[c.Name], c.Name)
	}
	if kind == sql.ShowMnodes {
		columns = append(columns, varchar("status", 9))
	}

	p := route.NewPart(columns...)
	for _, row := range shown.AllRows() {
		if kind == sql.ShowDnodes && row[0].Int == 0 { // the arbitrator is not a dnode
			continue
		}
		status := text("ready")
		for i, v := range row {
			if name := columns[i].Name; name == "role" || strings.HasSuffix(name, "_status") {
				row[i].Text = show.Version3Role(v.Text)
				if v.Text == "offline" {
					status = v
				}
			}
		}
		p.AddRow(append(slices.Clip(row), status)...) // only ins_mnodes has a column for status
	}
	return p
}
