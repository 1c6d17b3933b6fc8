package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// MaxSliceRanges limits Slice.Only.
const MaxSliceRanges = 512

// A Slice is the body of KindDigest: the part of a vgroup that its replicas hash at that entry.
type Slice struct {
	First, Last catalog.ObjectID // the tables, both included
	From        int64            // the first timestamp of table First
	MaxValues   uint64           // the slice ends early after about this many values
	Only        block.Ranges     // the timestamps to hash, or empty for all
}

// Append appends the encoding of s.
func (s Slice) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.First))
	dst = binary.AppendUvarint(dst, uint64(s.Last))
	dst = binary.AppendVarint(dst, s.From)
	dst = binary.AppendUvarint(dst, s.MaxValues)
	if len(s.Only) > 0 {
		dst = s.Only.Append(dst)
	}
	return dst
}

// DecodeSlice decodes the output of Slice.Append.
func DecodeSlice(d *unpack.Reader) Slice {
	s := Slice{
		First:     catalog.ObjectID(d.Uvarint()),
		Last:      catalog.ObjectID(d.Uvarint()),
		From:      d.Varint(),
		MaxValues: d.Uvarint(),
	}
	if len(d.Rest()) > 0 {
		s.Only = store.DecodeSpans(d, MaxSliceRanges)
	}
	return s
}
