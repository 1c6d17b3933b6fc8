// Package exec has the operators that execute a query. Package plan chooses and connects them.
//
// A query runs in two places:
//
//	coordinator    Limit ◀── Sort ◀── Project ◀── Aggregate ◀── Gather
//	                                                              ▲ pages
//	each leader                        scan ──▶ filter ──▶ partial aggregates
//
// On the coordinator, the host that received the statement, it is a tree of [Node]s. Each pushes
// batches of columns to its parent. On the leader of each vgroup it is a [Leaf], which returns one
// page at a time. A leader keeps no state between pages: each page names the position of the next
// one, so a new leader can continue the query.
//
// Invariants:
//
//   - A batch is read-only, and valid only during the call that receives it.
//   - A batch takes a few MiB at most.
//   - All buffers come from an alloc.Allocator, so the caller must defer alloc.Recover.
//   - An operator calls cpu.Yield for each batch, and cpu.Release before it waits.
//   - A row that exists for the whole query is read exactly once.
//   - No batch leaves a Node after the query was cancelled, because expressions stop early then.
//
// A Node or Leaf runs once, in one goroutine. Only Gather starts goroutines, and it waits for them.
package exec
