package apply

import (
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file maintains PipeState.HasOutgoing: whether a pipe replicates this database to another cluster.
//
// Having an outgoing pipe decides how far a removal (DROP, RENAME or DELETE) reaches:
//
//	shared   applied while there was an outgoing pipe, or delivered by a pipe; pipes ship it
//	local    any other; it is not shipped, and never hides data that a pipe delivers later
//
// All earlier removals become local when the first outgoing pipe is created or the last one is dropped.
// Joining two clusters therefore removes no data from either.
//
// Only Apply changes HasOutgoing, under the store's lock.

// shares reports whether a removal that was shared at the given entry is still shared.
func (p *PipeState) shares(entry id.Index) bool { return entry >= p.sharedFrom }

// applySetPipes applies op.KindSetPipes, which has three modes:
//
//	PipesSet       lists all outgoing pipes, possibly none; the pins of other pipes are released
//	PipesNonEmpty  there is at least one outgoing pipe
//	PipesResync    like PipesNonEmpty, and all outgoing streams must resync
func (a *applier) applySetPipes(d *unpack.Reader) (Outcome, error) {
	mode := d.Byte()
	var pipes []uint64
	for len(d.Rest()) > 0 {
		pipes = append(pipes, d.Uvarint())
	}
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	if mode == op.PipesSet {
		a.releasePins(pipes)
	}
	a.setHasOutgoing(mode != op.PipesSet || len(pipes) > 0)
	if mode == op.PipesResync {
		a.state.pipes.ResyncBefore = a.index()
	}
	return Outcome{}, nil
}

// setHasOutgoing records whether the database has outgoing pipes. A change makes all earlier removals
// local. The incoming streams of this vgroup then resync, and so deliver their own shared
// removals again. It also clears the retirements, the history of dropped and renamed columns.
func (a *applier) setHasOutgoing(on bool) {
	p, c := &a.state.pipes, a.state.catalog
	p.Used = true
	if p.HasOutgoing == on {
		return
	}
	p.HasOutgoing, p.sharedFrom = on, a.index()
	a.forceResync()
	for _, s := range c.StablesByID() {
		if s.ClearRetirements() {
			a.putChanged(s.ID, catalog.AppendStable(nil, s))
		}
	}
	for t := range c.AllStored { // only Apply changes the catalog
		if t.ClearRetirements() {
			a.putChanged(t.ID, catalog.AppendTable(nil, t))
		}
	}
}

// syncHasOutgoing makes PipeState.HasOutgoing agree with the mnode. A statement about a super table
// carries an op.Date: when the mnode accepted it, and whether the database had an outgoing pipe then.
// Each vgroup learns of a pipe at a different moment, but all must agree on whether that statement is
// shared, so the mnode's answer wins. Other statements have a zero date and change nothing.
func (a *applier) syncHasOutgoing() {
	if a.date.HLCTime != 0 && a.date.Piped != a.state.pipes.HasOutgoing {
		a.releasePins(nil)
		a.setHasOutgoing(a.date.Piped)
	}
}
