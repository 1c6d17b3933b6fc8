package record

import (
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the part of the Record that guards against running from a stale data directory:
// one that was restored or cloned, and may lack acknowledged votes and entries (R42 in
// docs/internals/quorum.md). Each start extends the directory's lineage, the sequence of its
// starts, which peers verify. If a peer rejects the lineage, the directory is marked, and the mark
// survives restarts.

// ErrStaleWAL means that the WAL is older than the Record, or was removed.
var ErrStaleWAL = errors.New("part of the data directory is stale")

// Begin records this start in the lineage. sequence is the number of the last batch found in the
// WAL; Begin fails if an earlier start found a later one. The host must not send any message until
// Begin has returned (R42).
func (r *Record) Begin(sequence uint64) error {
	if last := r.Lineage(); sequence < last.Sequence {
		return fmt.Errorf("the WAL ends at batch %d, but start %d of this host found batch %d: %w: %s. Keep this data directory; %s",
			sequence, last.Boot, last.Sequence, ErrStaleWAL, alarm.StaleCauses, alarm.AskOtherHost)
	}
	return r.update(func(c *recordData) { c.Starts = c.Starts.Next(r.nonce, sequence) })
}

// Lineage returns the history of this directory's starts.
func (r *Record) Lineage() peer.Lineage { return r.get().Starts }

// StaleReason returns why this directory was marked as stale, or "" if it was not. A stale directory
// must not serve.
func (r *Record) StaleReason() string { return r.get().StaleReason }

// StaleCause returns the cause of the mark. It is peer.Outdated if there is no mark.
func (r *Record) StaleCause() peer.StaleCause { return peer.CauseOf(r.StaleReason()) }

// DetectedBy returns the arbitrator that detected this directory as stale. It is zero if a data host
// did, or if the directory is not stale.
func (r *Record) DetectedBy() id.UUID { return r.get().DetectedBy }

// MarkStale durably marks the directory as stale, because the peer that detected it may be
// down at the next start. The first reason is kept. arbitrator is that peer, or zero for a data host.
func (r *Record) MarkStale(why string, arbitrator id.UUID) error {
	if r.StaleReason() != "" {
		return nil
	}
	return r.update(func(c *recordData) { c.StaleReason, c.DetectedBy = why, arbitrator })
}

// Trust clears the stale mark at an operator's request, if an arbitrator set it. It returns an
// error if a data host set it, because a data host has rows to compare with. Later rejections
// by the same arbitrator are ignored.
func (r *Record) Trust() error {
	now := r.get()
	why, detectedBy := now.StaleReason, now.DetectedBy
	switch {
	case why == "":
		return nil
	case detectedBy.IsZero():
		return fmt.Errorf("a data host found that this data directory is stale (%s): "+
			"this cannot be overridden; %s", why, alarm.AskOtherHost)
	}
	return r.update(func(c *recordData) { c.StaleReason, c.DetectedBy, c.IgnoredArbitrator = "", id.UUID{}, detectedBy })
}

// Retired reports whether this host has learnt that it was removed, or that its cluster was rebuilt elsewhere.
// Its replicas then must not answer without a master.
func (r *Record) Retired() bool { return r.get().Retired }

// SetRetired sets the result of Retired. It writes nothing if that is unchanged.
func (r *Record) SetRetired(retired bool) error {
	if r.Retired() == retired {
		return nil
	}
	return r.update(func(c *recordData) { c.Retired = retired })
}
