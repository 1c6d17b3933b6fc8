package vnode

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds a vgroup's replicated state as the sink of pipes: one checkpoint for each
// incoming stream. Only Apply writes the checkpoints, and readers take the store's lock. A delivery
// is applied only if its count follows the stored one, so it takes effect at most once (P3 in
// docs/internals/pipes.md). The end of the file encodes the blocks of a delivery (pipedBlock).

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
func (r StreamCheckpoint) Furthest() Position {
	if r.Horizon.Index > r.Index {
		return r.Horizon
	}
	return r.Position
}

func (s StreamID) key() []byte {
	key := []byte{keyStreamCheckpoint}
	for _, n := range [...]uint64{uint64(s.Source), uint64(s.Sink), uint64(s.Group), s.Pipe} {
		key = binary.AppendUvarint(key, n)
	}
	return key
}

func (r *StreamCheckpoint) append(dst []byte) []byte {
	return binary.AppendUvarint(appendClusters(r.Horizon.append(r.Position.append(binary.AppendUvarint(dst, r.Count))), r.Omitted), uint64(r.LastDelivery))
}

// decodeDeliveryHeader decodes a stream's key followed by its checkpoint. Both a stored record and the
// start of opDeliver have this form.
func decodeDeliveryHeader(d *unpack.Reader) (StreamID, StreamCheckpoint) {
	d.Byte()
	return StreamID{id.Cluster(d.Uvarint()), id.Cluster(d.Uvarint()), id.Group(d.Uvarint()), d.Uvarint()}, decodeStreamCheckpoint(d)
}

func decodeStreamCheckpoint(d *unpack.Reader) StreamCheckpoint {
	return StreamCheckpoint{d.Uvarint(), decodePosition(d), decodePosition(d), decodeClusters(d), hlc.Timestamp(d.Uvarint())}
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
	if n > MaxClusters {
		d.Invalid("too many clusters")
		return nil
	}
	for range n {
		list = append(list, id.Cluster(d.Uvarint()))
	}
	return list
}

func readStreamCheckpoints(records store.Records) (map[StreamID]StreamCheckpoint, error) {
	all := map[StreamID]StreamCheckpoint{}
	return all, records.Walk([]byte{keyStreamCheckpoint}, func(key, value []byte) error {
		d := unpack.Checked(slices.Concat(key, value))
		stream, r := decodeDeliveryHeader(&d)
		all[stream] = r
		return d.End()
	})
}

// StreamCheckpoints returns the checkpoints of all incoming streams of this vgroup.
func (s *View) StreamCheckpoints() map[StreamID]StreamCheckpoint {
	s.store.Lock()
	defer s.store.Unlock()
	all, _ := readStreamCheckpoints(s.store.Records()) // state.load has validated them
	return all
}

// StreamCheckpoint returns the checkpoint of a stream. Before its first delivery, only Count is set.
func (s *View) StreamCheckpoint(of StreamID) StreamCheckpoint {
	s.store.Lock()
	defer s.store.Unlock()
	return s.streamCheckpointLocked(of)
}

func (s *View) streamCheckpointLocked(of StreamID) StreamCheckpoint {
	if record := s.store.Records().Get(of.key()); record != nil {
		d := unpack.Checked(record)
		return decodeStreamCheckpoint(&d) // state.load has validated it
	}
	return StreamCheckpoint{Count: s.pipes.initialCount}
}

// resetStreamCheckpoints forces a full resync of the incoming streams of this vgroup. It leaves out
// those from the cluster except, which may be zero.
func (a *applier) resetStreamCheckpoints(except id.Cluster) {
	s, exceptPrefix := a.state.store, binary.AppendUvarint([]byte{keyStreamCheckpoint}, uint64(except))
	var keys [][]byte
	_ = s.Records().Walk([]byte{keyStreamCheckpoint}, func(key, _ []byte) error { keys = append(keys, key); return nil }) // only the callback can fail
	for _, key := range keys {
		switch {
		case len(keys) >= maxStreamCheckpoints:
			s.Delete(key)
		case bytes.HasPrefix(key, exceptPrefix):
			continue
		default:
			d := unpack.Checked(s.Records().Get(key)) // state.load has validated it
			reset := StreamCheckpoint{Count: uint64(a.version.hlcTime), Horizon: decodeStreamCheckpoint(&d).Furthest()}
			s.Set(key, reset.append(nil))
		}
		a.state.pipes.initialCount = uint64(a.version.hlcTime)
	}
}

// deliver atomically stores the rows of a delivery and the stream's new checkpoint.
func (a *applier) deliver(d *unpack.Reader) (outcome, error) {
	stream, next := decodeDeliveryHeader(d)
	blocks, last := *d, a.state.streamCheckpointLocked(stream)
	stale := next.Count != last.Count+1
	var tables []*Table // one for each block
	for b := (pipedBlock{}); decodePipedBytes(d, &b); {
		t := a.state.editor.lookup(b.table)
		schema, _ := schemaOf(b.block)
		stale = stale || t == nil || schema > uint64(t.Schema().Version)
		tables = append(tables, t)
	}
	if err := d.End(); err != nil || stale {
		return outcome{fault: faultStaleDelivery}, err
	}
	for b := (pipedBlock{}); decodePipedBlock(&blocks, &b); tables = tables[1:] {
		if err := a.putPiped(tables[0], &b); err != nil {
			return outcome{}, err
		}
	}
	if blocks.Err() != nil {
		return outcome{}, blocks.Err()
	}
	// Other clusters omit the rows of an origin that has its own stream. A new stream may lack rows
	// that its source has shipped to them and removed since, so they must compare theirs.
	if a.state.store.Records().Get(stream.key()) == nil {
		a.resetStreamCheckpoints(stream.Source)
	}
	a.state.pipes.used = true
	a.state.store.Set(stream.key(), next.append(nil))
	return outcome{}, nil
}

func (a *applier) putPiped(t *Table, b *pipedBlock) error {
	a.at.hlcTime = max(a.at.hlcTime, b.newest.hlcTime)
	a.state.changes.note(b.table, Range{From: b.header.first, To: b.header.last + 1}, b.oldest())
	return a.putRows(t, b.newest, b.oldest(), b.block, &b.header)
}

// pipedBlock is a block that is sent between clusters. In a pipeBatch, its table is an index into
// pipeBatch.tables.
type pipedBlock struct {
	shippedBlock
	// path lists the clusters that have the block, starting with the one where it was written.
	// For a block that a resync sends, see resyncPathFlag.
	path []id.Cluster
}

// earliest returns a lower bound of the HLC timestamps in the block. It does not need b.header.
func (b *pipedBlock) earliest() hlc.Timestamp {
	merged := b.path[0] >= resyncPathFlag
	if hasRowVersions(b.block) || merged && isPartial(b.block) {
		return 0
	}
	return b.newest.hlcTime
}

// resyncPathFlag is larger than every origin. The path of a block that a resync sends starts with resyncPathFlag
// combined with the HLC timestamp of that moment.
const resyncPathFlag id.Cluster = 1 << 63

// blockChain encodes a sequence of pipedBlocks. It omits the version and path if they equal those
// of the previous block, and delta-encodes the table.
type blockChain struct {
	table  objectID
	newest version
	path   []id.Cluster
}

func (c *blockChain) append(dst []byte, table objectID, newest version, path []id.Cluster, block []byte) []byte {
	same := newest == c.newest && slices.Equal(path, c.path)
	if dst = unpack.AppendBool(dst, same); !same {
		dst, c.newest, c.path = appendClusters(appendVersion(dst, newest), path), newest, path
	}
	dst, c.table = binary.AppendVarint(dst, int64(table-c.table)), table
	return unpack.AppendPrefixed(dst, block)
}

// decodePipedBlock decodes the next block into b, which must hold the previous block. It reports whether
// there was one.
func decodePipedBlock(d *unpack.Reader, b *pipedBlock) bool {
	if !decodePipedBytes(d, b) {
		return false
	}
	d.Fail(b.header.parse(b.block))
	return d.Err() == nil
}

// decodePipedBytes is like pipedBlock but does not parse the block header, which is most of the work for
// a single row.
func decodePipedBytes(d *unpack.Reader, b *pipedBlock) bool {
	if len(d.Rest()) == 0 {
		return false
	}
	if d.Byte() == 0 {
		b.newest, b.path = decodeVersion(d), decodeClusters(d)
	}
	b.table += objectID(d.Varint())
	if b.block = d.Prefixed(); len(b.block) == 0 || len(b.path) == 0 {
		d.Invalid("block without bytes or path")
	}
	return d.Err() == nil
}

// StreamCheckpoints returns the checkpoints of all incoming streams of this vgroup.
func (v *Vnode) StreamCheckpoints() map[StreamID]StreamCheckpoint {
	return v.current.Load().StreamCheckpoints()
}

// StreamCheckpoint returns the checkpoint of a stream. Before its first delivery, only Count is set.
func (v *Vnode) StreamCheckpoint(of StreamID) StreamCheckpoint {
	return v.current.Load().StreamCheckpoint(of)
}

// maxStreamCheckpoints limits the stream checkpoints of a vgroup. At the limit all are deleted, and
// the streams that still exist resync. It allows four sources of 1,024 vgroups, the most that
// a database can have, and limits the checkpoints to 10 MB.
const maxStreamCheckpoints = 1 << 12
