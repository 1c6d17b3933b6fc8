package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file encodes the progress of pipes in log statements and records. A pipe replicates a database
// from a source cluster to a sink, and a stream is its part for one source vgroup. The types also
// travel as JSON, so field names are part of the wire format. P3 is a property in
// docs/internals/pipes.md.

// StreamID identifies a stream: one pipe at one vgroup of its source. Clusters are identified by
// their origins, so tnode recover on either side starts a new stream without a checkpoint.
type StreamID struct {
	Source, Sink id.Cluster
	Group        id.Group
	Pipe         uint64
}

// StreamCheckpoint is a vgroup's progress in an incoming stream. It is stored atomically with the
// rows.
type StreamCheckpoint struct {
	// Count increases by one with each delivery. A delivery takes effect only if it is based on
	// the current count (P3). That makes retries and deliveries from a former leader harmless,
	// and detects a sink that was restored to an earlier state.
	Count uint64
	// Position is the last entry applied from the source's log. Zero means that the stream needs
	// a full resync.
	Position
	// Horizon is an entry after Position that the source must still have, or zero. It is the
	// end of the source's log when a batch left out the rows of a dropped table, or the
	// position before this vgroup requested a resync.
	Horizon Position `json:",omitzero"`
	// Omitted lists the origins whose rows the source left out because they have their own pipes.
	Omitted      []id.Cluster  `json:",omitempty"`
	LastDelivery hlc.Timestamp `json:"Heard"` // time of the last delivery
}

// Furthest returns the last entry of the source's log that the deliveries depend on. If the
// source no longer has it, the source has lost the end of its log.
func (c StreamCheckpoint) Furthest() Position {
	if c.Horizon.Index > c.Index {
		return c.Horizon
	}
	return c.Position
}

// Key returns the key of the stream's checkpoint record.
func (s StreamID) Key() []byte {
	key := []byte{catalog.KeyStreamCheckpoint}
	for _, n := range [...]uint64{uint64(s.Source), uint64(s.Sink), uint64(s.Group), s.Pipe} {
		key = binary.AppendUvarint(key, n)
	}
	return key
}

// Append appends the checkpoint in the form that its record and KindDeliver use.
func (c *StreamCheckpoint) Append(dst []byte) []byte {
	return binary.AppendUvarint(appendClusters(c.Horizon.Append(c.Position.Append(binary.AppendUvarint(dst, c.Count))), c.Omitted), uint64(c.LastDelivery))
}

// DecodeDeliveryHeader decodes a stream's key followed by its checkpoint. Both a stored record and the
// start of KindDeliver have this form.
func DecodeDeliveryHeader(d *unpack.Reader) (StreamID, StreamCheckpoint) {
	d.Byte()
	return StreamID{id.Cluster(d.Uvarint()), id.Cluster(d.Uvarint()), id.Group(d.Uvarint()), d.Uvarint()}, DecodeStreamCheckpoint(d)
}

// DecodeStreamCheckpoint reads the output of StreamCheckpoint.Append.
func DecodeStreamCheckpoint(d *unpack.Reader) StreamCheckpoint {
	return StreamCheckpoint{d.Uvarint(), DecodePosition(d), DecodePosition(d), decodeClusters(d), hlc.Timestamp(d.Uvarint())}
}

func appendClusters(dst []byte, list []id.Cluster) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, c := range list {
		dst = binary.AppendUvarint(dst, uint64(c))
	}
	return dst
}

func decodeClusters(d *unpack.Reader) (list []id.Cluster) {
	n := d.ListLen(1)
	if n > catalog.MaxClusters {
		d.Invalid("too many clusters")
		return nil
	}
	for range n {
		list = append(list, id.Cluster(d.Uvarint()))
	}
	return list
}

// Position identifies a log entry. Its HLC timestamp distinguishes it from an entry that had the
// same index before the log lost its tail. The zero Position identifies no entry.
type Position struct {
	Index   id.Index
	HLCTime hlc.Timestamp `json:"Stamp"`
}

// PositionOf returns the position of an entry, or zero if the entry has no statements.
func PositionOf(e consensus.Entry) Position {
	d := unpack.Checked(e.Data)
	if head := DecodeEntryHeader(&d); d.Err() == nil {
		return Position{e.Index, head.First}
	}
	return Position{}
}

// Append appends the position as two unsigned varints.
func (p Position) Append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.Index)), uint64(p.HLCTime))
}

// DecodePosition reads the output of Position.Append.
func DecodePosition(d *unpack.Reader) Position {
	return Position{id.Index(d.Uvarint()), hlc.Timestamp(d.Uvarint())}
}

// The first byte of KindSetPipes.
const (
	PipesSet    = 1 // the numbers of all outgoing pipes follow
	PipesExist  = 2 // there is at least one outgoing pipe
	PipesResync = 3 // like PipesExist, and the outgoing streams resync
)

// AppendPin returns the body of a KindPin statement. It advances the retention pin of a pipe to at or,
// if at is zero, starts a resync.
func AppendPin(pipe uint64, at Position, mayHaveLost bool, note []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(at.Append(binary.AppendUvarint(nil, pipe)), mayHaveLost), note)
}
