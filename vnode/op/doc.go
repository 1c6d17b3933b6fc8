// Package op defines the statements in a vgroup's log, and their encoding.
//
// A log entry is an [EntryHeader] followed by statements, each a [Kind] and a body. Statements of
// clients have an [Op] type, such as [Insert] or [Alter]; see [Append] and [Decode]. Pipes and
// splits use internal kinds, whose bodies are batches such as [PipeBatch] and [CatalogBatch].
//
// The package has no shared state. Package vnode proposes statements, and package apply executes
// them.
//
// Invariants: an encoding never changes, because it is stored in logs and sent to other versions
// (docs/internals/format/README.md). Decoders accept untrusted bytes. They report errors through
// their unpack.Reader, which the caller must check before it uses a result.
package op
