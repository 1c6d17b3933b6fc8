package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A split copies a vgroup to new vgroups, its successors. The old vgroup ships batches, and a successor
// adopts each as one statement in its own log. This file encodes them:
//
//	KindAdoptTables       CatalogBatch          tables to add and remove
//	KindAdoptRows         ShippedBlocks         rows, with their original versions
//	KindAdoptTombstones   TombstoneBatch        the time ranges that DELETE has removed
//	KindAdoptDrops        catalog.DropRecords   the DROPs that pipes replicate
//
// Every batch starts with a FencingToken. The types are plain values that belong to the caller.

// FencingToken orders the batches of all leaders of the old vgroup, so that a successor can reject a
// delayed batch that would undo newer ones. Round is the phase of the split, as numbered by the mnode.
type FencingToken struct {
	Round    uint64
	Term     id.Term // the term of the sending leader
	Sequence uint64  // increases within a term
}

// Before reports whether t was issued before o. It ignores the rounds.
func (t FencingToken) Before(o FencingToken) bool {
	return t.Term < o.Term || t.Term == o.Term && t.Sequence < o.Sequence
}

// Append appends the token as three unsigned varints.
func (t FencingToken) Append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, t.Round), uint64(t.Term)), t.Sequence)
}

// DecodeFencingToken reads the output of FencingToken.Append.
func DecodeFencingToken(d *unpack.Reader) FencingToken {
	return FencingToken{Round: d.Uvarint(), Term: id.Term(d.Uvarint()), Sequence: d.Uvarint()}
}

// CatalogBatch is a batch of changes to a successor's catalog. All ids in it are the successor's.
type CatalogBatch struct {
	FencingToken
	HLCTime, RetentionTime hlc.Timestamp  // the old vgroup's newest applied time, and its "now" for KEEP
	Expiry                 catalog.Expiry // which rows have expired in the old vgroup
	Closes                 bool           // this is the last batch of its round
	Remove                 []catalog.ObjectID
	Add                    [][]byte // encoded object records
}

// Append appends the body of a KindAdoptTables statement.
func (b *CatalogBatch) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(b.FencingToken.Append(dst), uint64(b.HLCTime))
	dst = unpack.AppendBool(binary.BigEndian.AppendUint64(dst, uint64(b.RetentionTime)), b.Closes)
	dst = binary.AppendUvarint(dst, uint64(len(b.Remove)))
	for _, of := range b.Remove {
		dst = binary.AppendUvarint(dst, uint64(of))
	}
	dst = binary.AppendUvarint(dst, uint64(len(b.Add)))
	for _, record := range b.Add {
		dst = unpack.AppendPrefixed(dst, record)
	}
	return b.Expiry.Append(dst)
}

// DecodeCatalogBatch decodes a batch of catalog changes, and the objects that it adds.
func DecodeCatalogBatch(d *unpack.Reader) (s CatalogBatch, added []catalog.Object) {
	s = CatalogBatch{
		FencingToken:  DecodeFencingToken(d),
		HLCTime:       hlc.Timestamp(d.BigUint64()),
		RetentionTime: hlc.Timestamp(d.BigUint64()),
		Closes:        d.Byte() != 0,
	}
	for range d.ListLen(1) {
		s.Remove = append(s.Remove, catalog.ObjectID(d.Uvarint()))
	}
	for n := d.ListLen(2); n > 0 && d.Err() == nil; n-- {
		o, err := catalog.ParseObject(d.Prefixed())
		d.Fail(err)
		added = append(added, o)
	}
	s.Expiry = catalog.DecodeExpiry(d)
	return s, added
}

// ShippedBlock is one block in a batch of rows. A batch is a FencingToken followed by such blocks.
type ShippedBlock struct {
	Table  catalog.ObjectID
	Newest block.Version // newest version; applies to all rows unless they have their own
	Block  []byte
	Header block.Header
}

// Append appends the block to the body of a KindAdoptRows statement.
func (b *ShippedBlock) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, uint64(b.Table)), uint64(b.Newest.HLCTime))
	return unpack.AppendPrefixed(binary.BigEndian.AppendUint64(dst, uint64(b.Newest.Origin)), b.Block)
}

// DecodeRowBatch reads the body of a KindAdoptRows statement. It parses only the headers of the blocks,
// which alias the input.
func DecodeRowBatch(d *unpack.Reader) (t FencingToken, blocks []ShippedBlock) {
	for t = DecodeFencingToken(d); len(d.Rest()) > 0 && d.Err() == nil; {
		b := ShippedBlock{
			Table:  catalog.ObjectID(d.Uvarint()),
			Newest: block.Version{HLCTime: hlc.Timestamp(d.BigUint64()), Origin: id.Cluster(d.BigUint64())},
			Block:  d.Prefixed(),
		}
		d.Fail(b.Header.Parse(b.Block))
		blocks = append(blocks, b)
	}
	return t, blocks
}

// Oldest returns a lower bound of the HLC timestamps in the block.
func (b *ShippedBlock) Oldest() hlc.Timestamp {
	if b.Header.HasRowVersions || b.Header.Partial {
		return 0
	}
	return b.Newest.HLCTime
}

// TombstoneBatch is a batch of range tombstones, the body of KindAdoptTombstones.
type TombstoneBatch struct {
	FencingToken
	Tombstones []ShippedTombstone
}

// ShippedTombstone is one range tombstone of a TombstoneBatch. It is shared if pipes ship it to other
// clusters.
type ShippedTombstone struct {
	Table catalog.ObjectID // the id in the successor
	block.Range
	UpTo    block.Version
	Shared  bool
	NoStart bool
}

// Append appends the body of a KindAdoptTombstones statement.
func (b *TombstoneBatch) Append(dst []byte) []byte {
	dst = b.FencingToken.Append(dst)
	for _, e := range b.Tombstones {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(e.Table)), e.From), e.To)
		dst = appendTwoFlags(block.AppendVersion(dst, e.UpTo), e.Shared, e.NoStart)
	}
	return dst
}

// DecodeTombstoneBatch reads the output of TombstoneBatch.Append.
func DecodeTombstoneBatch(d *unpack.Reader) TombstoneBatch {
	s := TombstoneBatch{FencingToken: DecodeFencingToken(d)}
	for len(d.Rest()) > 0 {
		e := ShippedTombstone{
			Table: catalog.ObjectID(d.Uvarint()),
			Range: block.Range{From: d.Varint(), To: d.Varint()},
			UpTo:  block.DecodeVersion(d),
		}
		e.Shared, e.NoStart = decodeTwoFlags(d)
		s.Tombstones = append(s.Tombstones, e)
	}
	return s
}

// DecodeDropBatch reads the body of a KindAdoptDrops statement. piped reports whether the database has
// outgoing pipes.
func DecodeDropBatch(d *unpack.Reader) (t FencingToken, piped bool, list []catalog.DropRecord) {
	for t, piped = DecodeFencingToken(d), d.Byte() != 0; len(d.Rest()) > 0; {
		list = append(list, catalog.DecodeDropRecord(d))
	}
	return t, piped, list
}
