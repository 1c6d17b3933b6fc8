package backup

import (
	"encoding/binary"
	"fmt"
	"time"
)

// Digest stands for the rows that one vgroup has in one day: equal digests, equal rows. How it
// is made is up to the host, and no part of the format: it is only compared.
type Digest [16]byte

// Day names the part with the rows of one vgroup whose timestamps lie in one day. Nothing in
// that part says when it was taken, so every backup that lists the same Day may share it.
type Day struct {
	Number int64 // counts days of UTC from 1970
	Rows   uint64
	Digest Digest
}

// Start returns the first instant of the day.
func (d Day) Start() time.Time { return time.Unix(d.Number*24*60*60, 0).UTC() }

// String is the date.
func (d Day) String() string { return d.Start().Format(time.DateOnly) }

func (d Day) frame() Frame {
	return Frame{KindDay, append(binary.AppendUvarint(binary.AppendVarint(nil, d.Number), d.Rows), d.Digest[:]...)}
}

func (f Frame) day() (Day, error) {
	r := read(f.Payload)
	d := Day{Number: r.Varint(), Rows: r.Uvarint()}
	r.Fill(d.Digest[:])
	return d, r.end()
}

// Known is the days that somebody has already, and need not be sent.
type Known map[Digest]bool

// MaxKnown is how many of them fit into a request: 179 years.
const MaxKnown = 1 << 16

// Append appends the digests, in any order.
func (k Known) Append(dst []byte) []byte {
	for d := range k {
		dst = append(dst, d[:]...)
	}
	return dst
}

// DecodeKnown reads what Append has written.
func DecodeKnown(b []byte) (Known, error) {
	const each = len(Digest{})
	if len(b)%each != 0 || len(b) > MaxKnown*each {
		return nil, fmt.Errorf("%d bytes are no list of at most %d digests", len(b), MaxKnown)
	}
	k := Known{}
	for ; len(b) > 0; b = b[each:] {
		k[Digest(b)] = true
	}
	return k, nil
}
