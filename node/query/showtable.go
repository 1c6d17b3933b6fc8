package query

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// What tables are, without their rows: SHOW CREATE TABLE, SHOW TAGS and SELECT TAGS.

// showTable asks the vgroup of one table about it.
func (e *Engine) showTable(ctx context.Context, s Session, q *sql.Show) (*Result, error) {
	leave, err := enter(ctx, e.describing, s, 1, "descriptions of tables")
	if err != nil {
		return nil, err
	}
	defer leave()
	db, err := e.database(ctx, inDatabase(s, q.Table))
	if err != nil {
		return nil, err
	}
	q.Table.Database = db.Name
	p, err := e.part(ctx, &request{group: shardOf(q.Table.Name, db.Groups), database: db.Name, moment: sql.Moment{Zone: s.Zone}, text: q.String(), parsed: q})
	if err != nil {
		return nil, err
	}
	return p.result(), nil
}

func showTablePart(v *vnode.Vnode, q *sql.Show) (*part, error) {
	src, err := sourceOf(v, &sql.Source{Table: q.Table})
	var t *part
	switch {
	case err != nil:
		return nil, err
	case q.Kind == sql.ShowCreateStable && src.table != nil:
		return nil, wrongTable("%s is no super table: use SHOW CREATE TABLE", src.name)
	case q.Kind != sql.ShowTags:
		statement := creation(src)
		t = newTable(varchar("Table", vnode.MaxNameBytes), varchar("Create Table", len(statement)))
		t.add(text(src.name), text(statement))
	case src.table == nil:
		return nil, wrongTable("%s is a super table: use SHOW TABLE TAGS FROM %s", src.name, q.Table)
	default:
		t = newTable(catalogs["ins_tags"].columns...)
		listTags(listed{source: src, database: q.Table.Database}, t.add)
	}
	return t, nil
}

// creation is the statement that makes a table, spelt as tools of this dialect expect it.
func creation(src *source) string {
	declared := func(columns []sql.Column) string {
		var list []string
		for _, c := range columns {
			list = append(list, "`"+c.Name+"` "+c.Declaration())
		}
		return strings.Join(list, ", ")
	}
	switch {
	case src.table == nil:
		return fmt.Sprintf("CREATE STABLE `%s` (%s) TAGS (%s)", src.name, declared(src.schema.All()), declared(src.tags()))
	case src.stable == nil:
		return fmt.Sprintf("CREATE TABLE `%s` (%s)", src.name, declared(src.schema.All()))
	}
	var names, values []string
	for i, tag := range src.tags() {
		v := src.schema.Tag(src.table, i)
		value := tagText(v)
		if v.Type.Storage() == sql.StoreBytes {
			value = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `"`
		}
		names, values = append(names, "`"+tag.Name+"`"), append(values, value)
	}
	return fmt.Sprintf("CREATE TABLE `%s` USING `%s` (%s) TAGS (%s)", src.name, src.stable.Name, strings.Join(names, ", "), strings.Join(values, ", "))
}

// tagText is a value as a statement has it, without quotes.
func tagText(v sql.Value) string {
	switch {
	case v.Type == sql.TypeVarBinary:
		return fmt.Sprintf(`\x%x`, v.Text)
	case v.Type.Storage() == sql.StoreBytes:
		return v.Text
	}
	return v.SQL()
}

// checkTags refuses a SELECT TAGS that looks at rows.
func (p *rowPlan) checkTags() error {
	if p.scope.perRow || len(p.scope.columns)+len(p.where.rows) > 0 || p.where.span != (vnode.Range{From: math.MinInt64, To: math.MaxInt64}) {
		return wrongTable("SELECT TAGS takes tags and tbname only: for columns, leave TAGS out")
	}
	return nil
}

// scan is Vnode.Scan. For SELECT TAGS each table has one row, at time zero.
func (p *rowPlan) scan(ctx context.Context, v *vnode.Vnode, r vnode.ScanRequest, take vnode.Yield) error {
	if !p.tags {
		return v.Scan(ctx, r, take)
	}
	if r.Range.From > 0 || r.Range.To <= 0 { // the rest of the last table of a page
		return nil
	}
	tables, row := []*vnode.Table{p.src.table}, &sql.Rows{Timestamps: []int64{0}}
	if p.src.table == nil {
		tables = v.Children(p.src.stable)
	}
	for _, t := range tables {
		if ctx.Err() != nil || r.Tables != nil && !r.Tables(t) {
			continue
		}
		if err := take(t, row); err != nil {
			return err
		}
	}
	return inTime(ctx, nil)
}
