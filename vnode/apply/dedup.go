package apply

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A sender that gets no reply sends its statement again, so the log can hold it twice. This file
// records the first outcome, which Apply returns instead of running the statement again. There are two
// mechanisms:
//
//	           op.StatementID              op.Numbered
//	used for   a client's statement        a statement that the mnode sends to all vgroups
//	record     firstOutcome                executed
//	kept       for DedupTTL, 30 seconds    until a later statement's Floor exceeds its number
//
// ARCHITECTURE.md calls a numbered statement a definition. The number zero means "not numbered".
// A Floor says that all smaller numbers have finished in every vgroup. Only Apply writes the records,
// atomically with the effects of the statement. This implements R46 in docs/internals/quorum.md.

// DedupTTL is how long a statement id is remembered, measured by the log's HLC timestamps.
const DedupTTL = dedup.TTL

// dedupWindow holds the statements of the last 30 seconds of the log by id, so that a
// retried statement returns its first result. The store has a record for each entry with ids,
// from which the window is rebuilt after a restart.
type dedupWindow = dedup.Window[op.StatementID, firstOutcome]

func newDedupWindow() *dedupWindow { return dedup.New[op.StatementID, firstOutcome]() }

// firstOutcome is the outcome of the first execution of a statement.
type firstOutcome struct {
	pos     catalog.ObjectID // log position of the statement
	rows    uint32
	fault   fault.Code
	existed bool // op.Result.Existed
}

// Place returns the log position of the statement.
func (o firstOutcome) Place() dedup.Position { return dedup.Position(o.pos) }

func (o firstOutcome) result() op.Result { return op.Result{Rows: int64(o.rows), Existed: o.existed} }

// appendFirstOutcome appends one statement to the record of its entry. prev is
// the statement appended before it, zero for the first. Boot identifies a start of the sending
// process, and Seq counts its statements.
//
//	byte     fault<<2 | existed<<1 | 1 if Boot differs from prev.Boot
//	uint64   Boot, only if it differs
//	varint   Seq minus prev.Seq
//	uvarint  position within the entry
//	uvarint  rows
func appendFirstOutcome(dst []byte, prev, stmtID op.StatementID, r firstOutcome) []byte {
	flags := byte(r.fault) << 2
	if r.existed {
		flags |= 2
	}
	if stmtID.Boot != prev.Boot {
		flags |= 1
	}
	dst = append(dst, flags)
	if stmtID.Boot != prev.Boot {
		dst = binary.BigEndian.AppendUint64(dst, stmtID.Boot)
	}
	dst = binary.AppendVarint(dst, int64(stmtID.Seq-prev.Seq))
	dst = binary.AppendUvarint(dst, uint64(r.pos&(1<<catalog.PositionBits-1)))
	return binary.AppendUvarint(dst, uint64(r.rows))
}

// loadOutcomes adds the statements in the stored record of an entry to w.
func loadOutcomes(w *dedupWindow, index id.Index, record []byte) error {
	d := unpack.Checked(record)
	hlcTime := hlc.Timestamp(d.BigUint64())
	var stmtID op.StatementID
	for len(d.Rest()) > 0 {
		flags := d.Byte()
		if flags&1 != 0 {
			stmtID.Boot = d.BigUint64()
		}
		stmtID.Seq += uint64(d.Varint())
		pos := d.Uvarint()
		rows := d.Uvarint()
		if d.Err() == nil && (pos >= 1<<catalog.PositionBits || rows > math.MaxUint32) {
			d.Invalid("invalid statement outcome")
		}
		if d.Err() != nil {
			break
		}
		w.Add(hlcTime, stmtID, firstOutcome{
			pos: catalog.ObjectID(index)<<catalog.PositionBits | catalog.ObjectID(pos), rows: uint32(rows),
			fault: fault.Code(flags >> 2), existed: flags&2 != 0,
		})
	}
	return d.End()
}

// executed is a numbered statement that was applied, with its outcome. Its log position
// combines the entry's index with the statement's offset in the entry.
type executed struct {
	op.Numbered
	pos catalog.ObjectID // log position
	Outcome
}

const executedVersion = 1

// append appends the record of the statement.
func (e *executed) append(dst []byte) []byte {
	dst = binary.AppendUvarint(append(dst, executedVersion), e.Floor)
	dst = binary.AppendUvarint(dst, uint64(e.pos))
	return unpack.AppendBool(append(dst, byte(e.Fault)), e.Result.Existed)
}

func parseExecuted(number uint64, src []byte) (executed, error) {
	d := unpack.Checked(src)
	d.Fail(unpack.CheckVersion("numbered statement record", d.Byte(), executedVersion))
	x := executed{Numbered: op.Numbered{Number: number, Floor: d.Uvarint()}, pos: catalog.ObjectID(d.Uvarint())}
	x.Fault, x.Result.Existed = fault.Code(d.Byte()), d.Byte() != 0
	return x, d.End()
}

func loadExecuted(records store.Records) (list []executed, err error) {
	err = catalog.WalkObjects(records, []byte{catalog.KeyExecuted}, func(number catalog.ObjectID, value []byte) error {
		stmt, err := parseExecuted(uint64(number), value)
		if err != nil {
			return fmt.Errorf("read numbered statement: %w", err)
		}
		list = append(list, stmt)
		return nil
	})
	return list, err
}

// executedBefore returns the outcome of a numbered statement that was applied earlier in the log,
// or is below a floor. done is false if the statement has yet to run.
func (a *applier) executedBefore(n op.Numbered) (_ Outcome, done bool) {
	for _, stmt := range a.state.executed {
		switch {
		case n.Number == 0: // not numbered
		case stmt.Number == n.Number:
			return stmt.Outcome, true
		case stmt.Floor > n.Number:
			return Outcome{Result: op.Result{Existed: true}}, true
		}
	}
	return Outcome{}, false
}

// runOnce runs a numbered statement unless it was executed before.
func (a *applier) runOnce(n op.Numbered, run func() Outcome) Outcome {
	if n.Number == 0 {
		return run()
	}
	out, done := a.executedBefore(n)
	if !done {
		a.number = n.Number
		a.syncHasOutgoing()
		out = run()
		a.addExecuted(executed{n, a.pos, out})
	}
	return out
}

// addExecuted records an executed statement, and deletes the records below its floor.
func (a *applier) addExecuted(stmt executed) {
	a.state.executed = slices.DeleteFunc(a.state.executed, func(x executed) bool {
		gone := x.Number == stmt.Number || x.Number < stmt.Floor
		if gone {
			a.state.store.Delete(catalog.ObjectKey(catalog.KeyExecuted, catalog.ObjectID(x.Number)))
		}
		return gone
	})
	a.state.executed = append(a.state.executed, stmt)
	a.state.store.Set(catalog.ObjectKey(catalog.KeyExecuted, catalog.ObjectID(stmt.Number)), stmt.append(nil))
}
