package vnode

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// A replay may meet the effects of later entries. It copes because a table has its name
// for one stretch of the log (tombstone). The trash breaks that rule, so a statement about
// it is a barrier: it is alone in its entry, and the store is synced before and after. So is
// one that changes the splitState.
//
//	sync ──▶ steps that may be repeated ──▶ one transaction: last step, keyBarrier ──▶ sync
//
// Invariant: the store lacks nothing of the entries up to keyBarrier, and a replay skips
// them. So no entry is ever applied over the effects of a later barrier, and no barrier
// over those of a later entry.

// barrier reports whether statements of this kind are barriers.
func (k opKind) barrier() bool {
	return k == opTrash || k == opUndrop || k == opPurge || k == opSeal || k == opAdoptTables
}

// isBarrier reports whether an encoded statement is one.
func isBarrier(statement []byte) bool {
	return len(statement) > 0 && opKind(statement[0]&^hasID).barrier()
}

// holdsBarrier reports whether an entry is that of a barrier.
func holdsBarrier(e consensus.Entry) bool {
	d := decoder{src: e.Data}
	return d.entryHead().count == 1 && isBarrier(d.src)
}

// barrier applies the entry of a barrier.
func (a *applier) barrier(e consensus.Entry) ([]outcome, error) {
	a.state.barrierEdges.Add(1)
	defer a.state.barrierEdges.Add(1)
	if err := a.sync(); err != nil {
		return nil, err
	}
	if err := a.syncBarrier(e.Index - 1); err != nil {
		return nil, err
	}
	outcomes, err := a.entry(e)
	if err != nil {
		return nil, err
	}
	if err := a.syncBarrier(e.Index); err != nil {
		return nil, err
	}
	// Not earlier: what the compactor writes could outlive a power cut that the entry does not.
	for _, stone := range a.purged {
		a.state.compactor.drop(stone)
	}
	a.purged = nil
	return outcomes, nil
}

// syncBarrier makes the open transaction durable, with the note that a replay begins after index.
func (a *applier) syncBarrier(index id.Index) error {
	if err := a.b.set([]byte{keyBarrier}, binary.BigEndian.AppendUint64(nil, uint64(index))); err != nil {
		return err
	}
	a.state.barrier = index
	return a.sync()
}

// sync makes all that was applied durable, and begins a transaction.
func (a *applier) sync() error {
	if err := a.nextBatch(); err != nil {
		return err
	}
	if err := a.state.sync(); err != nil {
		return fmt.Errorf("apply to group %d: %w", a.state.cfg.Group, err)
	}
	return nil
}

// loadBarrier reads where a replay begins. A process that was killed may have left the record
// in the page cache only: it is synced before later entries build on it.
func (s *state) loadBarrier(txn *badger.Txn, checkpointed id.Index) (err error) {
	if s.barrier, err = readIndex(txn, keyBarrier); err != nil || s.barrier <= checkpointed {
		return err
	}
	return s.sync()
}

// view opens a view of the store that shows every barrier wholly or not at all.
func (s *state) view(ctx context.Context) (*badger.Txn, error) {
	for {
		edges := s.barrierEdges.Load()
		txn := s.db.NewTransaction(false)
		if edges%2 == 0 && edges == s.barrierEdges.Load() {
			return txn, nil
		}
		txn.Discard()
		if err := loop.Pause(ctx, time.Millisecond); err != nil {
			return nil, err
		}
	}
}
