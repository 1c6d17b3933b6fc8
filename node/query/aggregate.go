package query

import (
	"context"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file runs the first phase of an aggregate query, on the leader of each vgroup:
// planAggregates compiles the query, and aggregatePlan.run scans the rows. In the second phase
// (merge.go), the host that received the statement merges the results of all vgroups. Take
//
//	SELECT AVG(v) FROM meters PARTITION BY city INTERVAL(1h)
//
// Each city is a partition and each hour is a window; GROUP BY forms partitions in the same way.
// The vgroup's result, called a part, has one row for each city and hour. Averages cannot be
// merged, so the row holds partial aggregates that can, such as the sum and the count of v.
// The columns of a part are the same whichever functions the query calls:
//
//	the partition keys           city
//	five for the window          start end rows first last
//	nine per aggregated column   count sum sum_over min max first first_time last last_time
//
// All state belongs to one request. Tables are scanned in parallel, so the plan is read-only once
// compiled. The scanning goroutines share one partitions value, which has its own lock.

// isAggregate reports whether c calls a supported aggregate function.
func isAggregate(c *sql.Call) bool {
	switch c.Name {
	case "count", "sum", "avg", "min", "max", "first", "last", "spread":
		return true
	}
	return false
}

// isAggregateQuery reports whether q is an aggregate query.
func isAggregateQuery(q *sql.Select) bool {
	found := q.Window != nil || len(q.GroupBy) > 0 || q.Having != nil
	for _, item := range q.Items {
		sql.Walk(item.Expr, func(e sql.Expr) bool {
			c, ok := e.(*sql.Call)
			found = found || ok && isAggregate(c)
			return !found
		})
	}
	return found
}

// aggregateCalls returns the distinct aggregate calls of q in order of appearance.
func aggregateCalls(q *sql.Select) []*sql.Call {
	var calls []*sql.Call
	seen := map[string]bool{}
	collect := func(e sql.Expr) {
		sql.Walk(e, func(e sql.Expr) bool {
			c, ok := e.(*sql.Call)
			if !ok || !isAggregate(c) {
				return true
			}
			if name := c.String(); !seen[name] {
				seen[name] = true
				calls = append(calls, c)
			}
			return false
		})
	}
	for _, item := range q.Items {
		collect(item.Expr)
	}
	collect(q.Having)
	for _, o := range q.OrderBy {
		collect(o.Expr)
	}
	return calls
}

// isSelector reports whether c is a selector function: its value comes from a single row, whose
// other columns could be selected with it.
func isSelector(c *sql.Call) bool {
	return c.Name == "min" || c.Name == "max" || c.Name == "first" || c.Name == "last"
}

// aggregateArgument returns the column that an aggregate reads, or nil for COUNT(*) and COUNT(1).
func aggregateArgument(c *sql.Call) (*sql.Ref, error) {
	if len(c.Args) != 1 {
		return nil, &sql.Error{Code: sql.CodeSyntax, Text: c.Name + "() takes one argument"}
	}
	switch a := c.Args[0].(type) {
	case *sql.Ref:
		return a, nil
	case *sql.Star, *sql.Literal:
		if c.Name == "count" {
			return nil, nil
		}
	}
	return nil, sql.Unsupported(sql.Brief(c))
}

// partitionKeys returns the PARTITION BY expressions followed by the GROUP BY expressions.
func partitionKeys(q *sql.Select) []sql.Expr {
	return append(append([]sql.Expr(nil), q.PartitionBy...), q.GroupBy...)
}

// Offsets of the fixed columns of a part, which follow the partition keys.
const (
	partStart = iota // start of the window, inclusive
	partEnd          // end of the window, exclusive
	partRows         // number of rows in the window
	partFirst        // time of the first row
	partLast         // time of the last row
	partFixed        // number of fixed columns
)

// Offsets of the partial aggregates of one aggregated column, from the first of them.
//
// An integer sum has 128 bits, so that AVG is correct even if SUM overflows a BIGINT. It takes two
// columns, and its value is sum_over*2^64 + uint64(sum).
const (
	aggCount       = iota // number of values that are not NULL
	aggSum                // their sum; for integers, its lower 64 bits
	aggSumOverflow        // sum_over: the upper 64 bits of an integer sum
	aggMin                // the smallest value
	aggMax                // the largest value
	aggFirst              // the earliest value
	aggFirstTime          // its timestamp, which decides between the values of two vgroups
	aggLast               // the latest value
	aggLastTime           // its timestamp
	aggWidth              // number of partial aggregates per column
)

// aggregatePlan is a compiled aggregate query for one vgroup.
type aggregatePlan struct {
	src     *source                           // the table or super table in FROM
	where   *where                            // the conditions on time, tables and rows
	scope   *rowScope                         // lists the columns to scan
	keys    []expr.Operand                    // the PARTITION BY and GROUP BY expressions
	perRow  bool                              // a key can vary between the rows of a table
	columns []sql.Column                      // aggregated columns, in the order of aggregatedRefs
	window  func(ts int64) (start, end int64) // maps a timestamp to its window; nil without INTERVAL
}

// planAggregates compiles the arguments of the aggregates, then WHERE, the partition keys and
// INTERVAL. Resolving a column name adds that column to the scan, so the order matters: the
// aggregated columns must come first, because add reads p.columns[i] from scanned column i.
func (pl *planner) planAggregates(src *source, q *sql.Select) (*aggregatePlan, error) {
	scope := newRowScope(src)
	pl.Scope = scope
	p := &aggregatePlan{src: src, scope: scope}
	refs, err := aggregatedRefs(q)
	if err != nil {
		return nil, err
	}
	if err := checkArguments(scope, q); err != nil {
		return nil, err
	}
	for _, r := range refs {
		if src.isTime(r) {
			continue // every window records its first and last timestamp
		}
		o, err := scope.Ref(r)
		if err != nil {
			return nil, err
		}
		if _, isColumn := scope.byName[r.Name]; !isColumn {
			return nil, sql.Unsupported("an aggregate of a tag")
		}
		p.columns = append(p.columns, o.Column)
	}
	if p.where, err = pl.compileWhere(scope, q.Where); err != nil {
		return nil, err
	}
	// Compile sets scope.perRow when a key reads a column, as opposed to a tag. That key and all
	// later ones must be plain names.
	scope.perRow = false
	for _, e := range partitionKeys(q) {
		key, err := pl.Compile(e)
		if err != nil {
			return nil, err
		}
		if scope.perRow && refName(e) == noName && !isTbname(e) {
			return nil, sql.Unsupported("GROUP BY or PARTITION BY an expression in an aggregate query")
		}
		p.keys = append(p.keys, key)
	}
	p.perRow = scope.perRow
	p.window, err = pl.windows(q.Window)
	return p, err
}

// checkArguments rejects SUM, AVG and SPREAD of non-numeric columns. SPREAD accepts timestamps.
// aggregatedRefs must have succeeded first, which ensures that each call has one argument.
func checkArguments(s *rowScope, q *sql.Select) error {
	for _, c := range aggregateCalls(q) {
		r, ok := c.Args[0].(*sql.Ref)
		if !ok || c.Name != "sum" && c.Name != "avg" && c.Name != "spread" {
			continue
		}
		t, known := s.typeOf(r)
		if known && !t.Numeric() && (c.Name != "spread" || t != sql.TypeTimestamp) {
			return &sql.Error{Code: sql.CodeArgumentType, Text: "Invalid parameter data type: " + sql.Brief(c) + ": " + r.Name + " is a " + t.String()}
		}
	}
	return nil
}

// aggregatedRefs returns the distinct columns that the aggregates of q read.
func aggregatedRefs(q *sql.Select) ([]*sql.Ref, error) {
	var refs []*sql.Ref
	seen := map[string]bool{}
	for _, c := range aggregateCalls(q) {
		r, err := aggregateArgument(c)
		if err != nil {
			return nil, err
		}
		if r != nil && !seen[r.Name] {
			seen[r.Name] = true
			refs = append(refs, r)
		}
	}
	return refs, nil
}

// partColumns returns the empty columns of the partial result.
func (p *aggregatePlan) partColumns() []sql.Values {
	var columns []sql.Column
	for _, k := range p.keys {
		columns = append(columns, k.Column)
	}
	columns = append(columns, column("start", sql.TypeTimestamp), column("end", sql.TypeTimestamp), column("rows", sql.TypeBigInt),
		column("first", sql.TypeTimestamp), column("last", sql.TypeTimestamp))
	for _, c := range p.columns {
		sum := sumType(c.Type)
		columns = append(columns, column("count", sql.TypeBigInt), column("sum", sum), column("sum_over", sql.TypeBigInt), c, c,
			c, column("first_time", sql.TypeTimestamp), c, column("last_time", sql.TypeTimestamp))
	}
	return route.NewPart(columns...).Columns
}

// sumType returns the 64-bit type in which values of type t are summed.
func sumType(t sql.Type) sql.Type {
	switch {
	case t.Storage() == sql.StoreFloats:
		return sql.TypeDouble
	case t >= sql.TypeUTinyInt && t <= sql.TypeUBigInt:
		return sql.TypeUBigInt
	}
	return sql.TypeBigInt
}

// run scans the tables and the time range in subset, and returns one row of partial aggregates for
// each partition and window. subset covers the whole vgroup, unless that result was too large for
// one message.
//
// run reserves memory for the scan's buffers, for partitions and windows as they appear, and for
// the result. The caller owns reservation and releases it.
func (p *aggregatePlan) run(ctx context.Context, v *vnode.Vnode, subset route.Slice, reservation *memory.Reservation) (*route.Part, error) {
	result := &route.Part{Super: p.src.isSuperTable(), Columns: p.partColumns()}
	if _, err := rowWidth(result.Columns); err != nil { // rejects rows wider than maxRowWidth
		return nil, err
	}
	if p.where.empty() || (!p.src.isSuperTable() && !p.where.matchesTable(p.src.table)) {
		return result, nil
	}
	request := scan.AggregateRequest{
		Table: p.src.name, SchemaHash: p.src.schema.Hash(), Range: subset.Within(p.where.span), Columns: p.scope.columns, Window: p.window, Memory: reservation.GrowFunc(ctx),
	}
	if request.Range.From >= request.Range.To {
		return result, nil
	}
	// Of a super table, scan only the child tables that both WHERE and subset select.
	if p.src.isSuperTable() && (!p.where.matchesAllTables() || subset.Depth > 0) {
		request.Tables = func(t *catalog.Table) bool { return subset.Has(t.Name) && p.where.matchesTable(t) }
	}
	if len(p.where.rows) > 0 {
		request.Filter = p.where.filterRows
	}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	// Package scan calls a partition a group, and identifies it by a string. Keys that depend only
	// on tags or the table name are evaluated once per table, and others once per row.
	seen := newPartitions(p.keys, request.Memory, abort)
	switch {
	case p.perRow:
		request.GroupRows = func(t *catalog.Table, rows *sql.Rows, names []string) {
			for i := range names {
				names[i] = seen.encodeKey(&expr.Cursor{Table: t, Rows: rows, Row: i})
			}
		}
	case len(p.keys) > 0:
		request.Group = func(t *catalog.Table) string { return seen.encodeKey(&expr.Cursor{Table: t}) }
	}
	if err := request.Memory(p.scope.batchBytes()); err != nil {
		return nil, err
	}
	groups, err := v.Aggregate(ctx, request)
	if err := causeOr(ctx, err); err != nil {
		return nil, err
	}
	// The result is held twice, as a part and encoded. The length of g.Key covers the text of keys.
	const valueBytes = 16 // two copies of an 8-byte value
	bytes := 0
	for _, g := range groups {
		bytes += len(g.Windows) * (len(result.Columns)*valueBytes + 2*len(g.Key))
	}
	if err := request.Memory(int64(bytes)); err != nil {
		return nil, err
	}
	result.WindowStartColumn, result.HasAggregates = len(p.keys)+partStart, true
	for _, g := range groups {
		for i := range g.Windows {
			p.add(result, seen.byKey[g.Key].values, &g.Windows[i])
		}
	}
	return result, nil
}

// partitions records the partitions that one call of run has seen. The scan returns only their
// encoded keys, and run looks up the original values here to fill the key columns.
type partitions struct {
	keys    []expr.Operand
	reserve func(bytes int64) error
	abort   func(error) // ends the query if reserve fails

	mu     sync.Mutex
	failed bool                 // reserve has failed, so no more keys are stored
	byKey  map[string]partition // read without mu once all tables are done
}

type partition struct {
	encoded string      // its key in byKey
	values  []sql.Value // one for each key expression
}

func newPartitions(keys []expr.Operand, reserve func(int64) error, abort func(error)) *partitions {
	return &partitions{keys: keys, reserve: reserve, abort: abort, byKey: map[string]partition{}}
}

// encodeKey returns the encoded partition key of the table or row at c. For a new key, it records
// the partition and reserves memory. The scan's callbacks cannot return an error, so a failed
// reservation cancels the query, and later new keys yield "". It is safe for concurrent use.
func (p *partitions) encodeKey(c *expr.Cursor) string {
	values := make([]sql.Value, len(p.keys))
	for i, key := range p.keys {
		values[i] = key.Eval(c)
	}
	encoded := keyOf(values)
	p.mu.Lock()
	known, ok := p.byKey[encoded]
	if ok = ok || p.failed; !ok {
		p.byKey[encoded] = partition{encoded, values}
	}
	p.mu.Unlock()
	if ok {
		return known.encoded
	}
	// The cost is an estimate: a fixed overhead for the entries in this map and in the scan's maps,
	// and space for three copies of the key.
	const entryBytes = 400
	if err := p.reserve(int64(entryBytes + 3*len(encoded))); err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.failed = true
		p.abort(err)
	}
	return encoded
}

// add appends the row for one window of one partition, in the order of partColumns.
func (p *aggregatePlan) add(to *route.Part, keys []sql.Value, w *scan.Window) {
	at := 0
	put := func(v sql.Value) {
		to.Columns[at].AppendValue(v)
		at++
	}
	for _, v := range keys {
		put(v)
	}
	start, end := w.Start, w.End
	if p.window == nil { // all rows are one window, which must be the same in every vgroup
		start, end = 0, 0
	}
	put(timestampValue(start))
	put(timestampValue(end))
	put(integer(w.Rows))
	put(timestampValue(w.First))
	put(timestampValue(w.Last))
	for i := range p.columns {
		a := &w.Columns[i]
		put(integer(a.Count))
		put(a.Sum())
		put(integer(a.SumHigh))
		put(a.Min())
		put(a.Max())
		put(a.First())
		put(timestampValue(a.FirstTime))
		put(a.Last())
		put(timestampValue(a.LastTime))
	}
	to.Rows++
}
