package apply

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds a vgroup's replicated state as the sink of pipes: one checkpoint for each incoming
// stream. Only Apply writes the checkpoints, under the store's lock. A delivery is applied only if its
// count follows the stored one, so it takes effect at most once (P3 in docs/internals/pipes.md).

// maxStreamCheckpoints limits the stream checkpoints of a vgroup. At the limit all are deleted, and
// the streams that still exist resync. It allows four sources of 1,024 vgroups, the most that
// a database can have, and limits the checkpoints to 10 MB.
const maxStreamCheckpoints = 1 << 12

func readStreamCheckpoints(records store.Records) (map[op.StreamID]op.StreamCheckpoint, error) {
	all := map[op.StreamID]op.StreamCheckpoint{}
	return all, records.Walk([]byte{catalog.KeyStreamCheckpoint}, func(key, value []byte) error {
		d := unpack.Checked(slices.Concat(key, value))
		stream, r := op.DecodeDeliveryHeader(&d)
		all[stream] = r
		return d.End()
	})
}

// resetStreamCheckpoints forces a full resync of the incoming streams of this vgroup. It leaves out
// those from the cluster except, which may be zero.
func (a *applier) resetStreamCheckpoints(except id.Cluster) {
	s, exceptPrefix := a.state.store, binary.AppendUvarint([]byte{catalog.KeyStreamCheckpoint}, uint64(except))
	var keys [][]byte
	_ = s.Records().Walk([]byte{catalog.KeyStreamCheckpoint}, func(key, _ []byte) error { keys = append(keys, key); return nil }) // only the callback can fail
	for _, key := range keys {
		switch {
		case len(keys) >= maxStreamCheckpoints:
			s.Delete(key)
		case bytes.HasPrefix(key, exceptPrefix):
			continue
		default:
			d := unpack.Checked(s.Records().Get(key)) // Load has validated it
			reset := op.StreamCheckpoint{Count: uint64(a.version.HLCTime), Horizon: op.DecodeStreamCheckpoint(&d).Furthest()}
			s.Set(key, reset.Append(nil))
		}
		a.state.pipes.initialCount = uint64(a.version.HLCTime)
	}
}

// deliver atomically stores the rows of a delivery and the stream's new checkpoint.
func (a *applier) deliver(d *unpack.Reader) (Outcome, error) {
	stream, next := op.DecodeDeliveryHeader(d)
	blocks, last := *d, a.state.streamCheckpointLocked(stream)
	stale := next.Count != last.Count+1
	var tables []*catalog.Table // one for each block
	for b := (op.PipedBlock{}); op.DecodePipedBytes(d, &b); {
		t := a.state.editor.Lookup(b.Table)
		schema, _ := block.SchemaVersion(b.Block)
		stale = stale || t == nil || schema > uint64(t.Schema().Version)
		tables = append(tables, t)
	}
	if err := d.End(); err != nil || stale {
		return Outcome{Fault: fault.StaleDelivery}, err
	}
	for b := (op.PipedBlock{}); op.DecodePipedBlock(&blocks, &b); tables = tables[1:] {
		if err := a.putPiped(tables[0], &b); err != nil {
			return Outcome{}, err
		}
	}
	if blocks.Err() != nil {
		return Outcome{}, blocks.Err()
	}
	// Other clusters omit the rows of an origin that has its own stream. A new stream may lack rows
	// that its source has shipped to them and removed since, so they must compare theirs.
	if a.state.store.Records().Get(stream.Key()) == nil {
		a.resetStreamCheckpoints(stream.Source)
	}
	a.state.pipes.Used = true
	a.state.store.Set(stream.Key(), next.Append(nil))
	return Outcome{}, nil
}

// putPiped stores a delivered block, and advances the HLC so that later local writes win over it.
func (a *applier) putPiped(t *catalog.Table, b *op.PipedBlock) error {
	a.at.HLCTime = max(a.at.HLCTime, b.Newest.HLCTime)
	a.state.changes.Note(b.Table, block.Range{From: b.Header.First, To: b.Header.Last + 1}, b.Oldest())
	return a.putRows(t, b.Newest, b.Oldest(), b.Block, &b.Header)
}
