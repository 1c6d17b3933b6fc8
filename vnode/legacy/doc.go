// Package legacy reads and writes the Badger store in which programs below level.Files kept a
// replica. It does not run Badger's engine, which needs room to open a store, writes through
// mappings, and believes whatever a disk returns.
//
//	MANIFEST, *.sst, *.mem ──▶ tree ──▶ Store ─┬─ records ──▶ store.Store, at the start
//	         ▲                                 └─ blocks ───▶ its readers; its files, step by step
//	      Loader ◀── a copy ◀── Encoder
//
// docs/format/legacy.md has the bytes, docs/decisions/0019-the-way-up.md the reasons. When no such
// store is left this package can go, with the files named legacy*.go in other packages.
//
// Invariants:
//
//   - Before the first Move an older program finds the store as it has left it.
//   - A table is removed only when all its blocks are durable elsewhere and no view needs it.
//   - No byte is used before its checksum was compared.
package legacy
