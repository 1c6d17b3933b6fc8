package query

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file is the vgroup leader's side of a non-aggregate SELECT: it compiles a rowPlan and scans
// one page of rows. The leader keeps no state between pages. Each request compiles the plan again
// and resumes after a ScanPosition, so tables must be scanned in name order.
//
// For example, SELECT v FROM meters ORDER BY w LIMIT 10 returns the columns v and w. Column w is
// hidden: the coordinator, the host that received the statement, sorts by it and then removes it.
// The leader drops all but the 10 first-sorting rows of a page, because no other row can be in the
// result. The coordinator applies the final order and limits to the pages of all vgroups.

// pageBytes is the approximate size of one page of rows from a vgroup.
const pageBytes = 1 << 20

// rowPlan is a compiled non-aggregate query for one vgroup.
type rowPlan struct {
	src           *source // the FROM clause
	where         *where
	scope         *rowScope // the table columns that the scan must read
	out           []output  // the selected columns, then hidden partition keys and sort keys
	sortKeys      []sortKey // the sort keys in out; empty if no sort is needed
	distinct      bool
	tagsOnly      bool             // SELECT TAGS, which returns one row for each table
	scanOrdered   bool             // within each table, the scan yields the requested order
	descending    bool             // scan direction
	limit         int              // maximum rows needed from this vgroup; negative means all
	perTableLimit int              // maximum rows needed from each table; zero means all
	partitions    *partitionLimits // nil if there are no per-partition limits
	cancelled     func() bool
}

// output is one result column. Plain table columns are copied in bulk instead of evaluated.
type output struct {
	expr.Operand
	copyFrom int // column index in the batch, or copyTime, or copyNever to evaluate it
}

const (
	copyTime  = -1
	copyNever = -2
)

// planRows compiles a non-aggregate query.
func (pl *planner) planRows(src *source, q *sql.Select) (*rowPlan, error) {
	scope := newRowScope(src)
	pl.Scope = scope
	p := &rowPlan{src: src, scope: scope, limit: pushdownRowLimit(q), distinct: q.Distinct, tagsOnly: q.Tags, cancelled: pl.Cancelled}
	var err error
	if p.where, err = pl.compileWhere(scope, q.Where); err != nil {
		return nil, err
	}
	names := make([]string, 0, len(q.Items))
	for _, item := range q.Items {
		if err := pl.compileItem(p, item, &names); err != nil {
			return nil, err
		}
		if len(p.out) > sql.MaxColumns+catalog.MaxTags { // the most that SELECT * from a super table can yield
			return nil, &sql.Error{Code: sql.CodeInvalid, Text: fmt.Sprintf("Invalid parameters: more than %d columns in a result", sql.MaxColumns+catalog.MaxTags)}
		}
	}
	if hasPartitionColumns(q) {
		if err := pl.limitPartitions(p, q); err != nil {
			return nil, err
		}
	}
	if err := pl.orderRows(p, q, names); err != nil || !p.tagsOnly {
		return p, err
	}
	return p, p.checkTags()
}

// pushdownRowLimit returns the maximum number of rows needed from each vgroup, or -1 for all.
func pushdownRowLimit(q *sql.Select) int {
	const maxLimit = 1 << 40
	if q.Limit == nil || q.Distinct || q.Limit.Count > maxLimit || q.Limit.Offset > maxLimit {
		return -1
	}
	return int(q.Limit.Count + q.Limit.Offset)
}

// compileItem compiles one item of the select list, expanding * to all columns.
func (pl *planner) compileItem(p *rowPlan, item sql.Item, names *[]string) error {
	if star, ok := item.Expr.(*sql.Star); ok {
		if !p.src.matchesQualifier(star.Table) {
			return noColumnError(&sql.Ref{Name: star.Table + ".*"})
		}
		all := append([]sql.Column{p.src.schema.Time}, p.src.schema.Live()...)
		if p.tagsOnly {
			all = []sql.Column{{Name: "tbname"}}
		}
		if p.src.isSuperTable() || p.tagsOnly {
			all = append(all, p.src.tags()...)
		}
		for _, c := range all {
			one := sql.Item{Expr: &sql.Ref{Name: c.Name}, Text: c.Name}
			if err := pl.compileItem(p, one, names); err != nil {
				return err
			}
		}
		return nil
	}
	o, err := pl.Compile(item.Expr)
	if err != nil {
		return err
	}
	out := output{Operand: o, copyFrom: copyNever}
	if r, ok := item.Expr.(*sql.Ref); ok {
		if i, isColumn := p.scope.byName[r.Name]; isColumn {
			out.copyFrom = i
		}
		if p.src.isTime(r) {
			out.copyFrom = copyTime
		}
	}
	out.Column.Name = item.Name()
	p.out = append(p.out, out)
	*names = append(*names, item.Name())
	return nil
}

// orderRows plans ORDER BY. names lists the selected columns. A scan yields one table after
// another, each in ascending or descending time order, which may make a sort unnecessary:
//
//	ORDER BY    source        scanOrdered   sort needed
//	none        any           yes           no
//	ts [, x]    one table     yes           only with per-partition limits
//	ts          super table   yes           yes, to interleave the tables
//	all other cases           no            yes
//
// If a sort is needed, each sort key is appended to p.out as a hidden column.
func (pl *planner) orderRows(p *rowPlan, q *sql.Select, names []string) error {
	if len(q.OrderBy) > 0 {
		r, ok := q.OrderBy[0].Expr.(*sql.Ref)
		if ok && p.src.isTime(r) {
			p.descending = q.OrderBy[0].Desc
			p.scanOrdered = len(q.OrderBy) == 1 || !p.src.isSuperTable() // timestamps are unique within a table
		}
	} else {
		p.scanOrdered = true
	}
	alreadySorted := p.scanOrdered && !p.src.isSuperTable() && p.partitions == nil
	if len(q.OrderBy) == 0 || alreadySorted {
		return nil
	}
	for _, o := range q.OrderBy {
		at := pl.outputIndex(o.Expr, names)
		if at < 0 {
			key, err := pl.Compile(o.Expr)
			if err != nil {
				return err
			}
			p.out = append(p.out, output{Operand: key, copyFrom: copyNever})
		} else {
			p.out = append(p.out, p.out[at])
		}
		p.sortKeys = append(p.sortKeys, sortKey{column: len(p.out) - 1, order: o})
	}
	return nil
}

// outputIndex returns the index of the output that e names by alias, text or position, or -1.
func (pl *planner) outputIndex(e sql.Expr, names []string) int {
	if l, ok := e.(*sql.Literal); ok && l.Value.Type == sql.TypeBigInt && l.Value.Int >= 1 && l.Value.Int <= int64(len(names)) {
		return int(l.Value.Int) - 1
	}
	printed, name := e.String(), refName(e)
	return slices.IndexFunc(names, func(n string) bool { return n == name || strings.EqualFold(n, printed) })
}

// refName returns the name of e if it is a plain reference to a column or tag, and otherwise
// noName.
func refName(e sql.Expr) string {
	if r, ok := e.(*sql.Ref); ok {
		return r.Name
	}
	return noName
}

// noName is a name that matches no column.
const noName = "\x00"

// These end a scan early.
var (
	errLimitReached = errors.New("enough rows")
	errPageFull     = errors.New("a page is full")
)

// run returns one page of a vgroup's rows, starting after the given position. Across pages,
// every row that exists for the whole query is returned exactly once.
func (p *rowPlan) run(ctx context.Context, v *vnode.Vnode, after *route.ScanPosition, reservation *memory.Reservation) (*route.Part, error) {
	result := &route.Part{Super: p.src.isSuperTable(), Columns: make([]sql.Values, len(p.out)), SortKeys: len(p.sortKeys)}
	for i := range p.out {
		result.Columns[i].Column = p.out[i].Column
	}
	width, err := rowWidth(result.Columns)
	if err != nil {
		return nil, err
	}
	var returned uint64
	if after != nil {
		returned = after.Returned
	}
	// rowsNeeded is the number of rows that are still needed, or negative for all. With sort keys, earlier
	// pages do not reduce it, because any later row may sort first.
	rowsNeeded := p.limit
	if len(p.sortKeys) == 0 && rowsNeeded > 0 {
		rowsNeeded -= int(min(returned, uint64(rowsNeeded)))
	}
	if p.where.empty() || rowsNeeded == 0 || (!p.src.isSuperTable() && !p.where.matchesTable(p.src.table)) {
		return result, nil
	}
	scanBytes := p.scope.batchBytes()
	if err := reservation.GrowTo(ctx, scanBytes); err != nil {
		return nil, err
	}
	// take copies a scanned batch into result, at most a page at a time, and reserves memory for each
	// step. It ends the scan at the row limit or when the page is full.
	take := func(t *catalog.Table, rows *sql.Rows) error {
		for from, step := 0, max(1, pageBytes/width); from < rows.Len(); from += step {
			to := min(rows.Len(), from+step)
			if err := reservation.GrowTo(ctx, scanBytes+2*int64(result.Bytes()+(to-from)*width)); err != nil { // twice, to cover the encoded response
				return err
			}
			p.appendRows(result, t, rows, from, to)
			if rowsNeeded > 0 && len(p.sortKeys) == 0 && result.Rows >= rowsNeeded {
				return errLimitReached
			}
			if p.pruneAndCheckFull(result) {
				result.More = &route.ScanPosition{Table: t.Name, Time: rows.Timestamps[to-1], Returned: returned + uint64(result.Rows)}
				return errPageFull
			}
		}
		return nil
	}
	for _, request := range p.planScans(after) {
		if rowsNeeded > 0 && (p.scanOrdered || len(p.sortKeys) == 0) {
			request.Limit = rowsNeeded
		}
		if p.perTableLimit > 0 {
			request.Limit = p.perTableLimit
		}
		err := p.scan(ctx, v, request, take)
		if errors.Is(err, errLimitReached) || errors.Is(err, errPageFull) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	p.prune(result)
	if rowsNeeded >= 0 && result.Rows > rowsNeeded {
		sliceRows(result, 0, rowsNeeded)
	}
	return result, causeOr(ctx, nil)
}

// pruneAndCheckFull prunes result once it has reached pageBytes, and reports whether the page should be
// sent. Half a page after pruning counts as full, so that a nearly full page is not pruned again
// after every batch.
func (p *rowPlan) pruneAndCheckFull(result *route.Part) bool {
	if result.Bytes() < pageBytes {
		return false
	}
	p.prune(result)
	return result.Bytes() >= pageBytes/2
}

// planScans returns the scans that resume after the given position: one for the rest of that
// table and, for a super table, one for the following tables.
func (p *rowPlan) planScans(after *route.ScanPosition) []scan.Request {
	all := scan.Request{Table: p.src.name, SchemaHash: p.src.schema.Hash(), Range: p.where.span, Columns: p.scope.columns, Descending: p.descending}
	if all.Columns == nil {
		all.Columns = []string{} // nil would mean all
	}
	if p.src.isSuperTable() && !p.where.matchesAllTables() {
		all.Tables = p.where.matchesTable
	}
	if len(p.where.rows) > 0 {
		all.Filter = p.where.filterRows
	}
	if after == nil {
		return []scan.Request{all}
	}
	var scans []scan.Request
	current := all
	if p.descending {
		current.Range.To = after.Time
	} else {
		current.Range.From = nextTimestamp(after.Time)
	}
	if p.src.isSuperTable() {
		current.Tables = func(t *catalog.Table) bool { return t.Name == after.Table && p.where.matchesTable(t) }
		all.Tables = func(t *catalog.Table) bool { return t.Name > after.Table && p.where.matchesTable(t) }
	}
	if current.Range.From < current.Range.To {
		scans = append(scans, current)
	}
	if p.src.isSuperTable() {
		scans = append(scans, all)
	}
	return scans
}

// prune drops the rows that can no longer be in the final result.
func (p *rowPlan) prune(r *route.Part) {
	if p.distinct {
		distinct(r)
	}
	if p.partitions != nil {
		p.partitions.prune(r)
	}
	if len(p.sortKeys) > 0 && p.limit >= 0 && r.Rows > p.limit {
		sortPart(r, p.sortKeys)
		sliceRows(r, 0, p.limit)
	}
}

// appendRows appends the rows [from, to) of a batch to a result.
func (p *rowPlan) appendRows(result *route.Part, t *catalog.Table, rows *sql.Rows, from, to int) {
	c := &expr.Cursor{Table: t, Rows: rows, Cancelled: p.cancelled}
	for i := range p.out {
		dst := &result.Columns[i]
		switch p.out[i].copyFrom {
		case copyTime:
			dst.Ints = append(dst.Ints, rows.Timestamps[from:to]...)
		case copyNever:
			for c.Row = from; c.Row < to; c.Row++ {
				if c.Row%rowsPerCancelCheck == 0 && c.IsCancelled() {
					dst.AppendNulls(to - c.Row) // the result is discarded
					break
				}
				dst.AppendValue(p.out[i].Eval(c))
			}
		default:
			dst.Append(&rows.Columns[p.out[i].copyFrom], from, to)
		}
	}
	result.Rows += to - from
}

// checkTags rejects a SELECT TAGS that refers to columns or timestamps.
func (p *rowPlan) checkTags() error {
	if p.scope.perRow || len(p.scope.columns)+len(p.where.rows) > 0 || p.where.span != (block.Range{From: math.MinInt64, To: math.MaxInt64}) {
		return wrongTableError("SELECT TAGS takes tags and tbname only: to select columns, omit TAGS")
	}
	return nil
}

// scan calls Vnode.Scan. For SELECT TAGS it instead yields one row per table, at time zero.
func (p *rowPlan) scan(ctx context.Context, v *vnode.Vnode, r scan.Request, take scan.Yield) error {
	if !p.tagsOnly {
		return v.Scan(ctx, r, take)
	}
	if r.Range.From > 0 || r.Range.To <= 0 { // the previous page already returned this table's row
		return nil
	}
	tables, row := []*catalog.Table{p.src.table}, &sql.Rows{Timestamps: []int64{0}}
	if p.src.isSuperTable() {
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
	return causeOr(ctx, nil)
}
