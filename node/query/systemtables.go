package query

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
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
	columns []col.Column
	right   sql.Right                                    // required on the table that a row describes
	rows    func(t catalogEntry, add func(...col.Value)) // nil if the vgroups have no rows of the table
}

// catalogEntry is a table or super table with its database and vgroup.
type catalogEntry struct {
	*source
	database string
	group    id.Group
	columns  []col.Column // those that ins_columns lists
}

var (
	tableName    = varchar("table_name", catalog.MaxNameBytes)
	stableName   = varchar("stable_name", catalog.MaxNameBytes)
	viewName     = varchar("view_name", catalog.MaxNameBytes)
	topicName    = varchar("topic_name", catalog.MaxNameBytes)
	functionName = varchar("name", sql.MaxName)
	databaseName = varchar("db_name", sql.MaxDatabaseName)
	tableComment = varchar("table_comment", 1024) // always NULL, because COMMENT is not stored
	createTime   = column("create_time", col.TypeTimestamp)
)

// The columns of ins_columns.
var (
	aboutTable  = []col.Column{tableName, databaseName, varchar("table_type", 21)}
	aboutColumn = []col.Column{varchar("col_name", sql.MaxName), varchar("col_type", 32), column("col_length", col.TypeInt)}
)

var systemTables = map[string]systemTable{
	"ins_stables": {[]col.Column{
		stableName, databaseName, createTime, column("columns", col.TypeInt), column("tags", col.TypeInt),
	}, sql.RightDescribe, listStable},
	"ins_tables": {[]col.Column{
		tableName, databaseName, createTime, column("columns", col.TypeInt), stableName, column("vgroup_id", col.TypeInt),
		column("ttl", col.TypeInt), tableComment, varchar("type", 21),
	}, sql.RightDescribe, listTable},
	"ins_columns": {slices.Concat(aboutTable, aboutColumn), sql.RightDescribe, listColumns},
	"ins_tags": {[]col.Column{
		tableName, databaseName, stableName, varchar("tag_name", sql.MaxName), varchar("tag_type", 32), varchar("tag_value", 16<<10),
	}, sql.RightRead, listTags},
	"ins_views": {columns: []col.Column{ // see viewTable
		viewName, databaseName, createTime, varchar("query_sql", sql.MaxViewBytes), varchar("owner", 24),
	}},
	// There are no topics, user-defined functions or named indexes, but drivers and applications ask for them.
	"ins_topics": {columns: []col.Column{topicName, databaseName, createTime, varchar("sql", 2048)}},
	"ins_functions": {columns: []col.Column{
		functionName, varchar("comment", 4095), column("aggregate", col.TypeInt), varchar("output_type", 31), createTime,
		column("code_len", col.TypeInt), column("bufsize", col.TypeInt), varchar("func_language", 31),
	}},
	"ins_indexes": {columns: []col.Column{
		varchar("index_name", catalog.MaxNameBytes), databaseName, tableName, column("vgroup_id", col.TypeInt),
		createTime, varchar("column_name", sql.MaxName),
	}},
}

// nullColumns are further columns of TDengine, for properties that are not stored. The coordinator
// appends them, so they are not part of a page.
var nullColumns = map[string][]col.Column{
	"ins_stables": {
		column("last_update", col.TypeTimestamp), tableComment,
		varchar("watermark", 64), varchar("max_delay", 64), varchar("rollup", 128),
	},
	"ins_columns": {column("col_precision", col.TypeInt), column("col_scale", col.TypeInt), column("col_nullable", col.TypeInt)},
}

// kind returns the table type and the name of the super table, or NULL if there is none.
func (t catalogEntry) kind() (kind, superTable col.Value) {
	switch {
	case t.Table == nil:
		return text("SUPER_TABLE"), col.Value{}
	case t.Stable == nil:
		return text("NORMAL_TABLE"), col.Value{}
	}
	return text("CHILD_TABLE"), text(t.Stable.Name)
}

func listStable(t catalogEntry, add func(...col.Value)) {
	if t.Table == nil {
		add(text(t.Name), text(t.database), timeOrNull(t.Stable.Created),
			integer(int64(len(t.Schema.All()))), integer(int64(len(t.Schema.Tags()))))
	}
}

func listTable(t catalogEntry, add func(...col.Value)) {
	if kind, superTable := t.kind(); t.Table != nil {
		add(text(t.Name), text(t.database), timeOrNull(t.Table.Created), integer(int64(len(t.Schema.All()))),
			superTable, integer(int64(t.group)), integer(int64(t.Table.TTL.Days)), col.Value{}, kind)
	}
}

func listColumns(t catalogEntry, add func(...col.Value)) {
	kind, _ := t.kind()
	for _, c := range t.columns {
		name, declaration, length := describeColumn(c)
		add(text(t.Name), text(t.database), kind, name, declaration, length)
	}
}

// describeColumn returns the values of aboutColumn.
func describeColumn(c col.Column) (name, declaration, length col.Value) {
	return text(c.Name), text(c.Declaration()), integer(int64(storedLength(c)))
}

// selectColumns sets the columns of entries. ins_columns has a row for each column of each child table, which
// may be hundreds of millions. So the conditions on tables and those on columns are first applied separately.
func selectColumns(ctx context.Context, env *expr.Env, entries []catalogEntry, where sql.Expr) error {
	tables := route.NewPart(aboutTable...)
	for _, t := range entries {
		kind, _ := t.kind()
		tables.AddRow(text(t.Name), text(t.database), kind)
	}
	rows, err := matchingRows(ctx, env, tables, where)
	bySchema := map[*catalog.Schema][]col.Column{}
	for i := 0; i < len(rows) && err == nil; i++ {
		t := &entries[rows[i]]
		if _, known := bySchema[t.Schema]; !known {
			bySchema[t.Schema], err = matchingColumns(ctx, env, t.Schema, where)
		}
		t.columns = bySchema[t.Schema]
	}
	return err
}

// matchingColumns returns the columns of s that may meet a condition on ins_columns.
func matchingColumns(ctx context.Context, env *expr.Env, s *catalog.Schema, where sql.Expr) (columns []col.Column, _ error) {
	if where == nil || !s.HasManyColumns() {
		return s.All(), nil
	}
	described := route.NewPart(aboutColumn...)
	for _, c := range s.All() {
		described.AddRow(describeColumn(c))
	}
	rows, err := matchingRows(ctx, env, described, where)
	if len(rows) == described.Rows {
		return s.All(), err
	}
	for _, row := range rows {
		columns = alloc.Append(env.Memory, columns, s.All()[row])
	}
	return columns, err
}

// matchingRows is like filterPart, but returns the numbers of the rows.
func matchingRows(ctx context.Context, env *expr.Env, p *route.Part, where sql.Expr) ([]int64, error) {
	scratch := *env
	scratch.Memory = env.Memory.Fork(ctx)
	defer scratch.Memory.Release()
	scratch.Memory.Charge(int64(p.Bytes()))
	numbers := col.Values{Column: column("", col.TypeBigInt), Ints: alloc.Make[int64](scratch.Memory, p.Rows)}
	for row := range numbers.Ints {
		numbers.Ints[row] = int64(row)
	}
	found, err := filterPart(ctx, scratch.Memory, &scratch, &route.Part{Columns: append(p.Columns, numbers), Rows: p.Rows}, where)
	if err != nil {
		return nil, err
	}
	return found.Columns[len(p.Columns)].Ints, nil
}

// storedLength returns the bytes that TDengine stores for a value of c, including a length of two bytes
// if that varies. The JDBC driver derives the declared length from it.
func storedLength(c col.Column) int {
	if c.Type == col.TypeNChar {
		return 4*c.Length + 2
	}
	return cmp.Or(c.Type.Width(), c.Length+2)
}

func listTags(t catalogEntry, add func(...col.Value)) {
	if t.Table == nil {
		return
	}
	for i, tag := range t.Schema.Tags() {
		v := t.Schema.Tag(t.Table, i)
		switch v.Type {
		case col.TypeNull:
		case col.TypeFloat: // TDengine prints these numbers of decimals
			v = text(strconv.FormatFloat(v.Float, 'f', 5, 64))
		case col.TypeDouble:
			v = text(strconv.FormatFloat(v.Float, 'f', 9, 64))
		default:
			v = text(tagText(v))
		}
		add(text(t.Name), text(t.database), text(t.Stable.Name), text(tag.Name), text(tag.Declaration()), v)
	}
}

// sourcesFrom returns the tables and super tables of v in name order, starting at a name.
func sourcesFrom(v *vnode.Vnode, name string) iter.Seq[*source] {
	return func(yield func(*source) bool) {
		stables := slices.DeleteFunc(slices.Clone(v.Stables()), func(s *catalog.Stable) bool { return s.Name < name })
		yieldStable := func() bool {
			s := stables[0]
			stables = stables[1:]
			return yield(&source{Name: s.Name, Stable: s, Schema: s.Schema()})
		}
		for t := range v.TablesFrom(name) {
			for len(stables) > 0 && stables[0].Name < t.Name {
				if !yieldStable() {
					return
				}
			}
			if !yield(&source{Name: t.Name, Table: t, Stable: t.Stable, Schema: t.Schema()}) {
				return
			}
		}
		for len(stables) > 0 && yieldStable() {
		}
	}
}

// pageColumns returns the columns of a page. The last one holds the name of the super table, for the
// permission check.
func (t systemTable) pageColumns() []col.Column {
	return append(slices.Clone(t.columns), varchar("", catalog.MaxNameBytes))
}

// maxPageEntries bounds the tables of one page, which may yield no rows.
const maxPageEntries = 4096

// catalogPage returns one page of a vgroup's rows of a system table. The alias in the fragment is the
// name of the vgroup's database.
func catalogPage(ctx context.Context, m *alloc.Allocator, v *vnode.Vnode, env *expr.Env, r *route.PageRequest) (*route.Page, error) {
	from := r.Fragment.From
	system, ok := systemTables[from.Table.Name]
	if !ok || system.rows == nil {
		return nil, sql.Unsupported(from.Table.String())
	}

	all, page := &route.Part{Columns: exec.NewBatch(env.Memory, system.pageColumns()).Columns}, &route.Page{}
	var entries []catalogEntry
	names := plan.ListedNames(env, r.Fragment.Where, system.columns[0])
	for src := range sourcesAmong(v, names, cmp.Or(r.After, &route.Position{}).Table) {
		if len(entries) == maxPageEntries {
			page.Next = &route.Position{Table: src.Name}
			break
		}
		env.Memory.Charge(alloc.Size[source](1))
		entries = alloc.Append(env.Memory, entries, catalogEntry{source: src, database: from.Alias, group: v.Group()})
	}

	if from.Table.Name == "ins_columns" {
		if err := selectColumns(ctx, env, entries, r.Fragment.Where); err != nil {
			return nil, err
		}
	}

	for _, t := range entries {
		if all.Rows > 0 && all.Bytes() >= r.Bytes {
			page.Next = &route.Position{Table: t.Name}
			break
		}
		_, superTable := t.kind()
		system.rows(t, func(values ...col.Value) { all.AddRow(append(values, superTable)...) })
	}

	found, err := filterPart(ctx, m, env, all, r.Fragment.Where)
	if err != nil {
		return nil, err
	}
	page.Columns, page.Rows = found.Columns, found.Rows
	return page, nil
}

// filterPart returns the rows of p that meet those of the conditions that use only its columns.
func filterPart(ctx context.Context, m *alloc.Allocator, env *expr.Env, p *route.Part, conditions ...sql.Expr) (*exec.Batch, error) {
	rows, err := plan.Filter(exec.Values(&exec.Batch{Columns: p.Columns, Rows: p.Rows}), env, conditions...)
	if err != nil {
		return nil, err
	}
	found := exec.NewBatch(m, rows.Columns)
	return found, rows.Run(ctx, m, func(b *exec.Batch) error {
		exec.Append(found, b, 0, b.Rows)
		return nil
	})
}

// systemTable returns a table of information_schema.
func (s *selection) systemTable(ctx context.Context, name sql.TableName) (*plan.Table, error) {
	system, ok := systemTables[name.Name]
	if !ok {
		return s.clusterTable(ctx, name)
	}
	if name.Name == "ins_views" {
		return s.viewTable(), nil
	}
	columns := slices.Concat(system.columns, nullColumns[name.Name])
	return &plan.Table{Schema: route.Schema{Columns: columns}, List: func(conditions []sql.Expr) *exec.Node {
		return exec.NewNode("Scan "+name.String(), columns, func(ctx context.Context, m *alloc.Allocator, emit exec.Emit) error {
			// Skip the databases that the conditions exclude, without contacting their leaders.
			names, byName := route.NewPart(databaseName), map[string]meta.Database{}
			for _, db := range s.lister.Databases(s.session) {
				if db.Ready && system.rows != nil {
					names.AddRow(text(db.Name))
					byName[db.Name] = db
				}
			}
			found, err := filterPart(ctx, m, &s.env, names, conditions...)
			for row := 0; err == nil && row < found.Rows; row++ {
				err = s.readCatalog(ctx, name, byName[found.Columns[0].Value(row).Text], conditions, emit)
			}
			return err
		})
	}}, nil
}

// readCatalog emits the catalog rows of db that the user may see.
func (s *selection) readCatalog(ctx context.Context, name sql.TableName, db meta.Database, conditions []sql.Expr, emit exec.Emit) error {
	system, u := systemTables[name.Name], s.access.UserOf(s.session)
	if !u.MayRead(db.Name, "", "") {
		// Leaders would evaluate the conditions on hidden rows too, and their duration would reveal the values.
		conditions = nil
	}

	m := s.env.Memory.Fork(ctx)
	defer m.Release()
	fragment, visible := plan.SystemFragment(name, conditions), exec.NewBatch(m, system.columns)
	nulls := exec.NewBatch(m, nullColumns[name.Name])
	fragment.From.Alias = db.Name

	for _, g := range db.Groups {
		pages := exec.Gather(&exec.Leaf{Columns: system.pageColumns()}, []exec.Fetch{s.fetcher(db, g, s.pageRequest(fragment))})
		err := pages.Run(ctx, m, func(b *exec.Batch) error {
			exec.Reset(visible)
			for row := range b.Rows {
				table, superTable := b.Columns[0].Value(row).Text, b.Columns[len(system.columns)].Value(row).Text
				// Every vgroup lists a super table. Keep only the rows of the one that it hashes to.
				if route.ShardOf(table, db.Groups) == g && access.Granted(&u, system.right, db.Name, table, superTable) {
					exec.Append(visible, b, row, row+1)
				}
			}

			exec.Reset(nulls)
			for i := range nulls.Columns {
				nulls.Columns[i].AppendNulls(visible.Rows)
			}
			return emit(&exec.Batch{Columns: slices.Concat(visible.Columns, nulls.Columns), Rows: visible.Rows})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
