package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// The entries up to a group's checkpoint are a cache for replicas and pipes: the state machine has
// their effects, and a reader that lacks them takes a snapshot or resyncs. This file lets the log
// survive their loss. A segment with unreadable bytes, or whose file has disappeared, is damaged:
//
//  1. A read that needs a lost entry up to the checkpoint returns ErrCompacted.
//  2. The caller compacts each group up to DamagedIndex.
//  3. Maintain rolls over if the segment is active, copies its other entries forward, and removes it.
//
// Invariant: nothing else is ever given up. A read of a lost entry after the checkpoint poisons the log.
// Open fails for such an entry, and for any bad record in the newest segment, which may have been a vote.

// markDamaged records that s is damaged at an offset. s.damage does not change afterwards.
func (l *Log) markDamaged(s *segment, off int64, reason error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.damage == nil {
		s.damage = &DamageError{Path: l.fs.Path(s.name()), Offset: off, Reason: reason.Error()}
		l.mu.damage = s.damage
	}
}

// TakeDamage describes the latest damage that the log has survived, or returns nil. It returns the
// same damage again only while the log still depends on a damaged segment. It does no I/O.
func (l *Log) TakeDamage() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	d := l.mu.damage
	if d == nil {
		return nil
	}

	if !l.mu.active.damaged() && !slices.ContainsFunc(l.mu.older, (*segment).damaged) {
		l.mu.damage = nil
	}
	return errors.New(d.describe())
}

// DamagedIndex returns the index up to which the caller must compact a group, so that no damaged
// segment holds one of its checkpointed entries. It is zero if there is no damage. It does no I/O.
func (l *Log) DamagedIndex(g id.Group) id.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	state := l.mu.groups[g]
	if state == nil {
		return 0
	}
	return min(state.checkpoint, state.index.lastIn((*segment).damaged))
}

// readFailed returns the error for a read of group g, from entry lo on, that damage has prevented.
func (l *Log) readFailed(g id.Group, lo id.Index, damage error) error {
	l.mu.Lock()
	state := l.mu.groups[g]
	expendable := state == nil || lo <= max(state.checkpoint, state.start.Index)
	l.mu.Unlock()
	if expendable {
		return ErrCompacted
	}
	return l.poison(damage)
}

// refresh rolls over, unless spares are short. The next Open then finds all votes in a short summary, and
// can survive damage to the records before it. It must not run concurrently with Maintain.
func (l *Log) refresh() {
	l.mu.Lock()
	possible := l.mu.err == nil && len(l.mu.pool.spares) > 1 && !l.mu.pool.noSpace
	if possible {
		l.rollLocked()
	}
	l.mu.Unlock()
	if possible {
		l.copyTailsForward()
	}
}

var errMissing = errors.New("the file is missing or truncated")

// CheckFiles marks the segments whose files were removed or truncated. Writes to a removed file succeed, so
// no other call would notice. If the whole directory is gone, it poisons the log. It must be called by
// the goroutine that calls Maintain.
func (l *Log) CheckFiles() error {
	l.mu.Lock()
	segments := slices.Concat(l.mu.older, []*segment{l.mu.active}, l.mu.pool.spares, l.mu.pool.retiring, l.mu.pool.dead)
	sizes := make([]int64, len(segments))
	for i, s := range segments {
		sizes[i] = s.size
	}
	l.mu.Unlock()

	files, err := l.fs.List()
	if errors.Is(err, fs.ErrNotExist) {
		return l.poison(fmt.Errorf("its directory was removed or unmounted: %w", err))
	}
	if err != nil {
		return nil //nolint:nilerr // a lack of file descriptors says nothing about the files
	}

	found := make(map[string]int64, len(files))
	for _, f := range files {
		found[f.Name] = f.Size
	}
	for i, s := range segments {
		if size := found[s.name()]; size < sizes[i] {
			l.markDamaged(s, size, errMissing)
		}
	}

	// A rollover must not choose a spare whose file is gone.
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &l.mu.pool
	p.spares = slices.DeleteFunc(p.spares, func(s *segment) bool {
		if s.damaged() {
			p.dead = append(p.dead, s)
		}
		return s.damaged()
	})
	return nil
}

// discardLost compacts g up to its checkpoint if a damaged segment has lost one of its entries. It
// returns a *DamageError if that is not enough.
//
// An unreadable record may have replaced entries that are still readable. An entry in a damaged segment
// therefore counts as lost unless Options.TermOf confirms its term.
func (r *recovery) discardLost(g *group) error {
	var lastLost id.Index
	var damage *DamageError
	for _, run := range g.index.runs {
		if !run.seg.damaged() {
			continue
		}
		for _, e := range run.extents {
			last := e.end() - 1
			if e.term == 0 || e.term != r.opt.TermOf(g.state(), last) {
				lastLost, damage = last, run.seg.damage
			}
		}
	}
	if damage == nil {
		return nil
	}

	start := Position{Index: g.checkpoint, Term: r.opt.TermOf(g.state(), g.checkpoint)}
	if lastLost > start.Index || start.Term == 0 {
		return damage
	}
	g.index.compact(start.Index)
	g.start = start
	return nil
}
