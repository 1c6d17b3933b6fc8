package vnode

import (
	"encoding/binary"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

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
