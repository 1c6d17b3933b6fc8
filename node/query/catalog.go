package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// catalog is a table of information_schema whose rows the vgroups have. They pick by the
// condition, page by page; the host that knows the client picks by its rights.
type catalog struct {
	columns []sql.Column
	right   sql.Right // on the table that a row is about
	rows    func(of listed, add func(...sql.Value))
}

// listed is a table or super table, and where it is.
type listed struct {
	*source
	database string
	group    id.Group
}

var (
	tableName    = varchar("table_name", vnode.MaxNameBytes)
	stableName   = varchar("stable_name", vnode.MaxNameBytes)
	databaseName = varchar("db_name", sql.MaxDatabaseName)
	createTime   = column("create_time", sql.TypeTimestamp)
)

var catalogs = map[string]catalog{
	"ins_stables": {[]sql.Column{
		stableName, databaseName, createTime, column("columns", sql.TypeInt), column("tags", sql.TypeInt),
	}, sql.RightSee, listStable},
	"ins_tables": {[]sql.Column{
		tableName, databaseName, createTime, column("columns", sql.TypeInt), stableName, column("vgroup_id", sql.TypeInt), varchar("type", 21),
	}, sql.RightSee, listTable},
	"ins_columns": {[]sql.Column{
		tableName, databaseName, varchar("table_type", 21), varchar("col_name", 64), varchar("col_type", 32), column("col_length", sql.TypeInt),
	}, sql.RightSee, listColumns},
	"ins_tags": {[]sql.Column{
		tableName, databaseName, stableName, varchar("tag_name", 64), varchar("tag_type", 32), varchar("tag_value", 16<<10),
	}, sql.RightRead, listTags},
}

// kind is what a table is, and of which super table; NULL if of none.
func (t listed) kind() (kind, of sql.Value) {
	switch {
	case t.table == nil:
		return text("SUPER_TABLE"), of
	case t.stable == nil:
		return text("NORMAL_TABLE"), of
	}
	return text("CHILD_TABLE"), text(t.stable.Name)
}

func listStable(t listed, add func(...sql.Value)) {
	if t.table == nil {
		add(text(t.name), text(t.database), milliseconds(t.stable.Created), integer(int64(len(t.schema.All()))), integer(int64(len(t.tags()))))
	}
}

func listTable(t listed, add func(...sql.Value)) {
	if kind, of := t.kind(); t.table != nil {
		add(text(t.name), text(t.database), milliseconds(t.table.Created), integer(int64(len(t.schema.All()))), of, integer(int64(t.group)), kind)
	}
}

func listColumns(t listed, add func(...sql.Value)) {
	kind, _ := t.kind()
	for _, c := range t.schema.All() {
		add(text(t.name), text(t.database), kind, text(c.Name), text(c.Declaration()), integer(int64(c.Length)))
	}
}

func listTags(t listed, add func(...sql.Value)) {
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

// sourcesAfter is the tables and super tables of a replica whose names follow one, by name.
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

// catalogPart is a page of a vgroup's rows. Each ends with the super table of its table.
func catalogPart(ctx context.Context, v *vnode.Vnode, r *request, q *sql.Select) (*part, error) {
	c, ok := catalogs[q.From.Table.Name]
	if !ok {
		return nil, unsupported(q.From.Table.String())
	}
	k := &compiler{moment: r.moment, gone: goneOf(ctx)}
	row, found := k.sieve(q, c.columns), newTable(append(slices.Clone(c.columns), stableName)...)
	for _, src := range sourcesAfter(v, cmp.Or(r.after, &place{}).table) {
		t := listed{&src, r.database, v.Group()}
		c.rows(t, func(values ...sql.Value) {
			if _, of := t.kind(); ctx.Err() == nil && row.passes(values...) {
				found.add(append(values, of)...)
			}
		})
		if found.bytes() >= pageBytes {
			found.more = &place{table: t.name}
			break
		}
	}
	return found, inTime(ctx, nil)
}

// readCatalog adds the rows of one database that an account may see to a list.
func (e *Engine) readCatalog(ctx context.Context, c catalog, db mnode.Database, r request, to *listing) error {
	u := e.userOf(to.session)
	r.database = db.Name
	for groups := db.Groups; len(groups) > 0; {
		r.group = groups[0]
		p, err := e.part(ctx, &r)
		if err != nil {
			return err
		}
		if len(p.columns) != len(c.columns)+1 {
			return errPart
		}
		err = to.add(ctx, p, func(row []sql.Value) bool { // every vgroup has the super tables
			return shardOf(row[0].Text, db.Groups) == r.group && granted(&u, c.right, db.Name, row[0].Text, row[len(c.columns)].Text)
		})
		if err != nil {
			return err
		}
		if r.after = p.more; p.more == nil {
			groups = groups[1:]
		}
	}
	return nil
}
