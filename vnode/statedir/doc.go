// Package statedir manages the subdirectories of a replica, so that a snapshot from another
// replica can replace its data atomically.
//
// A state is one complete store. It is in a directory named after the log index at which it
// began. [Open] selects the current state. [Dirs] tracks the snapshot that is being received and
// deletes obsolete directories; it is safe for concurrent use. The package never opens a store.
//
// Invariant: after a crash at any moment, Open selects the state that the log's checkpoint
// belongs to.
package statedir
