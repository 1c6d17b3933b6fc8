package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file defines the tables of information_schema that describe user tables: ins_stables (super
// tables), ins_tables, ins_columns and ins_tags. Each vgroup's leader returns its rows in pages, in
// name order, and keeps no state between pages. A leader does not know the user, so readCatalog
// must remove the rows that the account may not see.

// systemTable is an information_schema table whose rows come from the vgroups. The vgroups filter
// by the WHERE clause and return pages; the host that received the statement filters by
// the user's permissions.
type systemTable struct {
	columns []sql.Column
	right   sql.Right // required on the table that a row describes
	rows    func(t catalogEntry, add func(...sql.Value))
}

// catalogEntry is a table or super table with its database and vgroup.
type catalogEntry struct {
	*source
	database string
	group    id.Group
}

var (
	tableName    = varchar("table_name", catalog.MaxNameBytes)
	stableName   = varchar("stable_name", catalog.MaxNameBytes)
	databaseName = varchar("db_name", sql.MaxDatabaseName)
	createTime   = column("create_time", sql.TypeTimestamp)
)

var systemTables = map[string]systemTable{
	"ins_stables": {[]sql.Column{
		stableName, databaseName, createTime, column("columns", sql.TypeInt), column("tags", sql.TypeInt),
	}, sql.RightDescribe, listStable},
	"ins_tables": {[]sql.Column{
		tableName, databaseName, createTime, column("columns", sql.TypeInt), stableName, column("vgroup_id", sql.TypeInt), varchar("type", 21),
	}, sql.RightDescribe, listTable},
	"ins_columns": {[]sql.Column{
		tableName, databaseName, varchar("table_type", 21), varchar("col_name", 64), varchar("col_type", 32), column("col_length", sql.TypeInt),
	}, sql.RightDescribe, listColumns},
	"ins_tags": {[]sql.Column{
		tableName, databaseName, stableName, varchar("tag_name", 64), varchar("tag_type", 32), varchar("tag_value", 16<<10),
	}, sql.RightRead, listTags},
}

// kind returns the table type and the name of the super table, or NULL if there is none.
func (t catalogEntry) kind() (kind, superTable sql.Value) {
	switch {
	case t.table == nil:
		return text("SUPER_TABLE"), sql.Value{}
	case t.stable == nil:
		return text("NORMAL_TABLE"), sql.Value{}
	}
	return text("CHILD_TABLE"), text(t.stable.Name)
}

func listStable(t catalogEntry, add func(...sql.Value)) {
	if t.table == nil {
		add(text(t.name), text(t.database), timeOrNull(t.stable.Created), integer(int64(len(t.schema.All()))), integer(int64(len(t.tags()))))
	}
}

func listTable(t catalogEntry, add func(...sql.Value)) {
	if kind, superTable := t.kind(); t.table != nil {
		add(text(t.name), text(t.database), timeOrNull(t.table.Created), integer(int64(len(t.schema.All()))), superTable, integer(int64(t.group)), kind)
	}
}

func listColumns(t catalogEntry, add func(...sql.Value)) {
	kind, _ := t.kind()
	for _, c := range t.schema.All() {
		add(text(t.name), text(t.database), kind, text(c.Name), text(c.Declaration()), integer(int64(c.Length)))
	}
}

func listTags(t catalogEntry, add func(...sql.Value)) {
	if t.table == nil {
		return
	}
	for i, tag := range t.tags() {
		v := t.schema.Tag(t.table, i)
		if !v.IsNull() {
			v = text(tagText(v))
		}
		add(text(t.name), text(t.database), text(t.stable.Name), text(tag.Name), text(tag.Declaration()), v)
	}
}

// sourcesAfter returns the tables and super tables of v that sort after name, in name order.
func sourcesAfter(v *vnode.Vnode, name string) (list []source) {
	for _, t := range v.Tables() {
		list = append(list, source{name: t.Name, table: t, stable: t.Stable, schema: t.Schema()})
	}
	for _, s := range v.Stables() {
		list = append(list, source{name: s.Name, stable: s, schema: s.Schema()})
	}
	list = slices.DeleteFunc(list, func(s source) bool { return s.name <= name })
	slices.SortFunc(list, func(a, b source) int { return cmp.Compare(a.name, b.name) })
	return list
}

// catalogPart returns one page of a vgroup's catalog rows. An extra last column holds the name
// of the super table, for the permission check.
func catalogPart(ctx context.Context, v *vnode.Vnode, r *route.Request, q *sql.Select) (*route.Part, error) {
	system, ok := systemTables[q.From.Table.Name]
	if !ok {
		return nil, sql.Unsupported(q.From.Table.String())
	}
	pl := &planner{expr.Compiler{Time: r.Time, Cancelled: cancelCheck(ctx)}}
	filter, found := pl.pushdownFilter(q, system.columns), route.NewPart(append(slices.Clone(system.columns), stableName)...)
	for _, src := range sourcesAfter(v, cmp.Or(r.After, &route.ScanPosition{}).Table) {
		t := catalogEntry{&src, r.Database, v.Group()}
		system.rows(t, func(values ...sql.Value) {
			if _, superTable := t.kind(); ctx.Err() == nil && filter.passes(values...) {
				found.AddRow(append(values, superTable)...)
			}
		})
		if found.Bytes() >= pageBytes {
			found.More = &route.ScanPosition{Table: t.name}
			break
		}
	}
	return found, causeOr(ctx, nil)
}

// readCatalog adds to a listing the catalog rows of db that the user may see.
func (e *Engine) readCatalog(ctx context.Context, system systemTable, db meta.Database, r route.Request, to *listing) error {
	u := e.access.UserOf(to.session)
	r.Database = db.Name
	for groups := db.Groups; len(groups) > 0; {
		r.Group = groups[0]
		p, err := e.fetchPart(ctx, &r)
		if err != nil {
			return err
		}
		if len(p.Columns) != len(system.columns)+1 {
			return route.ErrBadResponse
		}
		err = to.add(ctx, p, func(row []sql.Value) bool {
			// The first column is the table, and the extra last one is its super table.
			// Every vgroup lists a super table. Keep only the rows of the one that it hashes to.
			return route.ShardOf(row[0].Text, db.Groups) == r.Group && access.Granted(&u, system.right, db.Name, row[0].Text, row[len(system.columns)].Text)
		})
		if err != nil {
			return err
		}
		r.After = p.More
		if p.More == nil {
			groups = groups[1:]
		}
	}
	return nil
}
