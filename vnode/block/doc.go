// Package block encodes rows of one table as a compressed, columnar block. The log, the store,
// splits and pipes all carry these bytes; docs/internals/format/block.md describes them.
//
// A compact block has further, smaller encodings. Only files and backups hold such blocks.
//
// An [Encoder] turns rows into a block, [ParseHeader] reads its time range and row count, and a
// [Decoder] returns its rows or measures their decoded size. Every value has a [Version], by which
// package scan merges overlapping blocks. A block records a schema version, and the caller supplies
// the columns of that version. A sparse block has only some of them, and lists their IDs.
//
// The package is pure. Encoders and Decoders hold only scratch memory, and each belongs to one
// goroutine.
//
// Invariants: encoding is lossless, and malformed input yields an error and never a panic.
package block
