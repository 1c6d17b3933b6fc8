package backup

import (
	"encoding/binary"
	"fmt"
	"time"
)

// This file defines the days and digests that make backups incremental. The rows of a vgroup are
// stored in one part (a sequence of frames) for each UTC day. A client sends the digests of the
// days that it already has, and the host omits those days.

// Digest is a hash of one vgroup's rows in one day. Equal digests imply equal rows. The host chooses
// the algorithm, which is not part of the format, because digests are only compared.
type Digest [16]byte

// Day identifies the part that holds one vgroup's rows with timestamps in one day. That part does not
// record when it was taken, so all backups that list the same Day can share it.
type Day struct {
	Number int64 // days since 1970-01-01, in UTC
	Rows   uint64
	Digest Digest
}

// Start returns the first instant of the day.
func (d Day) Start() time.Time { return time.Unix(d.Number*24*60*60, 0).UTC() }

// String returns the date as YYYY-MM-DD.
func (d Day) String() string { return d.Start().Format(time.DateOnly) }

func (d Day) frame() Frame {
	return Frame{KindDay, append(binary.AppendUvarint(binary.AppendVarint(nil, d.Number), d.Rows), d.Digest[:]...)}
}

func (f Frame) day() (Day, error) {
	r := newPayloadReader(f.Payload)
	d := Day{Number: r.Varint(), Rows: r.Uvarint()}
	r.Fill(d.Digest[:])
	return d, r.end()
}

// DigestSet identifies the days that the receiver already has and that need not be sent.
type DigestSet map[Digest]bool

// MaxDigests is the maximum number of digests in a request. It corresponds to 179 years.
const MaxDigests = 1 << 16

// Append appends the digests to dst, in unspecified order.
func (s DigestSet) Append(dst []byte) []byte {
	for d := range s {
		dst = append(dst, d[:]...)
	}
	return dst
}

// DecodeDigestSet decodes the output of DigestSet.Append.
func DecodeDigestSet(b []byte) (DigestSet, error) {
	const each = len(Digest{})
	if len(b)%each != 0 || len(b) > MaxDigests*each {
		return nil, fmt.Errorf("invalid digest list of %d bytes; the limit is %d digests", len(b), MaxDigests)
	}
	k := DigestSet{}
	for ; len(b) > 0; b = b[each:] {
		k[Digest(b)] = true
	}
	return k, nil
}
