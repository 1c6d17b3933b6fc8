package op

import (
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file encodes a PipeBatch (pipe_batch.go) at the source of a pipe. The caller adds a table, and
// uses the returned index to add its blocks or checksums. Each of the batch's four lists grows in its
// own buffer, and Encode joins them. A writer belongs to one goroutine. It enforces no limit, so the
// caller must check Full.
//
// A SchemaDef is the schema of a super table or a plain table. The batch holds
// each one once, and tables refer to it by index.

// PipeBatchWriter encodes a PipeBatch. The zero value is an empty batch.
type PipeBatchWriter struct {
	schemas, tables, checksums, blocks section

	schemaIndexes map[*SchemaDef]int // the index of each schema added so far
	chain         BlockChain         // encodes each block relative to the previous one
	DecodedBytes  int                // the batch's size once decoded, as counted by the sink's validator
}

// Reset empties the writer, and keeps its largest buffers.
func (w *PipeBatchWriter) Reset() {
	*w = PipeBatchWriter{tables: section{bytes: w.tables.bytes[:0]}, blocks: section{bytes: w.blocks.bytes[:0]}}
}

// TableCount returns the number of tables that were added.
func (w *PipeBatchWriter) TableCount() int { return w.tables.count }

// section is one encoded list of a PipeBatch.
type section struct {
	count int
	bytes []byte
}

// grow returns s.bytes with spare capacity for at least more bytes. It doubles the buffer,
// because append would grow it in small steps.
func (s *section) grow(more int) []byte {
	if cap(s.bytes)-len(s.bytes) < 2*more {
		s.bytes = slices.Grow(s.bytes, len(s.bytes)+2*more)
	}
	return s.bytes
}

// push stores bytes, which is s.bytes with one element appended, and returns the element's index.
func (s *section) push(bytes []byte) int {
	s.bytes = bytes
	s.count++
	return s.count - 1
}

func (w *PipeBatchWriter) size() int {
	return len(w.schemas.bytes) + len(w.tables.bytes) + len(w.checksums.bytes) + len(w.blocks.bytes)
}

// Full reports whether the batch has reached a limit, so that the caller must start another.
func (w *PipeBatchWriter) Full() bool {
	// The schema of a wide super table may fill a batch alone. It still leaves room for some rows.
	mostlyOneSchema := w.schemas.count == 1 && w.size()-len(w.schemas.bytes) < fullPipeBatchBytes/4
	tooLong := w.size() >= fullPipeBatchBytes && !mostlyOneSchema
	return tooLong || w.DecodedBytes >= FullDecodedBytes || w.blocks.count >= MaxPipeBatchBlocks ||
		max(w.schemas.count, w.tables.count, w.checksums.count) >= maxPipeBatchItems
}

// AddSchema adds a schema if it is new, and returns its index.
func (w *PipeBatchWriter) AddSchema(def *SchemaDef) int {
	n, known := w.schemaIndexes[def]
	if !known {
		if w.schemaIndexes == nil {
			w.schemaIndexes = map[*SchemaDef]int{}
		}
		n = w.schemas.push(def.Append(w.schemas.bytes))
		w.schemaIndexes[def] = n
		w.DecodedBytes += def.Schema.DecodedBytes()
	}
	return n
}

// HasSchema reports whether def was added.
func (w *PipeBatchWriter) HasSchema(def *SchemaDef) bool {
	_, ok := w.schemaIndexes[def]
	return ok
}

// AddTable adds a table and returns its index.
func (w *PipeBatchWriter) AddTable(t *TableState) int {
	w.DecodedBytes += t.DecodedBytes()
	return w.tables.push(t.append(binary.AppendUvarint(w.tables.grow(len(t.Name)), uint64(w.AddSchema(t.Def)))))
}

// AddChildRef is like AddTable for a child table that only receives rows, so it omits the tags and deleted
// ranges. schema is the result of AddSchema for its super table. i distinguishes the table from
// others that have had its name, and last records the drops of that name.
func (w *PipeBatchWriter) AddChildRef(schema int, name string, i catalog.Incarnation, last catalog.TableTombstone) int {
	t := TableState{Name: name, Incarnation: i, TableTombstone: last}
	return w.tables.push(t.append(binary.AppendUvarint(w.tables.grow(len(t.Name)), uint64(schema))))
}

// AddChecksum adds a checksum for the sink to compare.
func (w *PipeBatchWriter) AddChecksum(c RangeChecksum) {
	w.checksums.push(c.Append(w.checksums.bytes))
}

// AddBlock adds a block of the table with the given index. The caller adds its decoded size to
// DecodedBytes.
func (w *PipeBatchWriter) AddBlock(table int, b *PipedBlock) {
	w.blocks.push(w.chain.Append(w.blocks.grow(len(b.Block)), catalog.ObjectID(table), b.Newest, b.Path, b.Block))
}

// Encode appends the encoded batch to dst.
func (w *PipeBatchWriter) Encode(dst []byte) []byte {
	dst = append(slices.Grow(dst, w.size()+3*binary.MaxVarintLen32), pipeBatchVersion)
	for _, s := range []section{w.schemas, w.tables, w.checksums} {
		dst = append(binary.AppendUvarint(dst, uint64(s.count)), s.bytes...)
	}
	return append(dst, w.blocks.bytes...)
}
