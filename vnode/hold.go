package vnode

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Position is an entry of a log. Its stamp tells it from one that had the same index before the log
// lost its end. Zero is none.
type Position struct {
	Index id.Index
	Stamp hlc.Stamp
}

// PositionOf is that of an entry; zero if it has no statements.
func PositionOf(e consensus.Entry) Position {
	d := newDecoder(e.Data)
	if head := d.entryHead(); d.err() == nil {
		return Position{e.Index, head.first}
	}
	return Position{}
}

func (p Position) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.Index)), uint64(p.Stamp))
}

func (d *decoder) position() Position { return Position{id.Index(d.uvarint()), hlc.Stamp(d.uvarint())} }

// Hold is what a vgroup keeps for a pipe that leaves it. It is in the log, so every replica holds the
// same entries, and every master goes on from there.
type Hold struct {
	Pipe uint64
	// Anchor is the entry from which on the log is shipped. No older row has a larger stamp.
	Anchor Position
	At     Position // every vgroup of the sink has confirmed it
	After  id.Index // the log is needed behind this: At, or further if nothing concerns pipes
	Note   []byte   // the sender's; empty until the first Advance
}

// Held is the hold of a pipe; zero if it has none.
func (v *Vnode) Held(pipe uint64) Hold {
	s := v.current.Load()
	s.store.Lock()
	defer s.store.Unlock()
	h := s.piping.holdOf(pipe)
	if h == nil {
		return Hold{}
	}
	held := *h
	held.Note = s.store.Records().Get(objectKey(keyHoldNote, objectID(pipe)))
	return held
}

func (p *piping) holdOf(pipe uint64) *Hold {
	if i := slices.IndexFunc(p.holds, func(h Hold) bool { return h.Pipe == pipe }); i >= 0 {
		return &p.holds[i]
	}
	return nil
}

var _ consensus.Retainer = (*Vnode)(nil)

// Retained is behind which entry pipes need the log, if any do. It never waits.
func (v *Vnode) Retained() (after id.Index, held bool) {
	p := v.current.Load().piped.Load()
	return p.retained(), len(p.holds) > 0
}

func (p *piping) retained() id.Index {
	after := id.Index(math.MaxUint64)
	for _, h := range p.holds {
		after = min(after, h.After)
	}
	return after
}

// Anchor has a pipe hold the log from a new entry on. With doubt this vgroup may have lost entries:
// the streams that reach it compare all rows, too.
func (v *Vnode) Anchor(ctx context.Context, pipe uint64, doubt bool) (Hold, error) {
	_, err := v.propose(ctx, opHold, appendHold(pipe, Position{}, doubt, nil))
	return v.Held(pipe), err
}

// Lost is the stamp of the last Anchor with doubt: older rows that were written here may be missing here.
func (v *Vnode) Lost() hlc.Stamp { return v.current.Load().piped.Load().lost }

// Advance moves the hold of a pipe on, if it has one that is not further.
func (v *Vnode) Advance(ctx context.Context, pipe uint64, to Position, note []byte) error {
	_, err := v.propose(ctx, opHold, appendHold(pipe, to, false, note))
	return err
}

func appendHold(pipe uint64, at Position, doubt bool, note []byte) []byte {
	return appendBytes(appendBool(at.append(binary.AppendUvarint(nil, pipe)), doubt), note)
}

// hold is a barrier, so that its stamp is above all that came before it.
func (a *applier) hold(d *decoder) (outcome, error) {
	pipe, at, doubt, note := d.uvarint(), d.position(), d.byte() != 0, d.bytes()
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	p := &a.state.piping
	if at.Index == 0 {
		at = Position{a.index(), a.me.stamp}
		if a.setPiped(true); doubt {
			a.resetReceipts()
			p.lost, p.receiptsFrom = a.me.stamp, uint64(a.me.stamp) // a stream without a receipt greets again, too
		}
		p.holds = append(slices.DeleteFunc(p.holds, func(h Hold) bool { return h.Pipe == pipe }), Hold{Pipe: pipe, Anchor: at})
	}
	if h := p.holdOf(pipe); h != nil && at.Index >= h.At.Index {
		h.At, h.After = at, max(h.After, at.Index)
		a.state.store.Set(objectKey(keyHoldNote, objectID(pipe)), note)
		a.forgetVoids(p.retained())
	}
	return outcome{}, nil
}

// release ends the holds of all pipes but these.
func (a *applier) release(but []uint64) {
	p := &a.state.piping
	p.holds = slices.DeleteFunc(p.holds, func(h Hold) bool {
		gone := !slices.Contains(but, h.Pipe)
		if gone {
			a.state.store.Delete(objectKey(keyHoldNote, objectID(h.Pipe)))
		}
		return gone
	})
	a.forgetVoids(p.retained())
}
