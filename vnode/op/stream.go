package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file defines and encodes the progress that the sink of a pipe stores, so that the pipe can resume
// without skipping or repeating a log entry. Each vgroup of the source cluster sends its own log, as one
// stream (StreamID). Each vgroup of the sink has a StreamCheckpoint for it. For example:
//
//	Count 7         this vgroup has applied seven KindDeliver statements of the stream
//	Position 120    they covered the source's log up to entry 120
//	Horizon 150     they left out rows of a table that the source has dropped by entry 150
//
// If the source's log no longer matches, the stream resyncs: it compares all rows and sends the
// missing ones.
//
// The types are plain values. They also travel as JSON, so field names are part of the wire format.

// StreamID identifies a stream: one pipe at one vgroup of its source.
type StreamID struct {
	// Source and Sink are the IDs that the clusters use in replication, called origins. tnode recover
	// gives a cluster a new origin, so that checkpoints from before the recovery no longer match.
	Source, Sink id.Cluster
	Group        id.Group // the vgroup of the source
	Pipe         uint64   // the number of the pipe at the source
}

// StreamCheckpoint is a vgroup's progress in an incoming stream. It is stored atomically with the
// rows.
type StreamCheckpoint struct {
	// Count increases by one with each KindDeliver statement; a large delivery has several.
	// A delivery takes effect only if it is based on
	// the current count. That makes retries and deliveries from a former leader harmless,
	// and detects a sink that was restored to an earlier state.
	Count uint64
	// Position is the last entry applied from the source's log. Zero means that the stream needs
	// a full resync.
	Position
	// Horizon helps to detect a source that has lost the end of its log, for example because its
	// directories were replaced with older copies. Normally the source checks that it still has the
	// entry at Position. In two cases the sink depends on a later entry, which Horizon holds:
	//
	//   - The source left out rows because their table is dropped later in its log. If it loses that DROP,
	//     the sink needs the rows. Horizon is the end of the source's log at that time.
	//   - The sink cleared Position to request a resync. Horizon is what Furthest returned before.
	//
	// Otherwise it is zero.
	Horizon Position `json:",omitzero"`
	// Omitted lists the clusters whose rows a source before level 6 did not forward, because
	// they had their own pipes to the sink. A later source resyncs once, and clears the list.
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
	dst = binary.AppendUvarint(dst, c.Count)
	dst = c.Position.Append(dst)
	dst = c.Horizon.Append(dst)
	dst = appendClusters(dst, c.Omitted)
	return binary.AppendUvarint(dst, uint64(c.LastDelivery))
}

// DecodeDeliveryHeader decodes a stream's key followed by its checkpoint. Both a stored record and the
// start of KindDeliver have this form.
func DecodeDeliveryHeader(d *unpack.Reader) (StreamID, StreamCheckpoint) {
	d.Byte() // the key prefix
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
