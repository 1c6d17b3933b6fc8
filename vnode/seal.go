package vnode

import (
	"context"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A vgroup that is split stands still while the last changes go to its successors.
//
//	       Seal           Supersede
//	open ───────▶ sealed ───────────▶ superseded
//	  ▲             │
//	  └── Unseal ───┘
//
// While it is sealed Read and Write fail with ErrSealed, and afterwards with ErrSuperseded.
// That is final: a statement that gets it was not carried out here, and never will be.
//
// The seal is in the log. That the group is superseded is in the metadata, and told to
// each replica after every start.

// splitState is what a replica keeps of splits. Only barriers change it, so a replay never
// meets a later one.
type splitState struct {
	// As the group that is split:
	round  uint64 // of the last Seal or Unseal
	sealed bool

	// As a successor:
	last   ticket   // of the last change of the catalog
	place  objectID // of that change in the log
	closed uint64   // shipments of rounds up to this one are refused
}

const splitVersion = 1

// append appends the record: docs/format/vnode.md.
func (s *splitState) append(dst []byte) []byte {
	dst = appendBool(binary.AppendUvarint(append(dst, splitVersion), s.round), s.sealed)
	return binary.AppendUvarint(binary.AppendUvarint(s.last.append(dst), uint64(s.place)), s.closed)
}

func loadSplit(records store.Records) (*splitState, error) {
	s := &splitState{}
	return s, records.Walk([]byte{keySplit}, func(_, record []byte) error {
		d := newDecoder(record)
		d.stop(checkVersion("record of a split", d.byte(), splitVersion))
		*s = splitState{round: d.uvarint(), sealed: d.byte() != 0, last: d.ticket(), place: objectID(d.uvarint()), closed: d.uvarint()}
		return d.end()
	})
}

func (a *applier) putSplit(s splitState) {
	a.state.split.Store(&s)
	a.state.store.Set([]byte{keySplit}, s.append(nil))
}

// seal applies Seal and Unseal, which may come twice and in any order.
func (a *applier) seal(d *decoder) (outcome, error) {
	round, sealed := d.uvarint(), d.byte() != 0
	s := *a.state.split.Load()
	if err := d.end(); err != nil || round < s.round || round == s.round && sealed {
		return outcome{}, err
	}
	s.round, s.sealed = round, sealed
	a.putSplit(s)
	return outcome{}, nil
}

// Seal stops the group for a round of a split, unless that round is over.
func (v *Vnode) Seal(ctx context.Context, round uint64) error {
	_, err := v.propose(ctx, opSeal, appendBool(binary.AppendUvarint(nil, round), true))
	return err
}

// Unseal ends a round. The caller knows that the successors will not take over in it.
func (v *Vnode) Unseal(ctx context.Context, round uint64) error {
	_, err := v.propose(ctx, opSeal, appendBool(binary.AppendUvarint(nil, round), false))
	return err
}

// propose runs a statement that is no Op.
func (v *Vnode) propose(ctx context.Context, kind opKind, body []byte) (outcome, error) {
	return v.submit(ctx, kind, StatementID{}, body)
}

// Sealed is the round for which this replica is sealed; zero if it is not.
func (v *Vnode) Sealed() uint64 {
	if s := v.current.Load().split.Load(); s.sealed {
		return s.round
	}
	return 0
}

// Supersede says that the successors of the group have taken over.
func (v *Vnode) Supersede() { v.superseded.Store(true) }

// Leads is the term in which this replica leads its group; zero if it does not.
func (v *Vnode) Leads() id.Term { return id.Term(v.leads.Load()) }

// Read returns once this replica has applied everything that was acknowledged
// before the call (a linearizable read); then Scan, Aggregate and the catalog
// show it. It fails with consensus.NotLeaderError on a host that does not lead.
// After ErrSuperseded, Outcome knows all that the group has done.
func (v *Vnode) Read(ctx context.Context) error {
	superseded := v.superseded.Load() // first: then the barrier reaches the last seal
	switch err := v.ReadOn(ctx); {
	case err != nil:
		return err
	case superseded:
		return ErrSuperseded
	case v.Sealed() != 0:
		return ErrSealed
	}
	return nil
}
