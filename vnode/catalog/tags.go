package catalog

import (
	"encoding/binary"
	"math"
	"slices"
	"unsafe"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// Decoded tag values take several times the memory of their encoding. A child table therefore keeps
// them encoded, in the bytes of its record, and decodes a value when it is read.

// TagValues holds the decoded tag values of a child table.
type TagValues struct {
	Values []col.Value // by slot
	Set    ObjectID    // the last statement that set a tag
	// Versions holds the time and cluster of each write, by slot. A zero or missing element means that
	// the value was set when the table was created.
	Versions []block.Version
}

// LostTagValues returns the values of t's dropped tags that were not set again in another tag. It returns
// none unless t has the name of a series, whose tags are its identity. s must be the schema of t.
func (s *Schema) LostTagValues(t *Table) (lost []col.Value) {
	if !s.HasDroppedTags() || !t.HasSeriesName() {
		return nil
	}
	tags := t.TagValues()
	for _, slot := range s.droppedSlots {
		if slot < len(tags.Values) && !tags.Values[slot].IsNull() {
			lost = append(lost, tags.Values[slot])
		}
	}
	for slot, value := range tags.Values {
		wasSet := slot < len(tags.Versions) && tags.Versions[slot] != (block.Version{})
		if !wasSet || slices.Contains(s.droppedSlots, slot) {
			continue
		}
		if i := slices.Index(lost, value); i >= 0 {
			lost = slices.Delete(lost, i, i+1)
		}
	}
	return lost
}

// encodedTags is a valid encoding of TagValues, as at the end of a live child table's record. It is
// empty for a plain table.
type encodedTags string

func (v *TagValues) encode() encodedTags {
	dst := binary.AppendUvarint(make([]byte, 0, 256), uint64(v.Set))
	dst = binary.AppendUvarint(AppendValues(dst, v.Values), uint64(len(v.Versions)))
	for _, version := range v.Versions {
		dst = block.AppendVersion(dst, version)
	}
	return encodedTags(dst)
}

// cutTags validates the encoded tags at the start of d, and returns them without copying.
func cutTags(d *unpack.Reader) encodedTags {
	start := d.Rest()
	d.Uvarint()
	for range d.Count(MaxTagSlots, 1) {
		skipValue(d)
	}
	for range d.ListLen(2) {
		block.DecodeVersion(d)
	}
	return encodedTags(borrowString(start[:len(start)-len(d.Rest())]))
}

// open returns a reader at the first value, TagValues.Set and the number of values.
func (e encodedTags) open() (d unpack.Reader, set ObjectID, slots int) {
	d = unpack.From(unsafe.Slice(unsafe.StringData(string(e)), len(e)))
	set, slots = ObjectID(d.Uvarint()), int(d.Uvarint())
	return d, set, slots
}

// value returns the value in a slot, or NULL if the table lacks the slot. It does not allocate.
func (e encodedTags) value(slot int) col.Value {
	d, _, slots := e.open()
	if slot >= slots {
		return col.Value{}
	}
	for range slot {
		skipValue(&d)
	}
	return borrowValue(&d)
}

// all decodes all values and versions. The texts share the memory of e.
func (e encodedTags) all() TagValues {
	d, set, slots := e.open()
	v := TagValues{Set: set, Values: make([]col.Value, slots)}
	for i := range v.Values {
		v.Values[i] = borrowValue(&d)
	}
	for range d.Uvarint() {
		v.Versions = append(v.Versions, block.DecodeVersion(&d))
	}
	return v
}

// borrowString returns b as a string without copying. b must not change while the string is in use.
func borrowString(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	return unsafe.String(&b[0], len(b))
}

// skipValue validates and skips a value, and returns the length of its text.
func skipValue(d *unpack.Reader) int {
	if b := d.Rest(); len(b) >= 2 && b[1] < 0x80 && (col.Type(b[0]) == col.TypeVarchar || col.Type(b[0]) == col.TypeNChar) {
		d.Bytes(2 + uint64(b[1])) // fast path for a short text
		return int(b[1])
	}
	return len(borrowValue(d).Text)
}

// borrowValue is like DecodeValue, but a text shares the memory of d.
func borrowValue(d *unpack.Reader) col.Value {
	v := col.Value{Type: DecodeType(d)}
	switch v.Type.Storage() {
	case col.StoreInts:
		v.Int = d.Varint()
	case col.StoreFloats:
		v.Float = math.Float64frombits(d.BigUint64())
	case col.StoreBytes:
		v.Text = borrowString(d.Prefixed())
	}
	return v
}
