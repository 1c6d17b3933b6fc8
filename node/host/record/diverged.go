package record

import (
	"errors"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the part of the Record that concerns a divergence (R53 in
// docs/internals/quorum.md). Both hosts store each other's directory. The host that detected the
// divergence also has a stale mark, which only tnode recover clears.

// Diverged reports whether this directory is marked as stale because of a divergence.
func (r *Record) Diverged() bool { return peer.CauseOf(r.StaleReason()) == peer.Diverged }

// DivergedPeer returns the last directory whose log conflicted with this one's, or zero.
func (r *Record) DivergedPeer() id.UUID { return r.get().DivergedPeer }

// SaveDivergedPeer durably sets DivergedPeer.
func (r *Record) SaveDivergedPeer(u id.UUID) error {
	if r.DivergedPeer() == u {
		return nil
	}
	return r.update(func(c *recordData) { c.DivergedPeer = u })
}

// CheckDiverged returns an error if this host has stopped because of a conflict with directory u.
func (r *Record) CheckDiverged(u id.UUID) error {
	if r.Diverged() && r.DivergedPeer() == u {
		return errors.New(r.StaleReason())
	}
	return nil
}
