package vnode

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is a replica's interface to pipes, which replicate a database to another cluster (package
// replication). A retention pin keeps the log entries that an outgoing pipe still needs. A removal
// (DROP, RENAME or DELETE) is shared if pipes ship it. That state is replicated: the methods read it or
// propose a change, and are safe for concurrent use.

// LastPipeEntry returns the index of the last entry that may have data for a pipe. The channel is closed
// when that index may have changed.
func (v *Vnode) LastPipeEntry() (id.Index, <-chan struct{}) {
	p := v.current.Load().Pipes()
	return p.Changed, p.Outdated
}

// Piped reports whether the database has outgoing pipes according to the log, and returns the
// pipes that have a retention pin.
func (v *Vnode) Piped() (on bool, pipes []uint64) {
	p := v.current.Load().Pipes()
	for _, pin := range p.Pins {
		pipes = append(pipes, pin.Pipe)
	}
	return p.On, pipes
}

// SetPipes records the outgoing pipes of the database, and releases the retention pins of all
// other pipes. The caller's view of the metadata must be the newest.
func (v *Vnode) SetPipes(ctx context.Context, pipes []uint64) error {
	body := []byte{op.PipesSet}
	for _, n := range pipes {
		body = binary.AppendUvarint(body, n)
	}
	_, err := v.Propose(ctx, op.KindSetPipes, body)
	return err
}

// ShareRemovals makes later removals shared if piped is true, that is, if the caller knows of
// an outgoing pipe. A new leader may get a removal before SetPipes has been called on it.
func (v *Vnode) ShareRemovals(ctx context.Context, piped bool) (err error) {
	if on, _ := v.Piped(); piped && !on {
		_, err = v.Propose(ctx, op.KindSetPipes, []byte{op.PipesExist})
	}
	return err
}

// RetentionPin returns the retention pin of a pipe, or the zero value if it has none.
func (v *Vnode) RetentionPin(pipe uint64) apply.RetentionPin {
	return v.current.Load().RetentionPin(pipe)
}

var _ consensus.Retainer = (*Vnode)(nil)

// Retained reports whether any pipe pins the log, and returns the index after which entries must
// be kept. It never blocks.
func (v *Vnode) Retained() (after id.Index, pinned bool) {
	p := v.current.Load().Pipes()
	return p.Retained(), len(p.Pins) > 0
}

// StartResync proposes a new entry and pins the log for a pipe from that entry on. Set mayHaveLost
// if this vgroup may have lost entries; its incoming streams then resync too.
func (v *Vnode) StartResync(ctx context.Context, pipe uint64, mayHaveLost bool) (apply.RetentionPin, error) {
	_, err := v.Propose(ctx, op.KindPin, op.AppendPin(pipe, op.Position{}, mayHaveLost, nil))
	return v.RetentionPin(pipe), err
}

// LostBefore returns the HLC timestamp of the last StartResync with mayHaveLost set. Rows that were
// written in this vgroup before that time may be missing from it.
func (v *Vnode) LostBefore() hlc.Timestamp { return v.current.Load().Pipes().Lost }

// AdvancePin moves the retention pin of a pipe forward and stores note with it. It has no effect if
// the pipe has no pin or the pin is already past to.
func (v *Vnode) AdvancePin(ctx context.Context, pipe uint64, to op.Position, note []byte) error {
	_, err := v.Propose(ctx, op.KindPin, op.AppendPin(pipe, to, false, note))
	return err
}

// StreamCheckpoints returns the checkpoints of all incoming streams of this vgroup.
func (v *Vnode) StreamCheckpoints() map[op.StreamID]op.StreamCheckpoint {
	return v.current.Load().StreamCheckpoints()
}

// StreamCheckpoint returns the checkpoint of a stream. Before its first delivery, only Count is set.
func (v *Vnode) StreamCheckpoint(of op.StreamID) op.StreamCheckpoint {
	return v.current.Load().StreamCheckpoint(of)
}

// maxAhead is how far the clock of another cluster may be ahead of the local clock.
const maxAhead = time.Hour

// AdmitBatch decodes and validates the payload of a delivery. owns reports whether a table belongs
// to this vgroup. All later statements of this leader get larger HLC timestamps than the batch has,
// so AdmitBatch returns fault.ErrAhead if those are too far in the future.
func (v *Vnode) AdmitBatch(payload []byte, owns func(table string) bool) (*op.PipeBatch, error) {
	d, x := unpack.Checked(payload), v.newValidator()
	defer x.release()
	in := x.decodePipeBatch(&d)
	if err := d.End(); err != nil {
		return nil, err
	}
	for i := range in.Tables {
		if !owns(in.Tables[i].Name) {
			return nil, unpack.Corruptf("table %s belongs to another vgroup", in.Tables[i].Name)
		}
	}
	newest, now := in.Newest(), v.now()
	if newest > v.Newest() && newest.Ahead(now.UnixNano()) > maxAhead {
		return nil, fmt.Errorf("%w: %s at the source, %s at the sink", fault.ErrAhead, newest.Time().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	v.batcher.raiseFloor(newest)
	return in, nil
}
