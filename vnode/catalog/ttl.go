package catalog

import (
	"cmp"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// TTL is the option TTL of a table. It is zero if the option was never set.
type TTL struct {
	Days  uint32        // unless zero, the age from which the table is removed if it has no rows
	SetAt hlc.Timestamp // the time of the CREATE or ALTER
}

// IsZero reports whether the option was never set.
func (t TTL) IsZero() bool { return t == TTL{} }

// Merge returns the TTL of a table that two clusters have as t and o. The later statement wins.
func (t TTL) Merge(o TTL) TTL {
	if cmp.Or(cmp.Compare(o.SetAt, t.SetAt), cmp.Compare(o.Days, t.Days)) > 0 {
		return o
	}
	return t
}

// Append appends t, or nothing if it is zero.
func (t TTL) Append(dst []byte) []byte {
	if t.IsZero() {
		return dst
	}
	dst = binary.AppendUvarint(dst, uint64(t.Days))
	return binary.AppendUvarint(dst, uint64(t.SetAt))
}

// Decode reads a TTL that is not zero.
func (t *TTL) Decode(d *unpack.Reader) {
	days := d.Uvarint()
	*t = TTL{Days: uint32(days), SetAt: hlc.Timestamp(d.Uvarint())}
	if t.IsZero() || days > sql.MaxTTLDays {
		d.Invalid("bad TTL")
	}
}
