package vnode

import (
	"context"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is a replica's role as the source of a pipe, which replicates a database to another
// cluster, the sink (package replication). pipe_sink.go has the other role.
//
// The source must keep its log until the sink has received it. Each pipe therefore has a retention
// pin, a position after which the log is not compacted:
//
//  1. SetPipes records which pipes exist.
//  2. StartResync sets the pin at a new entry. Older rows reach the sink by a resync, which compares
//     the stored rows of both clusters.
//  3. AdvancePin moves the pin as the sink confirms entries. Package consensus reads it with LogPin.
//
// Package apply owns the pins. They change only through the log, so a new leader can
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
		_, err = v.Propose(ctx, op.KindSetPipes, []byte{op.PipesNonEmpty})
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
// if this vgroup may have lost entries; its incoming streams then resync too, to recover the rows.
// senderState is stored with the pin, as in AdvancePin.
func (v *Vnode) StartResync(ctx context.Context, pipe uint64, mayHaveLost bool, senderState []byte) (apply.RetentionPin, error) {
	_, err := v.Propose(ctx, op.KindPin, op.AppendPin(pipe, op.Position{}, mayHaveLost, senderState))
	return v.RetentionPin(pipe), err
}

// LostBefore returns the HLC timestamp of the last StartResync with mayHaveLost set. Rows that were
// written in this vgroup before that time may be missing from it.
func (v *Vnode) LostBefore() hlc.Timestamp { return v.current.Load().Pipes().DataLossAt }

// AdvancePin moves the retention pin of a pipe forward and stores senderState with it. It has no effect if
// the pipe has no pin or the pin is already past to.
func (v *Vnode) AdvancePin(ctx context.Context, pipe uint64, to op.Position, senderState []byte) error {
	_, err := v.Propose(ctx, op.KindPin, op.AppendPin(pipe, to, false, senderState))
	return err
}
