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

// This file stores the rows that another cluster delivers through a pipe. A delivery can arrive twice,
// for example after a lost reply, or arrive late from a former leader. It must take effect at most
// once.
//
// The vgroup therefore keeps a stream checkpoint for each stream, that is, each remote vgroup that sends
// to it. It holds a sequence number (Count) and the position reached in the sender's log. A sender that
// finds no position resyncs: it compares all rows and sends the missing ones.
//
//	event      Count                                 position
//	delivery   must be the stored Count plus one     that of the delivery
//	reset      jumps to the current HLC timestamp    none
//
// Invariant: Count only increases, and a reset jumps past every delivery in flight.
//
// Only Apply writes the checkpoints, under the store's lock and atomically with the rows.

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

// resetStreamCheckpoints makes the incoming streams resync by clearing their positions. It spares the
// streams from the cluster except, which may be zero. At maxStreamCheckpoints it deletes all
// checkpoints instead, including that cluster's.
//
// The old position is kept as Horizon, so the sender can still check that it has that entry.
func (a *applier) resetStreamCheckpoints(except id.Cluster) {
	s, exceptPrefix := a.state.store, binary.AppendUvarint([]byte{catalog.KeyStreamCheckpoint}, uint64(except))
	var keys [][]byte
	// Only the callback can fail.
	_ = s.Records().Walk([]byte{catalog.KeyStreamCheckpoint}, func(key, _ []byte) error { keys = append(keys, key); return nil })
	count := uint64(a.version.HLCTime)
	if len(keys) >= maxStreamCheckpoints {
		for _, key := range keys {
			s.Delete(key)
		}
	} else {
		keys = slices.DeleteFunc(keys, func(key []byte) bool { return bytes.HasPrefix(key, exceptPrefix) })
		for _, key := range keys {
			d := unpack.Checked(s.Records().Get(key)) // Load has validated it
			reset := op.StreamCheckpoint{Count: count, Horizon: op.DecodeStreamCheckpoint(&d).Furthest()}
			s.Set(key, reset.Append(nil))
		}
	}
	if len(keys) > 0 {
		a.state.pipes.initialCount = count // the Count of streams without a checkpoint
	}
}

// deliver atomically stores the rows of a delivery and the stream's new checkpoint. It reads the
// blocks twice, first to check them and then to store them. It stores nothing and reports
// fault.StaleDelivery if the count is not the next one, or a block's table or schema version does not
// exist here.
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

		// Rows that were already overdue at their source may be an import.
		isResync := b.Path[0] >= op.ResyncPathFlag
		if !isResync && b.Header.First >= a.overdueBefore(b.Oldest()) {
			a.noteOverdue(tables[0], b.Header.First, b.Header.Last, a.overdueBefore(a.version.HLCTime))
		}
	}
	if blocks.Err() != nil {
		return Outcome{}, blocks.Err()
	}

	// The first delivery of a stream makes the streams of all other clusters resync. Suppose that
	// cluster A sends to B, and both send here. B leaves out A's rows if its pipe does not forward.
	// But A may have removed rows since it sent them to B,
	// and only a resync with B supplies those.
	if a.state.store.Records().Get(stream.Key()) == nil {
		a.resetStreamCheckpoints(stream.Source)
	}
	a.state.pipes.Used = true
	a.state.store.Set(stream.Key(), next.Append(nil))
	return Outcome{}, nil
}

// putPiped stores a delivered block, and advances the HLC so that later local writes win over it.
func (a *applier) putPiped(t *catalog.Table, b *op.PipedBlock) error {
	a.applied.HLCTime = max(a.applied.HLCTime, b.Newest.HLCTime)
	a.state.changes.RecordRows(b.Table, block.Range{From: b.Header.First, To: b.Header.Last + 1}, b.Oldest())
	return a.putRows(t, b.Newest, b.Oldest(), b.Block, &b.Header)
}
