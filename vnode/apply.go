package vnode

import (
	"encoding/binary"
	"fmt"
	"math"
	"runtime/debug"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file applies committed log entries: it decodes each entry, skips duplicate statements (R46
// in docs/internals/quorum.md), dispatches the others by kind, and records the applied position.
//
// All methods of applier, in any file, run in the caller of Apply with the store's lock held. They
// must give the same result on every replica. A refused statement yields a fault, which is returned
// to its client. An error stops the replica (skip.go).

// outcome is the result of one statement. Apply returns it to the batcher.
type outcome struct {
	result  Result
	fault   fault
	pos     objectID // log position of a statement that adopts tables in a split
	version version  // of the statement; set by the batcher
}

// applier holds the state of one call of applyBatch.
type applier struct {
	state          *machine
	at             position
	header         entryHeader
	pos            objectID // log position of the current statement
	version        version  // version of the current statement
	date           Date     // set if the current statement is Dated
	number         uint64   // set if the current statement is Numbered
	ids            []byte   // dedup record of the current entry
	last           StatementID
	catalogChanged bool // the catalog has changed
}

// Apply implements consensus.StateMachine. The result of an entry is a []outcome with one
// element per statement. Errors have type *consensus.ApplyError.
func (v *Vnode) Apply(entries []consensus.Entry) ([]any, error) {
	s := v.current.Load() // Install and Close are not called concurrently with Apply
	results := make([]any, len(entries))
	for done := 0; done < len(entries); {
		s.store.Throttle()
		n, bytes, err := s.applyBatch(entries[done:], results[done:], v.mustSkip)
		v.appliedBytes.Add(bytes)
		if done += n; err != nil {
			return nil, v.saveFailed(entries[done], err)
		}
	}
	return results, nil
}

// applyBatch applies entries until the store's head is full, and returns how many it consumed and the
// size of those that it applied. It stores a []Outcome for each entry in results. An entry for which
// skip returns true counts as empty. After an error, entries[n] has failed and the replica must stop.
func (s *machine) applyBatch(entries []consensus.Entry, results []any, skip func(id.Index) bool) (n int, bytes uint64, err error) {
	s.store.Lock()
	defer s.store.Unlock()
	defer func() {
		if p := recover(); p != nil {
			s.log.Error("apply panicked", "panic", p, "stack", string(debug.Stack()))
			n, err = min(n, len(entries)-1), fmt.Errorf("panic: %v", p)
		}
	}()
	a, weight := applier{state: s, at: s.position()}, 0
	for ; n < len(entries) && (weight == 0 || !s.store.HeadFull()); n++ {
		e := entries[n]
		if e.Index <= s.openedAt { // replayed and already in the store; no caller waits for it
			continue
		}
		if skip(e.Index) {
			a.skip(e.Index)
		} else if results[n], err = a.entry(e); err != nil {
			return n, bytes, err
		}
		weight += len(e.Data) + entryWeight
		bytes += uint64(len(e.Data))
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
	s.store.Set([]byte{keyApplied}, a.at.append(nil))
	if s.setPosition(a.at); a.catalogChanged {
		s.catalogChanges.Add(1)
	}
	if s.pipes.used {
		s.store.Set([]byte{keyPipeState}, s.pipes.append(nil))
		s.publishPipeState()
	}
	for _, index := range s.dedup.Evict(a.at.dedupFrom, maxDedupDeletes+weight/entryWeight) {
		s.store.Delete(objectKey(keyDedup, objectID(index)))
	}
	s.store.Commit(a.at.index, int64(weight), a.at.retained().From)
}

// entry applies one entry and returns the outcome of each of its statements.
func (a *applier) entry(e consensus.Entry) ([]outcome, error) {
	d := unpack.Checked(e.Data)
	a.header = decodeEntryHeader(&d)
	if d.Err() != nil {
		return nil, d.Err()
	}
	if a.header.skips != a.at.skips {
		return nil, errSkipsDiffer
	}
	// An entry built before a leader change may refer to statement ids that have since expired.
	a.header.dedupFrom = max(a.header.dedupFrom, a.at.dedupFrom)
	outcomes := make([]outcome, a.header.count)
	a.ids, a.last = nil, StatementID{}
	before, hasData := a.at.hlcTime, false
	next := objectID(e.Index) << positionBits
	for i := range outcomes {
		kind, stmtID, body := decodeStatement(&d)
		if d.Err() != nil {
			return nil, d.Err()
		}
		place := next
		next += positionCount(kind, body)
		a.pos, a.date, a.number = place, Date{}, 0
		hasData = hasData || a.state.pipes.on && hasPipeData(kind, body)
		a.version = version{hlcTime: a.header.first + hlc.Timestamp(i), origin: a.header.origin}
		if !stmtID.IsZero() {
			if r, ok := a.state.dedup.Seen(stmtID, dedup.Position(a.pos), a.header.dedupFrom); ok {
				outcomes[i] = outcome{result: r.result(), fault: r.fault}
				a.markUnstored(kind, i)
				continue
			}
		}
		out, err := a.statement(kind, body)
		if err != nil {
			return nil, fmt.Errorf("statement %d: %w", i, err)
		}
		if outcomes[i] = out; out.fault != faultNone {
			a.markUnstored(kind, i)
		}
		if !stmtID.IsZero() && out.fault != faultSealed { // a statement refused by a seal is retried
			a.recordOutcome(place, stmtID, out)
		}
	}
	if err := d.End(); err != nil {
		return nil, err
	}
	a.deleteOrphans()
	a.at.index = max(a.at.index, e.Index)
	a.at.hlcTime = max(a.at.hlcTime, a.header.first+hlc.Timestamp(a.header.count-1))
	a.at.advanceRetentionTime(before)
	a.lowerRetentionTime()
	a.state.pipes.advancePins(e.Index, hasData)
	a.at.dedupFrom = max(a.at.dedupFrom, a.header.dedupFrom)
	if len(a.ids) > 0 {
		a.state.store.Set(objectKey(keyDedup, objectID(e.Index)), a.ids)
	}
	return outcomes, nil
}

// positionCount returns the number of log positions that a statement occupies.
func positionCount(kind opKind, body []byte) objectID {
	if kind == opAdoptRows {
		return 1 + objectID(len(body)) // an upper bound on its number of blocks
	}
	if kind != opInsert {
		return 1
	}
	d := unpack.Checked(body)
	return 1 + objectID(d.ListLen(3))
}

// recordOutcome adds a statement's outcome to the dedup record of its entry and to the dedup window.
func (a *applier) recordOutcome(place objectID, stmtID StatementID, out outcome) {
	if a.ids == nil {
		a.ids = binary.BigEndian.AppendUint64(nil, uint64(a.header.first))
	}
	r := firstOutcome{pos: place, rows: uint32(min(out.result.Rows, math.MaxUint32)), fault: out.fault, existed: out.result.Existed}
	a.ids = appendFirstOutcome(a.ids, a.last, stmtID, r)
	a.last = stmtID
	a.state.dedup.Add(a.header.first, stmtID, r)
}

// maxDedupDeletes bounds how many more dedup records one commit deletes than it may have added.
const maxDedupDeletes = 256

// statement applies one statement. If the statement is refused, the outcome has a fault. An
// error is a failure of Apply itself, such as an entry that this version cannot decode.
func (a *applier) statement(kind opKind, body []byte) (outcome, error) {
	d := unpack.Checked(body)
	switch {
	case kind.barrier() && a.header.count > 1:
		return outcome{}, unpack.Corruptf("statement of kind %d is not alone in its entry", kind)
	case kind == opSeal:
		return a.seal(&d)
	case a.state.split.Load().sealed:
		return outcome{fault: faultSealed}, nil
	case kind == opInsert:
		return a.insert(&d)
	case kind == opAge:
		return a.age(&d)
	case kind == opAdoptTables:
		return a.adoptTables(&d)
	case kind == opAdoptRows:
		return a.adoptRows(&d)
	case kind == opAdoptTombstones:
		return a.adoptTombstones(&d)
	case kind == opAdoptDrops:
		return a.adoptDrops(&d)
	case kind == opSetPipes:
		return a.setPipes(&d)
	case kind == opPin:
		return a.pin(&d)
	case kind == opMergeTables:
		return a.mergeTables(&d)
	case kind == opNewSeries:
		return a.newSeries(&d)
	case kind == opDeliver:
		return a.deliver(&d)
	}
	op := decodeOp(&d, kind)
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	return a.op(op), nil
}

// op applies a decoded statement about tables.
func (a *applier) op(op Op) outcome {
	switch op := op.(type) {
	case CreateStable:
		return a.runOnce(op.Numbered, func() outcome { return a.createStable(op) })
	case CreateTable:
		o := object{kind: objectPlain, name: op.Name, schema: newSchema(op.Columns, nil, a.pos, a.version.hlcTime)}
		return a.createTable(&o, nil, op.IfNotExists)
	case CreateChild:
		stable := a.stable(op.Using.Stable)
		if fault := checkParent(stable, op.under); fault != faultNone {
			return outcome{fault: fault}
		}
		o := object{kind: objectChild, name: op.Name, values: tagValues{values: op.Using.Tags, set: a.pos}}
		return a.createTable(&o, stable, op.IfNotExists)
	case Trash:
		return a.runOnce(op.Numbered, func() outcome { return a.trash(op) })
	case Undrop:
		return a.runOnce(op.Numbered, func() outcome { return a.undrop(op) })
	case Purge:
		return a.runOnce(op.Numbered, func() outcome { return a.purge(op) })
	case Alter:
		return a.runOnce(op.Numbered, func() outcome { return a.alter(op) })
	case Delete:
		if _, done := a.executedBefore(op.Numbered); op.more && !done {
			return a.delete(op)
		}
		return a.runOnce(op.Numbered, func() outcome { return a.delete(op) })
	case Dated:
		a.date = op.Date
		return a.op(op.Op)
	case MergeStable:
		return a.runOnce(op.Numbered, func() outcome { return a.mergeStable(op) })
	case AlignStable:
		return a.alignStable(op)
	case SetTags:
		return a.setTags(op)
	case SetKeep:
		return a.runOnce(op.Numbered, func() outcome { return a.setKeep(op) })
	}
	panic("vnode: unknown statement kind")
}

// position describes how far the log has been applied.
type position struct {
	index         id.Index
	hlcTime       hlc.Timestamp // the largest HLC timestamp applied so far
	dedupFrom     id.Index      // statement ids in older entries have expired (R46)
	retentionTime hlc.Timestamp // the reference time for KEEP; see advanceRetentionTime
	horizon       horizon
	skips         uint64 // checksum of the skipped entries; stored in a separate record
}

// maxRetentionStep caps the time between two consecutive entries that counts towards retention.
const maxRetentionStep = 6 * time.Hour

// advanceRetentionTime advances p.retentionTime towards p.hlcTime. before is the value of p.hlcTime
// before the current entry. This drives retention until the log has a horizon, which then supplies
// the time (keep.go).
//
// HLC timestamps jump if the leader's clock is wrong, for example if it starts years ahead and is
// corrected a second later. If retention followed the jump, it would delete all rows. One entry
// therefore advances p.retentionTime by at most twice maxRetentionStep. A log that was idle for
// longer catches up at twice the speed of the clock.
func (p *position) advanceRetentionTime(before hlc.Timestamp) {
	if p.horizon.keep != 0 {
		return
	}
	if before == 0 && p.retentionTime == 0 { // the successor of a split receives p.retentionTime in its first entry
		p.retentionTime = p.hlcTime
		return
	}
	p.retentionTime = min(p.hlcTime, p.retentionTime+2*min(p.hlcTime-before, hlc.Timestamp(maxRetentionStep)))
}

func (p position) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.index))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.hlcTime))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.dedupFrom))
	return p.horizon.append(binary.BigEndian.AppendUint64(dst, uint64(p.retentionTime)))
}

func parsePosition(src []byte) (position, error) {
	d := unpack.Checked(src)
	p := position{index: id.Index(d.BigUint64()), hlcTime: hlc.Timestamp(d.BigUint64()), dedupFrom: id.Index(d.BigUint64())}
	p.retentionTime = hlc.Timestamp(d.BigUint64())
	p.horizon = decodeHorizon(&d)
	return p, d.End()
}

// readPosition returns the applied position stored in records, or zero if there is none.
func readPosition(records store.Records) (position, error) {
	if record := records.Get([]byte{keyApplied}); record != nil {
		return parsePosition(record)
	}
	return position{}, nil
}
