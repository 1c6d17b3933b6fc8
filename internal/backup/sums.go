package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A Hash is a SHA-256.
type Hash [sha256.Size]byte

// Hash returns the hash of the whole frame.
func (f Frame) Hash() Hash {
	h := sha256.New()
	h.Write([]byte{byte(f.Kind)})
	h.Write(f.Payload)
	return Hash(h.Sum(nil))
}

// Sums lists the PartSummary.Sum of all parts of one vgroup. Any writer can recompute the checksums in a part,
// so only a list that is authenticated shows that the part is unchanged.
type Sums struct {
	Group  id.Group
	Vgroup Hash           // of the part with the definitions
	Days   map[int64]Hash // by Day.Number
}

// sumsMagic begins an encoded Sums. Its last byte is the version.
const sumsMagic = "TARBSUM1"

// NewSums returns the Sums of a vgroup's part, without any day.
func NewSums(vgroup PartSummary) Sums {
	return Sums{Group: vgroup.Shard.Group, Vgroup: Hash(vgroup.Sum), Days: map[int64]Hash{}}
}

// AddDay adds a day's part, which must have been read to its end.
func (s Sums) AddDay(day PartSummary) { s.Days[day.Day.Number] = Hash(day.Sum) }

// Has reports whether s lists a part, which is either a day or the vgroup's definitions.
func (s Sums) Has(p PartSummary) bool {
	day, isListed := s.Days[p.Day.Number]
	return isListed && bytes.Equal(p.Sum, day[:]) || bytes.Equal(p.Sum, s.Vgroup[:])
}

// Hash returns the PartSummary.SumsHash of the vgroup.
func (s Sums) Hash() []byte {
	sum := sha256.Sum256(s.Append(nil, nil))
	return sum[:]
}

// Append appends the encoding of s, and then its MAC, which may be empty.
func (s Sums) Append(dst, mac []byte) []byte {
	dst = binary.AppendUvarint(append(dst, sumsMagic...), uint64(s.Group))
	dst = binary.AppendUvarint(append(dst, s.Vgroup[:]...), uint64(len(s.Days)))
	for _, number := range slices.Sorted(maps.Keys(s.Days)) {
		sum := s.Days[number]
		dst = append(binary.AppendVarint(dst, number), sum[:]...)
	}
	return append(dst, mac...)
}

// DecodeSums decodes the output of Sums.Append. The caller must check Sums.Hash against the manifest or
// the MAC, because the encoding has no other checksum. The errors wrap ErrCorrupt.
func DecodeSums(b []byte) (s Sums, mac []byte, _ error) {
	r := unpack.From(b)
	if string(r.Next(len(sumsMagic))) != sumsMagic {
		r.Invalid("not a list of sums")
	}
	s = Sums{Group: id.Group(r.UpTo(math.MaxUint32)), Days: map[int64]Hash{}}
	r.Fill(s.Vgroup[:])
	for range r.ListLen(sha256.Size) {
		var sum Hash
		number := r.Varint()
		r.Fill(sum[:])
		s.Days[number] = sum
	}
	if r.Err() != nil {
		return Sums{}, nil, fmt.Errorf("%w: %w", ErrCorrupt, r.Err())
	}
	return s, r.Rest(), nil
}
