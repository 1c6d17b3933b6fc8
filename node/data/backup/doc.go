// Package backup is the server's side of backups, restores and database checksums. The top-level
// package backup, imported here as format, defines the bytes. cli/backups is the client.
//
// A backup of a vgroup is a snapshot at one log index, and includes every write that was
// acknowledged before it began. Different vgroups are saved at different times. A restore writes
// one frame of that format at a time, and each frame can be repeated safely.
//
// A host has one Service. Between requests it keeps only the exports that other hosts are reading.
// An export is the snapshot of a local replica that a backup reads.
package backup
