// Package catalog holds everything that a vgroup needs to interpret its rows: tables and their
// schemas, the trash, tombstones, and the bounds of retention. It also encodes them as the
// key-value records of a replica's store.
//
// A [Catalog] indexes the [Table] and [Stable] (super table) objects in memory. [Load] rebuilds it
// from the records. [RangeTombstones], each [DropRecord] and the [Applied] position are read from
// the records when they are needed. An [Incarnation] distinguishes a table, column or tag from
// earlier ones of the same name.
//
// [Catalog.SelectChildren] and [Catalog.TablesFrom] list tables in name order. The former uses an
// index of tag values.
//
// # Ownership
//
// "Apply" in these comments is the state machine of package apply. It is the only writer: it has
// the [Editor], and holds the store's lock while it changes a table and its record. Any goroutine
// may look up tables, and must treat the results as read-only.
//
// # Invariants
//
//   - A published [Schema] is never modified, nor are the tags of a published [Table].
//   - A name belongs to at most one visible table or super table.
//   - Object IDs, column IDs and tag slots are never reused.
//   - Merging the schemas, incarnations or tombstones of several clusters gives the same result in
//     any order, except for the order of columns.
package catalog
