package apply

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"runtime/debug"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file applies committed log entries: it decodes each entry, skips duplicate statements (R46
// in docs/internals/quorum.md), dispatches the others by kind, and records the applied position.
//
// All methods of applier, in any file, run inside Apply with the store's lock held. They must
// give the same result on every replica. A refused statement yields a fault, which is returned to its
// client. An error stops the replica (vnode/skip.go).

// Outcome is the result of one statement. Apply returns it to the leader that proposed it.
type Outcome struct {
	Result op.Result
	Fault  fault.Code
	// Pos is the log position of a statement that adopts tables in a split, or of a KindDigest, KindMarkTables,
	// KindRollup or KindFence.
	Pos     catalog.ObjectID
	Version block.Version // the statement's HLC timestamp and origin cluster; set by the proposer, not by Apply
}

// applier holds the state of one call of Apply.
type applier struct {
	state          *State
	applied        catalog.Applied // how far the log is applied; commit publishes it
	header         op.EntryHeader  // of the current entry
	dedupRecord    []byte          // encoded IDs and outcomes of its statements, stored to answer retries
	lastDedupID    op.StatementID  // the last statement in dedupRecord
	catalogChanged bool            // a table was created, changed or removed in this call
	slice          *op.Slice       // set by a KindDigest, which ends the call
	changed        changedDays     // by the current entry
	spliced        []byte          // a buffer for the records of a DELETE

	// The current statement:
	pos     catalog.ObjectID // its log position (entry index and offset); also the ID of a table that it creates
	version block.Version    // of the values that it writes; the larger version wins
	// Some statements, such as ALTER STABLE, run in every vgroup of a database. The mnode gives each
	// a number (op.Numbered), so that a vgroup runs it once. A change of a super table also gets a
	// date (op.Dated), so that all vgroups record the same time. Otherwise these are zero.
	date   op.Date
	number uint64
	// isImport says that its rows are history. See noteOverdue.
	isImport bool
}

// Apply applies entries until the store's head (its rows in memory) is full or a digest is due.
// It returns how many it consumed and the size of those that it applied.
// It stores a []Outcome for each entry in results.
// An entry for which skip returns true counts as empty. After an error, entries[n] has failed and the
// replica must stop.
func (s *State) Apply(entries []consensus.Entry, results []any, skip func(id.Index) bool) (n int, bytes uint64, err error) {
	s.store.Lock()
	defer s.store.Unlock()
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("apply panicked", "panic", p, "stack", string(debug.Stack()))
			n, err = min(n, len(entries)-1), fmt.Errorf("panic: %v", p)
		}
	}()

	a, weight := applier{state: s, applied: s.Applied()}, 0
	for ; n < len(entries) && (weight == 0 || !s.store.HeadFull()); n++ {
		e := entries[n]
		if e.Index <= s.openedAt { // replayed and already in the store; no caller waits for it
			continue
		}

		if skip(e.Index) {
			a.skip(e.Index)
		} else if results[n], err = a.applyEntry(e); err != nil {
			return n, bytes, err
		}
		weight += len(e.Data) + entryWeight
		bytes += uint64(len(e.Data))

		// A digest must see the state as of its own entry, so no later entry is applied before the slice is open.
		if a.slice != nil {
			a.commit(weight)
			s.slice = s.openSliceLocked(*a.slice, a.pos)
			return n + 1, bytes, nil
		}
	}

	if weight > 0 {
		a.commit(weight)
	}
	return n, bytes, nil
}

// index returns the index of the current entry.
func (a *applier) index() id.Index { return dedup.Position(a.pos).Index() }

// entryWeight is the fixed cost of replaying an entry, expressed in bytes of entry data.
const entryWeight = 256

// commit stores and publishes the applied position, deletes expired dedup records, and commits
// the changes to the store. weight is the replay cost of the applied entries.
func (a *applier) commit(weight int) {
	s := a.state
	s.store.Set([]byte{catalog.KeyApplied}, a.applied.Append(nil))
	s.setPosition(a.applied)
	if a.catalogChanged {
		s.catalogChanges.Add(1)
	}
	s.late.sweep(a.applied.HLCTime)
	s.overdue.sweep(a.applied.HLCTime)
	s.rollups.save(s.store)
	if s.pipes.Used {
		s.store.Set([]byte{catalog.KeyPipeState}, s.pipes.append(nil))
		s.publishPipeState()
	}
	for _, index := range s.dedup.Evict(a.applied.DedupFrom, maxDedupDeletes+weight/entryWeight) {
		s.store.Delete(catalog.ObjectKey(catalog.KeyDedup, catalog.ObjectID(index)))
	}
	s.store.Commit(a.applied.Index, int64(weight), a.applied.StoredRange().From)
}

// applyEntry applies one entry and returns the outcome of each of its statements.
//
// A statement whose ID was seen recently is a retry, and gets its first outcome without running
// again. Pipes ship rows from the log to other clusters, so retried and refused statements are
// marked for them to leave out.
func (a *applier) applyEntry(e consensus.Entry) ([]Outcome, error) {
	d := unpack.Checked(e.Data)
	a.header = op.DecodeEntryHeader(&d)
	if d.Err() != nil {
		return nil, d.Err()
	}
	if a.header.Skips != a.applied.Skips { // checksums of the entries that an operator has skipped
		return nil, ErrSkipsDiffer
	}

	// An entry built before a leader change may refer to statement ids that have since expired.
	a.header.DedupFrom = max(a.header.DedupFrom, a.applied.DedupFrom)
	outcomes := make([]Outcome, a.header.Count)
	a.dedupRecord, a.lastDedupID = nil, op.StatementID{}
	prevHLCTime, hasPipeData := a.applied.HLCTime, false
	next := catalog.ObjectID(e.Index) << catalog.PositionBits

	for i := range outcomes {
		kind, stmtID, body := op.DecodeStatement(&d)
		if d.Err() != nil {
			return nil, d.Err()
		}
		pos := next
		next += op.PositionCount(kind, body)
		a.pos, a.date, a.number = pos, op.Date{}, 0
		a.isImport = stmtID.IsImport()
		hasPipeData = hasPipeData || a.state.pipes.HasOutgoing && op.HasPipeData(kind, body)
		a.version = block.Version{HLCTime: a.header.First + hlc.Timestamp(i), Origin: a.header.Origin}

		if !stmtID.IsZero() {
			if r, ok := a.state.dedup.Seen(stmtID, dedup.Position(a.pos), a.header.DedupFrom); ok {
				outcomes[i] = Outcome{Result: r.result(), Fault: r.fault}
				a.markUnstored(kind, i)
				continue
			}
		}

		out, err := a.applyStatement(kind, stmtID, body)
		if err != nil {
			return nil, fmt.Errorf("statement %d: %w", i, err)
		}
		outcomes[i] = out
		if out.Fault != fault.None {
			a.markUnstored(kind, i)
		}
		// fault.Sealed is temporary: a split is blocking writes. It is not recorded, so that a retry with
		// the same ID can succeed.
		if !stmtID.IsZero() && out.Fault != fault.Sealed {
			a.recordOutcome(pos, stmtID, out)
		}
	}

	if err := d.End(); err != nil {
		return nil, err
	}
	a.finishEntry(e.Index, prevHLCTime, hasPipeData)
	return outcomes, nil
}

// finishEntry advances the applied position past an entry, and stores its dedup record. It also
// updates the pins, which retain the log entries that outgoing pipes still need.
// prevHLCTime is the applied HLC timestamp before the entry.
func (a *applier) finishEntry(index id.Index, prevHLCTime hlc.Timestamp, hasPipeData bool) {
	a.deleteOrphans()
	a.applied.Index = max(a.applied.Index, index)
	a.applied.HLCTime = max(a.applied.HLCTime, a.header.First+hlc.Timestamp(a.header.Count-1))
	a.applied.AdvanceRetentionTime(prevHLCTime)
	a.lowerRetentionTime()
	a.saveChangedDays(index)
	a.state.pipes.advancePins(index, hasPipeData)
	a.applied.DedupFrom = max(a.applied.DedupFrom, a.header.DedupFrom)
	if len(a.dedupRecord) > 0 {
		a.state.store.Set(catalog.ObjectKey(catalog.KeyDedup, catalog.ObjectID(index)), a.dedupRecord)
	}
}

// recordOutcome adds a statement's outcome to the dedup record of its entry and to the dedup window.
func (a *applier) recordOutcome(pos catalog.ObjectID, stmtID op.StatementID, out Outcome) {
	if a.dedupRecord == nil {
		a.dedupRecord = binary.BigEndian.AppendUint64(nil, uint64(a.header.First))
	}
	r := firstOutcome{pos: pos, rows: uint32(min(out.Result.Rows, math.MaxUint32)), fault: out.Fault, existed: out.Result.Existed}
	a.dedupRecord = appendFirstOutcome(a.dedupRecord, a.lastDedupID, stmtID, r)
	a.lastDedupID = stmtID
	a.state.dedup.Add(a.header.First, stmtID, r)
}

// maxDedupDeletes bounds how many more dedup records one commit deletes than it may have added.
const maxDedupDeletes = 256

// applyStatement applies one statement. If the statement is refused, the outcome has a fault. An
// error is a failure of Apply itself, such as an entry that this version cannot decode.
func (a *applier) applyStatement(kind op.Kind, stmtID op.StatementID, body []byte) (Outcome, error) {
	d := unpack.Checked(body)
	switch {
	case kind.Barrier() && a.header.Count > 1:
		return Outcome{}, unpack.Corruptf("statement of kind %d is not alone in its entry", kind)
	case kind == op.KindSeal:
		return a.seal(&d)
	case a.state.split.Load().sealed: // a split blocks all writes while it copies the last changes
		return Outcome{Fault: fault.Sealed}, nil
	case a.isFencedOff(stmtID):
		return Outcome{Fault: fault.Fenced}, nil
	case kind == op.KindInsert:
		return a.insert(&d)
	case kind == op.KindAge:
		return a.applyAge(&d)
	case kind == op.KindDigest:
		a.slice = new(op.DecodeSlice(&d))
		return Outcome{Pos: a.pos}, d.End()
	case kind == op.KindMarkTables:
		return a.markTables(&d)
	case kind == op.KindExpireTables:
		return a.expireTables(&d)
	case kind == op.KindAdoptTables:
		return a.adoptTables(&d)
	case kind == op.KindAdoptRows:
		return a.adoptRows(&d)
	case kind == op.KindAdoptTombstones:
		return a.adoptTombstones(&d)
	case kind == op.KindAdoptHolds:
		return a.adoptHolds(&d)
	case kind == op.KindAdoptDrops:
		return a.adoptDrops(&d)
	case kind == op.KindSetPipes:
		return a.applySetPipes(&d)
	case kind == op.KindPin:
		return a.applyPin(&d)
	case kind == op.KindMergeTables, kind == op.KindMergeUndoable:
		return a.mergeTables(&d, kind == op.KindMergeUndoable)
	case kind == op.KindNewSeries:
		return a.newSeries(&d)
	case kind == op.KindDeliver:
		return a.deliver(&d)
	case kind == op.KindRollup:
		return a.stepRollup(&d)
	case kind == op.KindFence:
		return a.fence(&d)
	}

	cmd := op.Decode(&d, kind)
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	return a.applyOp(cmd), nil
}

// applyOp applies a decoded statement about tables.
func (a *applier) applyOp(cmd op.Op) Outcome {
	switch cmd := cmd.(type) {
	case op.CreateStable:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.createStable(cmd) })
	case op.CreateTable:
		o := catalog.Object{
			Kind:   catalog.ObjectPlain,
			Name:   cmd.Name,
			TTL:    a.initialTTL(cmd.TTLDays),
			Schema: catalog.NewSchema(cmd.Columns, nil, a.pos, a.version.HLCTime),
		}
		return a.createTable(&o, nil, cmd.IfNotExists)
	case op.CreateChild:
		stable := a.stable(cmd.Using.Stable)
		if code := checkParent(stable, cmd.StableID); code != fault.None {
			return Outcome{Fault: code}
		}
		o := catalog.Object{
			Kind:   catalog.ObjectChild,
			Name:   cmd.Name,
			TTL:    a.initialTTL(cmd.Using.TTLDays),
			Values: catalog.TagValues{Values: cmd.Using.Tags, Set: a.pos},
		}
		return a.createTable(&o, stable, cmd.IfNotExists)
	case op.Trash:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.trash(cmd) })
	case op.Undrop:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.undrop(cmd) })
	case op.Purge:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.purge(cmd) })
	case op.Alter:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.alter(cmd) })
	case op.ExtendStables:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.extendStables(cmd) })
	case op.Delete:
		// A large DELETE takes several entries with one number. Only the last marks it as executed.
		if _, done := a.executedBefore(cmd.Numbered); cmd.More && !done {
			return a.delete(cmd)
		}
		return a.runOnce(cmd.Numbered, func() Outcome { return a.delete(cmd) })
	case op.EndDelete:
		return a.endDelete(cmd)
	case op.Dated:
		a.date = cmd.Date
		return a.applyOp(cmd.Op)
	case op.MergeStable:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.mergeStable(cmd) })
	case op.AlignStable:
		return a.alignStable(cmd)
	case op.SetTags:
		return a.setTags(cmd)
	case op.SetTTL:
		return a.setTTL(cmd)
	case op.SetKeep:
		return a.runOnce(cmd.Numbered, func() Outcome { return a.setKeep(cmd) })
	}
	panic("vnode: unknown statement kind")
}

// ErrSkipsDiffer stops a replica that has skipped other entries than its leader; see vnode/skip.go.
var ErrSkipsDiffer = errors.New(
	"this replica and the master that wrote the entry have not skipped the same entries, so their rows may differ")

// skip treats an entry as empty. Pipes cannot read it either, so the outgoing streams resync.
func (a *applier) skip(index id.Index) {
	s := a.state
	a.applied.Index, a.applied.Skips = max(a.applied.Index, index), scan.Mix(a.applied.Skips+uint64(index))
	s.store.Set([]byte{catalog.KeySkips}, binary.BigEndian.AppendUint64(nil, a.applied.Skips))
	if s.pipes.Used {
		s.pipes.ResyncBefore = index
	}
	s.pipes.advancePins(index, true)
}

// now returns the time of the current statement. Piped is set in the result if the database has an
// outgoing pipe, which must then replicate a DROP or RENAME to other clusters. For a super table
// both values come from the mnode, so that they are the same in all vgroups.
func (a *applier) now() op.Date {
	if a.date.HLCTime != 0 {
		return a.date
	}
	return op.Date{HLCTime: a.version.HLCTime, Piped: a.state.pipes.HasOutgoing}
}
