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

// This file has the methods that pipes call on a replica. A pipe replicates a database from a source
// cluster to a sink (package replication), and a vgroup can have both roles at once.
//
// The source must keep its log until the sink has received it. Each pipe therefore has a retention
// pin, a position after which the log is not compacted:
//
//  1. SetPipes records which pipes exist.
//  2. StartResync sets the pin at a new entry. Older rows reach the sink by a resync, which compares
//     the stored rows of both clusters.
//  3. AdvancePin moves the pin as the sink confirms entries. Package consensus reads it with Retained.
//
// The sink validates each incoming batch (AdmitBatch), and stores how much of each source vgroup's
// log has arrived (StreamCheckpoint).
//
// A vgroup with both roles can recover rows. If it may have lost entries, StartResync also makes
// the incoming streams resync, and LostBefore returns when that happened.
//
// Package apply owns the pins and checkpoints. They change only through the log, so a new leader can
// resume from them. All methods are safe for concurrent use.

// LastPipeEntry returns the index of the last entry that may have data for a pipe. The channel is closed
// when that index may have changed.
func (v *Vnode) LastPipeEntry() (id.Index, <-chan struct{}) {
	p := v.current.Load().Pipes()
	return p.LastDataIndex, p.Outdated
}

// OutgoingPipes reports whether the database has outgoing pipes according to the log, and returns the
// pipes that have a retention pin.
func (v *Vnode) OutgoingPipes() (on bool, pipes []uint64) {
	p := v.current.Load().Pipes()
	for _, pin := range p.Pins {
		pipes = append(pipes, pin.Pipe)
	}
	return p.HasOutgoing, pipes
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

// EnsureRemovalsReplicate ensures that pipes replicate any later DROP, RENAME or DELETE. They do so only if the
// log already records an outgoing pipe, and a new leader may get such a statement before SetPipes is
// called on it. piped says whether the caller knows of an outgoing pipe; if not, nothing is proposed.
func (v *Vnode) EnsureRemovalsReplicate(ctx context.Context, piped bool) (err error) {
	if on, _ := v.OutgoingPipes(); piped && !on {
		_, err = v.Propose(ctx, op.KindSetPipes, []byte{op.PipesExist})
	}
	return err
}

// RetentionPin returns the retention pin of a pipe, or the zero value if it has none.
func (v *Vnode) RetentionPin(pipe uint64) apply.RetentionPin {
	return v.current.Load().RetentionPin(pipe)
}

var _ consensus.Retainer = (*Vnode)(nil)

// LogPin reports whether any pipe pins the log, and returns the index after which entries must
// be kept. It never blocks.
func (v *Vnode) LogPin() (after id.Index, pinned bool) {
	p := v.current.Load().Pipes()
	return p.RetainAfter(), len(p.Pins) > 0
}

// StartResync proposes a new entry and pins the log for a pipe from that entry on. Set mayHaveLost
// if this vgroup may have lost entries; its incoming streams then resync too.
func (v *Vnode) StartResync(ctx context.Context, pipe uint64, mayHaveLost bool) (apply.RetentionPin, error) {
	_, err := v.Propose(ctx, op.KindPin, op.AppendPin(pipe, op.Position{}, mayHaveLost, nil))
	return v.RetentionPin(pipe), err
}

// LostBefore returns the HLC timestamp of the last StartResync with mayHaveLost set. Rows that were
// written in this vgroup before that time may be missing from it.
func (v *Vnode) LostBefore() hlc.Timestamp { return v.current.Load().Pipes().DataLossAt }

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
	if newest > v.AppliedHLCTime() && newest.Ahead(now.UnixNano()) > maxAhead {
		return nil, fmt.Errorf("%w: %s at the source, %s at the sink", fault.ErrAhead, newest.Time().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	v.batcher.raiseFloor(newest)
	return in, nil
}
