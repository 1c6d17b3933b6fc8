// Package backup implements the backup format, which holds table definitions and rows with their
// versions. docs/internals/format/backup.md specifies the encoding.
//
// A backup is a sequence of parts. Each part is a magic string followed by checksummed frames. The
// part of a vgroup is followed by one part for each day of rows that it lists. A final part, the
// Manifest, lists all vgroups.
//
// The package opens no files or connections. It is independent of the storage engine's files, so that
// every later version can read the backups that this version writes. Rows may be in blocks, which the
// caller encodes and decodes with package vnode/block.
package backup
