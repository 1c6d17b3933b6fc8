package op

import (
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file encodes the blocks of rows that a pipe carries between clusters, both on the wire and in
// the receiver's log. It labels each block with:
//
//   - its table;
//   - its version, the time and cluster of the write, so that the newer value wins in every cluster;
//   - its path, the clusters that it has passed through, so that it does not circle a ring of pipes.
//
// Most blocks come from the sender's log. The others come from a resync, which sends stored rows that
// the receiver lacks.
//
// Labels are encoded relative to the previous block, so a sequence must be decoded from its start. The
// caller owns that state: a BlockChain to encode, and the previous PipedBlock to decode.

// ResyncPathFlag marks the path of a block that a resync has sent. A path normally lists only
// clusters. A resync sends stored rows, whose versions do not show when they were sent, so it puts
// the HLC timestamp of sending before the clusters, with this bit set. No cluster ID has the bit.
//
//	[A, B]                    written in cluster A, and forwarded by B
//	[ResyncPathFlag | t, A]   sent by a resync of A at the time t
const ResyncPathFlag id.Cluster = 1 << 63

// PipedBlock is a block that is sent between clusters. In a PipeBatch, its table is an index into
// PipeBatch.Tables.
type PipedBlock struct {
	ShippedBlock // the Table, the encoded Block, its Header and its Newest version
	// Path lists the clusters that have the block, starting with the one where it was written.
	// For a block that a resync sends, see ResyncPathFlag. In the log of a cluster, the path of
	// a block from before level 6 may end with that cluster. That mark has no meaning.
	Path []id.Cluster
}

// Earliest returns a lower bound of the HLC timestamps in the block. It does not need b.Header.
//
// A block from a single write has only the version Newest. A block may combine several writes if it
// has row versions, or if it omits columns and a resync has sent it. The bound is then zero.
func (b *PipedBlock) Earliest() hlc.Timestamp {
	fromResync := b.Path[0] >= ResyncPathFlag
	if block.HasRowVersions(b.Block) || fromResync && block.IsPartial(b.Block) {
		return 0
	}
	return b.Newest.HLCTime
}

// BlockChain encodes a sequence of PipedBlocks. Its fields describe the previous block, and the zero
// value starts a sequence. It omits the version and path if they equal those of the previous block,
// and delta-encodes the table.
type BlockChain struct {
	table  catalog.ObjectID
	newest block.Version
	path   []id.Cluster
}

// Append appends the next block of the sequence. It retains path.
func (c *BlockChain) Append(dst []byte, table catalog.ObjectID, newest block.Version, path []id.Cluster, encoded []byte) []byte {
	same := newest == c.newest && slices.Equal(path, c.path)
	dst = unpack.AppendBool(dst, same)
	if !same {
		dst, c.newest, c.path = appendClusters(block.AppendVersion(dst, newest), path), newest, path
	}
	dst, c.table = binary.AppendVarint(dst, int64(table-c.table)), table
	return unpack.AppendPrefixed(dst, encoded)
}

// DecodePipedBlock decodes the next block into b, which must hold the previous block. It reports whether
// there was one.
func DecodePipedBlock(d *unpack.Reader, b *PipedBlock) bool {
	if !DecodePipedBytes(d, b) {
		return false
	}
	d.Fail(b.Header.Parse(b.Block))
	return d.Err() == nil
}

// DecodePipedBytes is like DecodePipedBlock but does not parse the block header, which is most of the work for
// a single row.
func DecodePipedBytes(d *unpack.Reader, b *PipedBlock) bool {
	if len(d.Rest()) == 0 {
		return false
	}
	if d.Byte() == 0 {
		b.Newest, b.Path = block.DecodeVersion(d), decodeClusters(d)
	}
	b.Table += catalog.ObjectID(d.Varint())
	b.Block = d.Prefixed()
	if len(b.Block) == 0 || len(b.Path) == 0 {
		d.Invalid("block without bytes or path")
	}
	return d.Err() == nil
}
