// Package plan turns a SELECT into the operators of package exec. It resolves names, checks types,
// and decides what the leaders of the vgroups compute. It performs no I/O.
//
// Every SELECT is planned in the same steps:
//
//  1. FROM becomes a source: a table, a subquery or a join (source.go, join.go, rowtime.go).
//  2. Names, aliases and * are replaced by the fields of that source (resolve.go).
//  3. The source is asked for a list of expressions, filtered and in a given order. A stored table
//     sends that request to its leaders (fragment.go). Other sources filter, project and sort.
//     A subquery first takes over the conditions that it can, and drops unused columns (pushdown.go).
//  4. Aggregates, series functions or INTERP are computed from those columns (aggregate.go,
//     series.go, interp.go), and the select list from their results. Held functions and held keys follow each table
//     through time (hold.go), and an aggregate may combine their results across tables (across.go).
//  5. DISTINCT, ORDER BY and the limits are applied (select.go).
//
// The request to a leader is itself a simple SELECT, called a fragment, and travels as text. For
//
//	SELECT site, MAX(v) - MIN(v) FROM meters WHERE v > 0 GROUP BY site ORDER BY 2
//
// the fragment is
//
//	SELECT max(v), min(v) FROM d.meters WHERE v > 0 PARTITION BY site
//
// The coordinator alone decides which groups exist (groups.go), and sends that beside the text.
// The files in testdata/plans show the plans of many more queries, by topic.
//
// Invariant: the coordinator and the leaders compile a fragment with the same function, [Leaf], so
// they agree on the columns and order of its pages.
package plan
