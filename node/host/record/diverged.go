package record

import "github.com/tarbitrator/tarbitrator/internal/id"

// This file holds the part of the Record that concerns a divergence (R53 in
// docs/internals/quorum.md). Both hosts store each other's directory. The host that detected the
// divergence also has a stale mark, which only tnode recover clears.

// Diverged reports whether this directory is marked as stale because of a divergence.
func (r *Record) Diverged() bool { return !r.DivergedFrom().IsZero() }

// DivergedFrom returns the directory that was passed to MarkDiverged, or zero if there is no such mark.
func (r *Record) DivergedFrom() id.UUID { return r.get().DivergedFrom }

// MarkDiverged durably marks this directory as stale, because its log conflicts with that of u.
func (r *Record) MarkDiverged(why string, u id.UUID) error {
	return r.update(func(c *recordData) {
		c.StaleReason, c.DetectedBy, c.DivergedFrom, c.DivergedPeer = why, id.UUID{}, u, u
	})
}

// DivergedPeer returns the last directory whose log conflicted with this one's, or zero.
func (r *Record) DivergedPeer() id.UUID { return r.get().DivergedPeer }

// SaveDivergedPeer durably sets DivergedPeer.
func (r *Record) SaveDivergedPeer(u id.UUID) error {
	if r.DivergedPeer() == u {
		return nil
	}
	return r.update(func(c *recordData) { c.DivergedPeer = u })
}
