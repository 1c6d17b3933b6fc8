package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file keeps replication from bringing a dropped table back. If this cluster drops table t while
// another cluster is still sending rows of t, those rows would create it again. A replicated DROP
// therefore leaves a DropRecord in the store, which says which t was dropped and when.
//
// Only Apply writes the records. They stay after PURGE has deleted the table's data, because the other
// cluster may reconnect at any time. Merging two records never loses the drop of a table.

// Identity is the key of a drop record: the name, the kind of table and, for a child, its
// super table. A drop does not affect a table of the same name with another identity.
type Identity struct {
	Name   string
	Stable bool   // it is a super table
	Parent string // the super table of a child
}

// Identity returns the identity under which drops of the table are recorded.
func (t *Table) Identity() Identity {
	if t.Stable == nil {
		return Identity{Name: t.Name}
	}
	return Identity{Name: t.Name, Parent: t.Stable.Name}
}

// Identity returns the identity under which drops of the super table are recorded.
func (s *Stable) Identity() Identity { return Identity{Name: s.Name, Stable: true} }

// Kind describes the kind of table for an error message.
func (ident Identity) Kind() string {
	switch {
	case ident.Stable:
		return "a super table"
	case ident.Parent == "":
		return "a plain table"
	}
	return "a child of " + ident.Parent
}

// AllDrops is the key prefix of all drop records.
var AllDrops = []byte{KeyTableTombstone}

// DropsOf returns the key prefix of the drop records of a name.
func DropsOf(name string) []byte { return unpack.AppendPrefixed([]byte{KeyTableTombstone}, name) }

// Key returns the key of the identity's drop record.
func (ident Identity) Key() []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(DropsOf(ident.Name), ident.Stable), ident.Parent)
}

// DropRecord is the stored summary of all replicated drops of one Identity.
type DropRecord struct {
	Identity                // the key
	TableTombstone          // when the dropped table got its name (TableSince), and when it was dropped (DroppedAt)
	Index          id.Index // the log entry that last wrote the record
	// Retired lists the columns and tags that were dropped or renamed before their table was dropped,
	// as encoded DroppedRetirement values. It is a string so that records can be compared with ==. It
	// is not sent to other clusters.
	Retired string
}

// retiredMarker starts the value of a DropRecord whose Retired is not empty. As a TableTombstone it
// would decode to TableSince 0 and DroppedAt 2, which is invalid, so it is unambiguous.
var retiredMarker = []byte{0, 2}

// Value returns the bytes that are stored under r.Key().
func (r DropRecord) Value() (dst []byte) {
	if r.Retired != "" {
		dst = unpack.AppendPrefixed(append(dst, retiredMarker...), r.Retired)
	}
	return binary.AppendUvarint(r.Append(dst), uint64(r.Index))
}

// DecodeDropRecord reads a key and its value.
func DecodeDropRecord(d *unpack.Reader) DropRecord {
	d.Byte() // the key prefix
	return decodeDropValue(d, Identity{DecodeName(d), d.Byte() != 0, d.PrefixedText()})
}

func decodeDropValue(d *unpack.Reader, ident Identity) DropRecord {
	var retired string
	if rest, ok := bytes.CutPrefix(d.Rest(), retiredMarker); ok {
		d.SkipTo(rest)
		retired = string(d.Prefixed())
	}
	return DropRecord{ident, DecodeTableTombstone(d), id.Index(d.Uvarint()), retired}
}

// DropRecordOf returns the record of an identity. It is zero if there is none.
func DropRecordOf(records store.Records, ident Identity) DropRecord {
	record := records.Get(ident.Key())
	if record == nil {
		return DropRecord{}
	}
	d := unpack.Checked(record) // apply.Load has checked all records
	return decodeDropValue(&d, ident)
}

// Merge combines the tombstones of r and o, and keeps the newest maxDroppedRetirements distinct
// elements of their Retired lists. The result has the Identity and Index of o, so r may be zero.
func (r DropRecord) Merge(o DropRecord) DropRecord {
	list := ParseRetired(r.Retired + o.Retired)
	slices.SortFunc(list, func(a, b DroppedRetirement) int {
		return cmp.Or(byRetirement(a.Retirement, b.Retirement), bytes.Compare(a.Table.Append(nil), b.Table.Append(nil)))
	})
	list = slices.Compact(list)
	var retired []byte
	for _, x := range list[max(0, len(list)-maxDroppedRetirements):] {
		retired = x.Append(x.Table.Append(retired))
	}
	return DropRecord{o.Identity, r.TableTombstone.Merge(o.TableTombstone), o.Index, string(retired)}
}

// DroppedRetirement is the DROP or RENAME of a column or tag, kept after its table was dropped.
//
// For example, A drops column c, and then drops and purges the table. B has not received the DROP of
// c, and undrops the table. Without this record the table would return to A with c. A third cluster
// that only receives from A, and has already dropped c, would then discard its values forever.
type DroppedRetirement struct {
	Table Incarnation // which table of that name had the column
	Retirement
}

// maxDroppedRetirements bounds the retirements of one drop record. It keeps the newest, because the
// other clusters are least likely to have them.
const maxDroppedRetirements = 64

// ParseRetired decodes DropRecord.Retired. It stops at the first malformed element.
func ParseRetired(retired string) (list []DroppedRetirement) {
	for d := unpack.Checked([]byte(retired)); len(d.Rest()) > 0; {
		if x := (DroppedRetirement{DecodeIncarnation(&d), decodeRetirement(&d)}); d.Err() == nil {
			list = append(list, x)
		}
	}
	return list
}

// WalkDrops calls do for the drop records whose keys start with prefix, beginning at the key from.
func WalkDrops(records store.Records, from, prefix []byte, do func(DropRecord) error) error {
	var record []byte
	return records.WalkFrom(from, prefix, func(key, value []byte) error {
		record = append(append(record[:0], key...), value...)
		d := unpack.Checked(record)
		r := DecodeDropRecord(&d)
		if err := d.End(); err != nil {
			return err
		}
		return do(r)
	})
}
