package vnode

import (
	"encoding/binary"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

// DedupFor is how long, in the time of the log, a statement's id is known
// (R46).
const DedupFor = dedup.For

// dedupWindow knows the statements of the last 30 seconds of the log by their ids
// (R46), so that one that is proposed again is answered with its first result.
// Beside each entry with ids the store has a record of them, so that a restart
// knows them, too.
type dedupWindow = dedup.Window[StatementID, firstOutcome]

func newDedupWindow() *dedupWindow { return dedup.New[StatementID, firstOutcome]() }

// firstOutcome is the first outcome of a statement.
type firstOutcome struct {
	pos   objectID // where it stands in the log
	rows  uint32
	fault fault
	extra bool // Result.Existed
}

// Place is where the statement stands in the log.
func (r firstOutcome) Place() dedup.Place { return dedup.Place(r.pos) }

// Outcome is the result of a statement that this replica has applied lately
// (R46), if it was carried out.
func (v *Vnode) Outcome(who StatementID) (Result, bool) {
	r, ok := v.current.Load().dedup.Seen(who, math.MaxUint64, 0)
	return r.result(), ok && r.fault == faultNone
}

func (r firstOutcome) result() Result { return Result{Rows: int64(r.rows), Existed: r.extra} }

// appendFirstOutcome appends one statement to the record of its entry. before is
// the statement appended before it, zero for the first.
func appendFirstOutcome(dst []byte, before, who StatementID, r firstOutcome) []byte {
	flags := byte(r.fault) << 2
	if r.extra {
		flags |= 2
	}
	if who.Boot != before.Boot {
		flags |= 1
	}
	dst = append(dst, flags)
	if who.Boot != before.Boot {
		dst = binary.BigEndian.AppendUint64(dst, who.Boot)
	}
	dst = binary.AppendVarint(dst, int64(who.Seq-before.Seq))
	dst = binary.AppendUvarint(dst, uint64(r.pos&(1<<positionBits-1)))
	return binary.AppendUvarint(dst, uint64(r.rows))
}

// loadOutcomes adds the statements in the stored record of an entry to w.
func loadOutcomes(w *dedupWindow, index id.Index, record []byte) error {
	d := newDecoder(record)
	stamp := hlc.Stamp(d.uint64())
	var who StatementID
	for len(d.rest()) > 0 {
		flags := d.byte()
		if flags&1 != 0 {
			who.Boot = d.uint64()
		}
		who.Seq += uint64(d.varint())
		pos := d.uvarint()
		rows := d.uvarint()
		if d.err() == nil && (pos >= 1<<positionBits || rows > math.MaxUint32) {
			d.fail("bad outcome of a statement")
		}
		if d.err() != nil {
			break
		}
		w.Add(stamp, who, firstOutcome{
			pos: objectID(index)<<positionBits | objectID(pos), rows: uint32(rows),
			fault: fault(flags >> 2), extra: flags&2 != 0,
		})
	}
	return d.end()
}
