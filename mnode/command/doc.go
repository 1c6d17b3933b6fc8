// Package command defines every change to the metadata of a cluster, and its encoding in the
// mnode's Raft log. [Envelope.Apply] applies a [Command] to a [meta.View] that the caller owns and
// has not published yet. The package has no state, does no I/O and reads no clock.
//
// Invariants:
//   - The effect of a command depends only on the log entry and the previous View, so all replicas
//     reach the same state. The proposer makes every choice that needs other input, such as the
//     time or the hosts of a new vgroup, and stores it in the entry.
//   - A rejected command changes only the View's log position and its cache of recent results.
//   - The effect of an existing command never changes, because hosts of two versions apply the same
//     log during an upgrade.
//
// To add a command, declare it next to its apply method, number it in kinds, state its feature
// level in commandLevels, and add a sample to test/support/commandtest.
//
// Tags such as R40 cite docs/internals/quorum.md.
package command
