package catalog

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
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
	Expiry        Expiry        // the current KEEP, and the timestamps below which rows have expired
	Skips         uint64        // checksum of the entries that an operator has skipped; stored in a separate record
}

// Append appends the record of the position, which does not include Skips.
func (a Applied) Append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.Index))
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.HLCTime))
	dst = binary.BigEndian.AppendUint64(dst, uint64(a.DedupFrom))
	return a.Expiry.Append(binary.BigEndian.AppendUint64(dst, uint64(a.RetentionTime)))
}

func parseApplied(src []byte) (Applied, error) {
	d := unpack.Checked(src)
	p := Applied{Index: id.Index(d.BigUint64()), HLCTime: hlc.Timestamp(d.BigUint64()), DedupFrom: id.Index(d.BigUint64())}
	p.RetentionTime = hlc.Timestamp(d.BigUint64())
	p.Expiry = DecodeExpiry(&d)
	return p, d.End()
}

// ReadApplied returns the applied position stored in records, or zero if there is none.
func ReadApplied(records store.Records) (Applied, error) {
	if record := records.Get([]byte{KeyApplied}); record != nil {
		return parseApplied(record)
	}
	return Applied{}, nil
}
