package catalog

import (
	"encoding/binary"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines the record of how far a replica has applied its log. Apply stores it atomically
// with the effects of the entries, so a restart replays exactly the later ones. Readers get copies.

// Applied describes how far the log has been applied.
type Applied struct {
	Index         id.Index      // the last applied entry
	HLCTime       hlc.Timestamp // the largest HLC timestamp applied so far
	DedupFrom     id.Index      // retries are recognized only for statements from this entry on
	RetentionTime hlc.Timestamp // the "now" from which all replicas subtract KEEP to expire rows
	Horizon       Horizon       // the current KEEP, and the timestamps below which rows have expired
	Skips         uint64        // checksum of the entries that an operator has skipped; stored in a separate record
}

// maxRetentionStep caps the time between two consecutive entries that counts towards retention.
const maxRetentionStep = 6 * time.Hour

// AdvanceRetentionTime advances a.RetentionTime towards a.HLCTime. before is the value of a.HLCTime
// before the current entry. It does nothing once the log has recorded KEEP (Horizon.Keep is set),
// because the leader then logs the time explicitly (vnode/keep.go).
//
// HLC timestamps jump if the leader's clock is wrong, for example if it starts years ahead and is
// corrected a second later. If retention followed the jump, it would delete all rows. One entry
// therefore advances a.RetentionTime by at most twice maxRetentionStep. A log that was idle for
// longer catches up at twice the speed of the clock.
func (a *Applied) AdvanceRetentionTime(before hlc.Timestamp) {
	if a.Horizon.Keep != 0 {
		return
	}
	if before == 0 && a.RetentionTime == 0 { // the successor of a split receives a.RetentionTime in its first entry
		a.RetentionTime = a.HLCTime
		return
	}
	a.RetentionTime = min(a.HLCTime, a.RetentionTime+2*min(a.HLCTime-before, hlc.Timestamp(maxRetentionStep)))
}

// Append appends the record of the position, which does not include Skips.
func (a Applied) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.Index))
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.HLCTime))
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.DedupFrom))
	return a.Horizon.Append(binary.BigEndian.AppendUint64(dst, uint64(a.RetentionTime)))
}

func parseApplied(src []byte) (Applied, error) {
	d := unpack.Checked(src)
	p := Applied{Index: id.Index(d.BigUint64()), HLCTime: hlc.Timestamp(d.BigUint64()), DedupFrom: id.Index(d.BigUint64())}
	p.RetentionTime = hlc.Timestamp(d.BigUint64())
	p.Horizon = DecodeHorizon(&d)
	return p, d.End()
}

// ReadApplied returns the applied position stored in records, or zero if there is none.
func ReadApplied(records store.Records) (Applied, error) {
	if record := records.Get([]byte{KeyApplied}); record != nil {
		return parseApplied(record)
	}
	return Applied{}, nil
}

// Retained returns the range of timestamps that are visible or may become visible again. Flushes,
// compactions, repairs and splits must preserve its rows and its range tombstones.
func (a Applied) Retained() block.Range {
	r := block.Range{}.Whole()
	if a.Horizon.Keep != 0 {
		r.From = a.Horizon.Retained
	}
	return r
}
