// Package changes simulates writers that race for the same values of one vgroup, while its leader changes. It checks the
// promises of the change log (docs/internals/decisions/0096-change-log.md):
//
//   - Each acknowledged value is stored, or is the old value of a record.
//   - A record has two different values that were written to its row and column.
//   - A new row and a resent row record nothing.
//
// The two replicas are real. Raft and the change log are models. A goroutine that calls a model stops there, and the
// simulator lets one of them continue at a time, so a seed determines the whole run. A failing run prints its steps.
//
//	go test ./test/sim/changes -runs 2000
package changes
