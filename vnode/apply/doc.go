// Package apply is the deterministic state machine of a vgroup. It applies committed log entries
// to a store, and gives all other code a read-only [LiveView] of the result.
//
// # The state
//
// A replica's store holds blocks of rows and key-value records. The records hold everything else:
// tables, tombstones, the results of recent statements, the progress of pipes and splits, and the
// applied log position. A [State] keeps some of them in memory in decoded form, and [Load] rebuilds
// those. A snapshot or a restart therefore needs only the store.
//
// # Applying an entry
//
// An entry holds one or more statements (package op). [State.Apply] takes the store's lock, and
// does the following for each statement:
//
//  1. It derives the statement's log position and version from the entry. The position becomes the
//     ID of a table that the statement creates. The version decides which of two values wins.
//  2. If the statement is a retry, it returns the recorded [Outcome] (dedup.go).
//  3. It checks the statement against the catalog. The leader did that before it proposed the
//     statement, but an earlier entry may have dropped or altered the table since.
//  4. It changes the memory and the records together. Blocks of rows enter the store without being
//     decoded. DELETE only adds range tombstones, and DROP only moves a table to the trash.
//
// It then stores the new position and releases the lock. Apply does not wait for a sync: the log
// is durable already, and the store flushes in the background.
//
// A statement can fail in two ways. A fault, such as a missing table, is an ordinary outcome that
// every replica computes and the client receives. An error means that the entry cannot be applied,
// for example because a newer version wrote it. The replica then stops, because it would otherwise
// diverge.
//
// # Other sources of statements
//
// Everything that changes the visible data is a statement. The leader logs the time by which rows
// expire (keep.go), and removes tables that have no rows left (expire.go).
// A pipe from another cluster merges tables (merge.go), and stores rows together
// with its checkpoint (pipe_sink.go). An outgoing pipe pins the log (pipe_source.go). A split seals
// the old vgroup and fills the new ones (split.go). A rollup keeps a record of the changed time
// ranges (rollup.go). Alarms on values read notes of the late rows (late_rows.go).
//
// # Concurrency
//
// One goroutine at a time calls Apply, and it is the only writer. Any goroutine may use the LiveView.
// Small values, such as the position, are published as immutable copies. To read rows, a LiveView
// method holds the store's lock just long enough to pair the tables with an immutable store.View,
// so a long query does not block Apply. No code above this package takes that lock. It is acquired
// before the catalog's lock.
//
// # Invariants
//
//   - The visible state depends only on the entries and the [Config], and not on a clock, random
//     numbers, map order or the layout of files.
//   - The store is flushed only between entries, with the position that it reflects. Replay skips
//     the entries up to that position, so each takes effect once.
//   - Apply enforces no limit that may differ among hosts, such as memory or disk space. The
//     leader checks those before it proposes.
package apply
