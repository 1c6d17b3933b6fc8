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
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// outcome is the result of one statement, as Apply hands it to the batcher.
type outcome struct {
	result  Result
	fault   fault
	place   objectID // of a shipment of tables
	version version  // of the statement; set by the batcher
}

// applier carries one call of Apply.
type applier struct {
	state     *state
	at        position
	head      entryHead
	pos       objectID // of the statement at hand
	me        version  // its stamp and origin
	date      Date     // of a Dated one
	number    uint64   // of a Numbered one
	ids       []byte   // record of the ids of the entry at hand
	last      StatementID
	redefined bool // the catalog has changed
}

// Apply implements consensus.StateMachine. The result of an entry is a
// []outcome, one for each of its statements. Its errors are *consensus.ApplyError.
func (v *Vnode) Apply(entries []consensus.Entry) ([]any, error) {
	s := v.current.Load() // Install and Close are not called while it runs
	results := make([]any, len(entries))
	for done := 0; done < len(entries); {
		s.store.Throttle()
		n, err := v.applySome(s, entries[done:], results[done:])
		if done += n; err != nil {
			return nil, v.saveFailed(entries[done], err)
		}
	}
	return results, nil
}

// applySome applies entries until the head of the store is full, and returns their number.
func (v *Vnode) applySome(s *state, entries []consensus.Entry, results []any) (n int, err error) {
	s.store.Lock()
	defer s.store.Unlock()
	defer func() {
		if p := recover(); p != nil {
			v.log.Error("apply panicked", "panic", p, "stack", string(debug.Stack()))
			n, err = min(n, len(entries)-1), fmt.Errorf("panic: %v", p)
		}
	}()
	a, weight := applier{state: s, at: s.position()}, 0
	for ; n < len(entries) && (weight == 0 || !s.store.HeadFull()); n++ {
		e := entries[n]
		if e.Index <= s.openedAt { // a replay: nobody waits for outcomes
			continue
		}
		if v.skips[e.Index] {
			a.skip(e.Index)
		} else if results[n], err = a.entry(e); err != nil {
			return n, err
		}
		weight += len(e.Data) + entryWeight
		v.appliedBytes.Add(uint64(len(e.Data)))
	}
	if weight > 0 {
		a.commit(weight)
	}
	return n, nil
}

// index is that of the entry at hand.
func (a *applier) index() id.Index { return dedup.Place(a.pos).Index() }

// entryWeight is what an entry costs a replay beside its data, counted in bytes of data.
const entryWeight = 256

// commit ends a call of Apply.
func (a *applier) commit(weight int) {
	s := a.state
	s.store.Set([]byte{keyApplied}, a.at.append(nil))
	if s.setPosition(a.at); a.redefined {
		s.redefined.Add(1)
	}
	if s.piping.used {
		s.store.Set([]byte{keyPiping}, s.piping.append(nil))
		s.publishPiping()
	}
	for _, index := range s.dedup.Forget(a.at.dedupFrom, forgetAtOnce+weight/entryWeight) {
		s.store.Delete(objectKey(keyDedup, objectID(index)))
	}
	s.store.Commit(a.at.index, int64(weight), a.at.retained().From)
}

// entry applies one entry and returns the outcome of each of its statements.
func (a *applier) entry(e consensus.Entry) ([]outcome, error) {
	d := newDecoder(e.Data)
	a.head = d.entryHead()
	if d.err() != nil {
		return nil, d.err()
	}
	if a.head.skips != a.at.skips {
		return nil, errSkipsDiffer
	}
	// An entry built before a change of leader may refer to statement ids that were since forgotten.
	a.head.dedupFrom = max(a.head.dedupFrom, a.at.dedupFrom)
	outcomes := make([]outcome, a.head.count)
	a.ids, a.last = nil, StatementID{}
	before, concerned := a.at.stamp, false
	next := objectID(e.Index) << positionBits
	for i := range outcomes {
		kind, who, body := d.statement()
		if d.err() != nil {
			return nil, d.err()
		}
		place := next
		next += places(kind, body)
		a.pos, a.date, a.number = place, Date{}, 0
		concerned = concerned || a.state.piping.on && concernsPipes(kind, body)
		a.me = version{stamp: a.head.first + hlc.Stamp(i), origin: a.head.origin}
		if !who.IsZero() {
			if r, ok := a.state.dedup.Seen(who, dedup.Place(a.pos), a.head.dedupFrom); ok {
				outcomes[i] = outcome{result: r.result(), fault: r.fault}
				a.void(kind, i)
				continue
			}
		}
		out, err := a.statement(kind, body)
		if err != nil {
			return nil, fmt.Errorf("statement %d: %w", i, err)
		}
		if outcomes[i] = out; out.fault != faultNone {
			a.void(kind, i)
		}
		if !who.IsZero() && out.fault != faultSealed { // that one comes again
			a.record(place, who, out)
		}
	}
	if err := d.end(); err != nil {
		return nil, err
	}
	a.deleteOrphans()
	a.at.index = max(a.at.index, e.Index)
	a.at.stamp = max(a.at.stamp, a.head.first+hlc.Stamp(a.head.count-1))
	a.at.age(before)
	a.state.piping.passed(e.Index, concerned)
	a.at.dedupFrom = max(a.at.dedupFrom, a.head.dedupFrom)
	if len(a.ids) > 0 {
		a.state.store.Set(objectKey(keyDedup, objectID(e.Index)), a.ids)
	}
	return outcomes, nil
}

// places is how many places in the log a statement takes.
func places(kind opKind, body []byte) objectID {
	if kind == opAdoptRows {
		return 1 + objectID(len(body)) // more than it has blocks
	}
	if kind != opInsert {
		return 1
	}
	d := newDecoder(body)
	return 1 + objectID(d.count(3))
}

// record adds a statement to the ids of its entry and to the dedup window.
func (a *applier) record(place objectID, who StatementID, out outcome) {
	if a.ids == nil {
		a.ids = binary.BigEndian.AppendUint64(nil, uint64(a.head.first))
	}
	r := firstOutcome{pos: place, rows: uint32(min(out.result.Rows, math.MaxUint32)), fault: out.fault, extra: out.result.Existed}
	a.ids = appendFirstOutcome(a.ids, a.last, who, r)
	a.last = who
	a.state.dedup.Add(a.head.first, who, r)
}

// forgetAtOnce bounds how many more records of ids one Apply deletes than it may have added.
const forgetAtOnce = 256

// statement carries one statement out. A statement that can't be carried out is
// an outcome; an error means that the entry is not what this version writes.
func (a *applier) statement(kind opKind, body []byte) (outcome, error) {
	d := newDecoder(body)
	switch {
	case kind.barrier() && a.head.count > 1:
		return outcome{}, corruptf("statement of kind %d is not alone in its entry", kind)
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
	case kind == opAdoptErasures:
		return a.adoptErasures(&d)
	case kind == opAdoptDrops:
		return a.adoptDrops(&d)
	case kind == opSetPipes:
		return a.setPipes(&d)
	case kind == opHold:
		return a.hold(&d)
	case kind == opUniteTables:
		return a.uniteTables(&d)
	case kind == opNewSeries:
		return a.newSeries(&d)
	case kind == opDeliver:
		return a.deliver(&d)
	}
	op := d.op(kind)
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	return a.op(op), nil
}

// op carries out a statement about tables.
func (a *applier) op(op Op) outcome {
	switch op := op.(type) {
	case CreateStable:
		return a.once(op.Numbered, func() outcome { return a.createStable(op) })
	case CreateTable:
		o := object{kind: objectPlain, name: op.Name, schema: newSchema(op.Columns, nil, a.pos, a.me.stamp)}
		return a.createTable(&o, nil, op.IfNotExists)
	case CreateChild:
		stable := a.stable(op.Using.Stable)
		if fault := checkParent(stable, op.under); fault != faultNone {
			return outcome{fault: fault}
		}
		o := object{kind: objectChild, name: op.Name, values: tagValues{values: op.Using.Tags, set: a.pos}}
		return a.createTable(&o, stable, op.IfNotExists)
	case Trash:
		return a.once(op.Numbered, func() outcome { return a.trash(op) })
	case Undrop:
		return a.once(op.Numbered, func() outcome { return a.undrop(op) })
	case Purge:
		return a.once(op.Numbered, func() outcome { return a.purge(op) })
	case Alter:
		return a.once(op.Numbered, func() outcome { return a.alter(op) })
	case Delete:
		if _, done := a.executedBefore(op.Numbered); op.more && !done {
			return a.delete(op)
		}
		return a.once(op.Numbered, func() outcome { return a.delete(op) })
	case Dated:
		a.date = op.Date
		return a.op(op.Op)
	case UniteStable:
		return a.once(op.Numbered, func() outcome { return a.uniteStable(op) })
	case AlignStable:
		return a.alignStable(op)
	case SetTags:
		return a.setTags(op)
	case SetKeep:
		return a.once(op.Numbered, func() outcome { return a.setKeep(op) })
	}
	panic("vnode: statement of an unknown kind")
}

// position is how far a log is applied.
type position struct {
	index     id.Index
	stamp     hlc.Stamp // the largest stamp given to a statement up to here
	dedupFrom id.Index  // ids in older entries count no more (R46)
	aged      hlc.Stamp // the moment that says how old rows are (KEEP): see age
	horizon   horizon
	skips     uint64 // checksum of the skipped entries; it has a record of its own
}

// longestPause is what the time between two neighbouring entries counts at most
// when rows grow old.
const longestPause = 6 * time.Hour

// age brings aged nearer to the stamp, which was before when the entry began. That is
// how rows grow old until the log has a horizon, which then gives the time (keep.go).
//
// Stamps leap when a host leads whose clock is wrong: one that starts years ahead
// and is set right a second later. If rows grew old with them, that second would
// remove everything. So rows do not grow old by more than two pauses at once. A
// log that was not written for longer catches up, at twice the pace.
func (p *position) age(before hlc.Stamp) {
	if p.horizon.keep != 0 {
		return
	}
	if before == 0 && p.aged == 0 { // a successor is told the age of its rows in its first entry
		p.aged = p.stamp
		return
	}
	p.aged = min(p.stamp, p.aged+2*min(p.stamp-before, hlc.Stamp(longestPause)))
}

func (p position) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.index))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.stamp))
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.dedupFrom))
	return p.horizon.append(binary.BigEndian.AppendUint64(dst, uint64(p.aged)))
}

func parsePosition(src []byte) (position, error) {
	d := newDecoder(src)
	p := position{index: id.Index(d.uint64()), stamp: hlc.Stamp(d.uint64()), dedupFrom: id.Index(d.uint64())}
	p.aged = hlc.Stamp(d.uint64())
	p.horizon = d.horizon()
	return p, d.end()
}

// readPosition is how far some records are applied.
func readPosition(records store.Records) (position, error) {
	if record := records.Get([]byte{keyApplied}); record != nil {
		return parsePosition(record)
	}
	return position{}, nil
}
