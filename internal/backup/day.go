package backup

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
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

func (d Day) append(dst []byte) []byte {
	dst = binary.AppendUvarint(binary.AppendVarint(dst, d.Number), d.Rows)
	return append(dst, d.Digest[:]...)
}

func decodeDay(r *unpack.Reader) Day {
	d := Day{Number: r.Varint(), Rows: r.Uvarint()}
	r.Fill(d.Digest[:])
	return d
}

func (d Day) frame() Frame { return Frame{KindDay, d.append(nil)} }

func (f Frame) day() (Day, error) {
	r := newPayloadReader(f.Payload)
	d := decodeDay(&r.Reader)
	return d, r.end()
}

// DigestSet identifies the days that the receiver already has and that need not be sent.
type DigestSet map[Digest]bool

// MaxDigests is the maximum number of digests, and of days, in a request.
const MaxDigests = 1 << 16

// Known is the body of the request for a vgroup: what the client already has of it.
type Known struct {
	Digests DigestSet
	// Versions and Days are the Shard.DayVersions and the list of days of an earlier backup, the base.
	// With them, the host need not read the days that have not changed. Both may be empty.
	Versions []byte
	Days     []Day
}

// baseMarker has the size of a Digest, and begins a request that has a base. Other requests consist only
// of digests.
const baseMarker = "TARBKUP2 base 1\n"

// Append appends the encoding of k.
func (k Known) Append(dst []byte) []byte {
	if len(k.Versions) > 0 {
		dst = unpack.AppendPrefixed(append(dst, baseMarker...), k.Versions)
		dst = binary.AppendUvarint(dst, uint64(len(k.Days)))
		for _, d := range k.Days {
			dst = d.append(dst)
		}
	}
	for d := range k.Digests {
		dst = append(dst, d[:]...)
	}
	return dst
}

// DecodeKnown decodes the output of Known.Append. The result shares memory with b.
func DecodeKnown(b []byte) (k Known, _ error) {
	const each = len(Digest{})
	if rest, hasBase := bytes.CutPrefix(b, []byte(baseMarker)); hasBase {
		r := unpack.From(rest)
		k.Versions = r.Prefixed()
		for i := range r.Count(MaxDigests, uint64(each)) {
			k.Days = append(k.Days, decodeDay(&r))
			if i > 0 && k.Days[i].Number <= k.Days[i-1].Number {
				r.Invalid("days out of order")
			}
		}
		if r.Err() != nil {
			return Known{}, fmt.Errorf("invalid description of the base backup: %w", r.Err())
		}
		b = r.Rest()
	}
	if len(b)%each != 0 || len(b) > MaxDigests*each {
		return Known{}, fmt.Errorf("invalid digest list of %d bytes; the limit is %d digests", len(b), MaxDigests)
	}
	k.Digests = DigestSet{}
	for ; len(b) > 0; b = b[each:] {
		k.Digests[Digest(b)] = true
	}
	return k, nil
}
