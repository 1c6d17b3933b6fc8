// Package rollup keeps a super table, the target, equal to a windowed query of another one, the source.
// SQL calls a rollup a stream. There is no incremental state: the vgroups of the source mark the time
// ranges that change (vnode/apply/rollup.go), and their leaders run the query again over those windows.
//
// A table lives in one vgroup, so each leader works alone:
//
//	job    one rollup in one vgroup; a goroutine that runs rounds (job.go)
//	part   the state of a job for one super table; a rollup of db.* has many (part.go)
//	round  one visit of each part, which runs a pass if windows are due
//	pass   one bounded computation of the changed windows of a part (pass.go)
//
// A pass has these steps:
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
// a split, tnode recover, and a target that was replaced.
//
// A rollup may read the target of another one. It then weights the means (weights.go), and a rollup of db.* omits a
// summary from which its results do not follow (chain.go).
//
// # An example
//
// A stream computes HELD_AVG(*, 10d) for each day. A pump sends flow=10 on Monday at 00:00, 30 at 12:00, and 50 on
// Wednesday at 06:00. A result has the mean, the last value, and the counts of the rows and the values behind it:
//
//	ts         flow  flow__last  _n  _n_flow
//	Monday     20    30          2   2        10 for 12 hours, and 30 for 12
//	Tuesday    30    NULL        0   0        30 is held all day
//	Wednesday  45    50          1   1        30 for 6 hours, and 50 for 18
//
// A late row says that the flow was 70 on Monday at 18:00. The vgroup marks only that time, so a pass computes
// Monday. Its counts have not fallen, so the new result replaces the old one (rule.go). The pass also computes
// Tuesday, without writing it. That mean differs from the stored one, so the following days become due (checkNext).
//
//	Monday     30    70          3   3        10 for 12 hours, 30 for 6, and 70 for 6
//	Tuesday    70    NULL        0   0
//	Wednesday  55    50          1   1        70 for 6 hours, and 50 for 18
//
// Monday's rows expire, and no result changes (U3). Then another late row says 14 for Wednesday at 12:00. The source
// now begins at 06:00, so the query returns 26: 50 for 6 hours, and 14 for 12. The pass finds the lost value 70
// in Monday's flow__last, and adds the first 6 hours with it (continueLostValues).
//
//	Monday     30    70          3   3
//	Tuesday    70    NULL        0   0
//	Wednesday  37    14          2   2        70 for 6 hours, 50 for 6, and 14 for 12
//
// TestExampleOfPackageComment checks these tables.
//
// # Invariants
//
//   - U1. Once writes stop, each closed window within KEEP equals the result of the query, except under U2.
//     HELD_AVG also sees the values that only the target still has (held.go). MIN and MAX include the held value (extremes.go).
//   - U2. Fewer values never replace more, unless a DELETE with a start time has removed all that are missing
//     (rule.go). A result carries its counts in ordinary columns, so code that copies rows needs no guard.
//   - U3. A window that starts before KEEP is frozen: it is neither written nor removed. NULL replaces no tag.
//   - U4. A write of an earlier pass never replaces one of a later pass.
//   - U5. No write of a client waits for a rollup. A failing rollup keeps its marks, and raises an alarm.
//   - U6. No pipe stops a rollup. Instead, a sink refuses a pipe if both clusters have rollups into its database:
//     while they are apart, each would summarize a part of the rows, and the later result would win.
//
// docs/internals/decisions/0056-rollups.md has the reasons.
package rollup
