package vnode

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file replaces a replica's data, its state (state.go), with a fully received snapshot. Package
// consensus calls Install, never concurrently with Apply. Reads may still be using the old state, so
// Install cancels them and queues the old state in Vnode.mu.ended. removeOldStates closes and deletes
// that state once its last read has returned.

// Install implements consensus.Snapshotter. Readers of the old state fail with fault.ErrReplaced. Run
// closes and removes the old state in the background.
func (v *Vnode) Install(index id.Index) error {
	old := v.current.Load()
	if old.start == index { // Open has already installed it
		return nil
	}
	next, err := v.openInstalled(index)
	if err != nil {
		return fmt.Errorf("install snapshot of group %d at entry %d: %w",
			v.cfg.Group, index, err)
	}
	v.mu.Lock()
	v.mu.ended = append(v.mu.ended, old)
	v.mu.Unlock()
	v.current.Store(next)
	old.end(fault.ErrReplaced)
	v.dirs.Discarded.Wake()
	return nil
}

func (v *Vnode) openInstalled(index id.Index) (*state, error) {
	if err := v.dirs.Install(index); err != nil {
		return nil, err
	}
	return v.openState(v.dirs.StatePath(index), index)
}

// removeOldStates closes replaced states and deletes discarded directories, until ctx ends. Any that
// remain are deleted after the next start.
func (v *Vnode) removeOldStates(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.dirs.Discarded:
		}
		for s := v.nextEnded(); s != nil; s = v.nextEnded() {
			select {
			case <-ctx.Done():
				return // Close closes the remaining states
			case <-s.idle:
			}
			if err := v.removeState(s); err != nil {
				v.log.Warn("removing old replica state failed, will retry at the next start", "dir", s.dir, "err", err)
			}
		}
		if err := v.dirs.RemoveDiscarded(ctx); err != nil && ctx.Err() == nil {
			v.log.Warn("removing discarded directories failed, will retry at the next start", "dir", v.cfg.Dir, "err", err)
		}
	}
}

// nextEnded returns the oldest replaced state that is still open, or nil.
func (v *Vnode) nextEnded() *state {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.mu.ended) == 0 {
		return nil
	}
	return v.mu.ended[0]
}

// removeState closes s, which must be the result of nextEnded, and discards its directory.
func (v *Vnode) removeState(s *state) error {
	v.mu.Lock()
	v.mu.ended = v.mu.ended[1:]
	v.mu.Unlock()
	s.close()
	return v.dirs.Discard(s.dir)
}
