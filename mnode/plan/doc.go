// Package plan decides the next steps of every unfinished change to a cluster. [Next] takes the
// replicated metadata ([meta.View]) and the mnode master's unreplicated observations ([Facts]). It
// returns a list of [Action] for the master to execute, and a list of [Task] for operators to read.
// The package does no I/O, reads no clock and takes no lock. The caller owns the Facts.
//
// Next keeps no state between calls, and all actions are idempotent, so a new master resumes where
// the previous one stopped. All unfinished work is recorded in the View: a group being created, a
// member joining or leaving, a changed replica count, a dnode being dropped or restored, a replaced
// arbitrator, a super table statement, a split, a move or a balancing round. The new master
// collects everything else again.
//
// Tags such as R40 cite docs/internals/quorum.md. The invariants M1 to M6 are stated at
// [meta.Balance], at [meta.Move] and in package balance.
package plan
