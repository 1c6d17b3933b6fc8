// Package rollup keeps a super table, the target, equal to a windowed query of another one, the source.
// SQL calls a rollup a stream. There is no incremental state: the vgroups of the source mark the time
// ranges that change (vnode/apply/rollup.go), and their leaders run the query again over those windows.
//
// A table lives in one vgroup, so each leader works alone, in a job (job.go). A pass has these steps:
//
//  1. A log entry of the source moves the marked ranges to the taken ones.
//  2. Every vgroup of the target issues a fencing token, and refuses the writes of earlier passes.
//  3. The pass runs the query for a bounded number of windows, newest first, and writes the rows and
//     tags that differ from the target.
//  4. A second entry of the source replaces the taken ranges with those that are left.
//
// A pass reads only after it has its tokens, so the pass with the newest tokens has the newest rows.
// That holds even for the pass of a former leader, or of a vgroup that a split has replaced.
//
// A vgroup without a record of a rollup marks all time. That covers CREATE STREAM, the successors of
// a split, and tnode recover.
//
// # Invariants
//
//   - U1. Once writes stop, each closed window that has source rows and is not frozen equals the result
//     of the query.
//   - U2. A window is frozen if it starts before the oldest time that KEEP retains. A frozen window is
//     never written. Once KEEP has deleted rows, a longer KEEP does not thaw their windows. A result
//     of TWA or ELAPSED is also frozen once the previous value that it used has expired (interpolate.go).
//   - U3. A rollup never deletes. A window without source rows keeps its last result, and NULL
//     replaces no tag.
//   - U4. A write of an earlier pass never replaces one of a later pass.
//   - U5. No write of a client waits for a rollup. A failing rollup keeps its marks, and raises an alarm.
//   - U6. A rollup uses only the source, the columns and the target that existed at its creation. It
//     fails while their names are missing, or belong to others.
//   - U7. A new rollup replaces no result that was frozen. It replaces the results of another source only
//     if its statement has RECOMPUTE (takeover.go). Results that it has not checked cannot be restored under it.
//
// docs/internals/decisions/0056-rollups.md has the reasons.
package rollup
