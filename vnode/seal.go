package vnode

import (
	"context"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file takes a vgroup out of service at the end of a split. The old vgroup is sealed while its
// last changes are sent to its successors, the new vgroups.
//
//	       Seal           Supersede
//	open ───────▶ sealed ───────────▶ superseded
//	  ▲             │
//	  └── Unseal ───┘
//
// Read and Write fail with fault.ErrSealed while it is sealed, and with fault.ErrSuperseded once it is
// superseded. fault.ErrSuperseded is final: the statement was not executed here, and never will be.
//
// The seal is recorded in the log. The superseded state is recorded in the metadata, so Supersede
// is called on each replica after every start.
//
// The mnode numbers the steps of a split, called rounds, and a seal belongs to one round. The methods
// here are safe for concurrent use. apply/split.go applies the seal.

// Seal blocks reads and writes for a round of a split. It has no effect if that round has ended.
func (v *Vnode) Seal(ctx context.Context, round uint64) error {
	_, err := v.Propose(ctx, op.KindSeal, unpack.AppendBool(binary.AppendUvarint(nil, round), true))
	return err
}

// Unseal ends a round. The caller must be sure that the successors will not take over in it.
func (v *Vnode) Unseal(ctx context.Context, round uint64) error {
	_, err := v.Propose(ctx, op.KindSeal, unpack.AppendBool(binary.AppendUvarint(nil, round), false))
	return err
}

// Sealed returns the round for which this replica is sealed, or zero if it is not sealed.
func (v *Vnode) Sealed() uint64 {
	return v.current.Load().Sealed()
}

// Supersede records, in memory, that the successors of the group have taken over.
func (v *Vnode) Supersede() { v.superseded.Store(true) }

// Superseded reports whether Supersede was called.
func (v *Vnode) Superseded() bool { return v.superseded.Load() }

// NextSplitSequence returns the sequence number for the next batch of a split. It increases across
// all Shippers (package node/split/shipper) of this replica.
func (v *Vnode) NextSplitSequence() uint64 { return v.splitSequence.Add(1) }
