package query

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file answers the statements about the schema and tags of one table: DESCRIBE, SHOW CREATE
// TABLE and SHOW TAGS. The answer always comes from the leader of the table's vgroup, so it is never
// stale. An answer can take 2 MiB, so Engine.describing limits how many are built at once.

// describe answers DESCRIBE.
func (e *Engine) describe(ctx context.Context, c Call, q *sql.Describe) (*Result, error) {
	s := c.Session
	leave, err := access.Enter(ctx, e.describing, s, 1, "table metadata queries")
	if err != nil {
		return nil, err
	}
	defer leave()

	var schema route.Schema
	isView, err := e.isView(ctx, s, q.Table)
	if isView {
		schema, err = e.viewSchema(ctx, c, q.Table)
	} else if err == nil {
		schema, err = e.describedSchema(ctx, s, q.Table)
	}
	if err != nil {
		return nil, err
	}

	t := route.NewPart(varchar("field", sql.MaxName), varchar("type", 20), column("length", col.TypeInt), varchar("note", 12))
	for _, c := range schema.Columns {
		t.AddRow(text(c.Name), text(c.Type.String()), integer(int64(c.DisplayLength())), text(""))
	}
	for _, c := range schema.Tags {
		t.AddRow(text(c.Name), text(c.Type.String()), integer(int64(c.DisplayLength())), text("TAG"))
	}
	return ResultOf(t), nil
}

// TableSchema returns the schema of a table and the precision of its database. It requires the same
// right as DESCRIBE.
func (e *Engine) TableSchema(ctx context.Context, s access.Session, name sql.TableName) (schema route.Schema, p col.Precision, err error) {
	ctx, cancel := e.WithMaxWait(ctx)
	defer cancel()
	q := &sql.Describe{Table: name}
	err = e.router.RetryOnReroute(ctx, func() error {
		if err := e.access.Allow(ctx, s, q, q.Permissions()...); err != nil {
			return err
		}
		db, err := e.router.Database(ctx, s.DatabaseOf(name))
		if err != nil {
			return err
		}
		p = db.Options.TimeUnit()
		return access.WithGate(ctx, e.describing, s, "table metadata queries", func() (err error) {
			schema, err = e.describedSchema(ctx, s, name)
			return err
		})
	})
	return schema, p, err
}

// checkExists returns an error if the object of an sql.NoOp does not exist.
func (e *Engine) checkExists(ctx context.Context, s access.Session, q *sql.NoOp) (err error) {
	var schema route.Schema
	if q.Object.Name != "" {
		schema, _, err = e.TableSchema(ctx, s, q.Object)
	} else if q.Object.Database != "" {
		_, err = e.router.Database(ctx, q.Object.Database)
	}

	hasTag := slices.ContainsFunc(schema.Tags, func(c col.Column) bool { return c.Name == q.Tag })
	if err == nil && q.Tag != "" && !hasTag {
		return sql.UnsupportedUse("an index on "+q.Tag, "only tags have an index, and "+q.Object.String()+" has no such tag")
	}
	return err
}

// describedSchema returns the columns and tags of a stored table or of a system table.
func (e *Engine) describedSchema(ctx context.Context, s access.Session, name sql.TableName) (route.Schema, error) {
	if s.DatabaseOf(name) == sql.InformationSchema {
		t, err := (&selection{Engine: e, session: s, parsed: &sql.Select{}}).systemTable(ctx, name)
		if err != nil {
			return route.Schema{}, err
		}
		return t.Schema, nil
	}
	db, err := e.router.Database(ctx, s.DatabaseOf(name))
	if err != nil {
		return route.Schema{}, err
	}
	return e.router.FetchSchema(ctx, db, route.ShardOf(name.Name, db.Groups), name.Name)
}

// showTable runs a SHOW about one table in that table's vgroup.
func (e *Engine) showTable(ctx context.Context, s access.Session, q *sql.Show) (*Result, error) {
	leave, err := access.Enter(ctx, e.describing, s, 1, "table metadata queries")
	if err != nil {
		return nil, err
	}
	defer leave()
	db, err := e.router.Database(ctx, s.DatabaseOf(q.Table))
	if err != nil {
		return nil, err
	}
	q.Table.Database = db.Name
	p, err := e.FetchPart(ctx, &route.Request{
		Group:    route.ShardOf(q.Table.Name, db.Groups),
		Database: db.Name,
		Time:     sql.TimeContext{Zone: s.Zone},
		Text:     q.String(),
		Parsed:   q,
	})
	if err != nil {
		return nil, err
	}
	return ResultOf(p), nil
}

// showTablePart is the leader's side of showTable. It answers from the catalog of v.
func showTablePart(v *vnode.Vnode, q *sql.Show) (*route.Part, error) {
	src, err := sourceOf(v, q.Table.Name)
	var t *route.Part
	switch {
	case err != nil:
		return nil, err
	case q.Kind == sql.ShowCreateStable && !src.isSuperTable():
		return nil, wrongTableError("%s is not a super table: use SHOW CREATE TABLE", src.Name)
	case q.Kind != sql.ShowTags:
		statement := createStatement(src)
		t = route.NewPart(varchar("Table", catalog.MaxNameBytes), varchar("Create Table", len(statement)))
		t.AddRow(text(src.Name), text(statement))
	case src.isSuperTable():
		return nil, wrongTableError("%s is a super table: use SHOW TABLE TAGS FROM %s", src.Name, q.Table)
	default:
		t = route.NewPart(systemTables["ins_tags"].columns...)
		listTags(catalogEntry{source: src, database: q.Table.Database}, t.AddRow)
	}
	return t, nil
}

// createStatement returns the CREATE statement for a table, formatted as TDengine tools expect.
func createStatement(src *source) string {
	declared := func(columns []col.Column) string {
		var list []string
		for _, c := range columns {
			list = append(list, "`"+c.Name+"` "+c.Declaration())
		}
		return strings.Join(list, ", ")
	}
	switch {
	case src.isSuperTable():
		return fmt.Sprintf("CREATE STABLE `%s` (%s) TAGS (%s)", src.Name, declared(src.Schema.All()), declared(src.Schema.Tags()))
	case src.Stable == nil:
		return fmt.Sprintf("CREATE TABLE `%s` (%s)", src.Name, declared(src.Schema.All())) + sql.TTLClause(src.Table.TTL.Days)
	}
	var names, values []string
	for i, tag := range src.Schema.Tags() {
		v := src.Schema.Tag(src.Table, i)
		value := tagText(v)
		if v.Type.Storage() == col.StoreBytes {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `"`
		}
		names, values = append(names, "`"+tag.Name+"`"), append(values, value)
	}
	return fmt.Sprintf("CREATE TABLE `%s` USING `%s` (%s) TAGS (%s)",
		src.Name, src.Stable.Name, strings.Join(names, ", "), strings.Join(values, ", ")) + sql.TTLClause(src.Table.TTL.Days)
}

// tagText formats v as an SQL literal without quotes.
func tagText(v col.Value) string {
	switch {
	case v.Type.Binary():
		return fmt.Sprintf(`\x%x`, v.Text)
	case v.Type.Storage() == col.StoreBytes:
		return v.Text
	}
	return v.SQL()
}
