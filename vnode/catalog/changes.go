package catalog

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file answers "which days have changed?" for backups, resyncs and the comparison of replicas. Each
// UTC day of timestamps has a version: the log entry that last changed its rows. Apply keeps the versions
// in records (vnode/apply/changed_days.go), so all replicas agree on them, and snapshots include them.
//
// Invariant: if a day has the same version in two states of a vgroup, then it has the same rows in both,
// in tables with the same definitions. The exceptions are rows that KEEP has expired since, rows that a
// disk has lost, and the columns or tags that a super table has added or widened.

// A DayVersion identifies a log entry. Its HLC timestamp distinguishes the entries that have had the same
// index, as after tnode recover or a restored data directory.
type DayVersion struct {
	Index   id.Index
	HLCTime hlc.Timestamp
}

// A VersionedDays is a range of days with one version. It begins where its predecessor ends.
type VersionedDays struct {
	To int64 // the first timestamp after the range
	DayVersion
}

// DayVersions covers all time with ascending ranges. It is empty if the versions are unknown.
type DayVersions []VersionedDays

// ChangedAfter returns the days that entries after index have changed, or all time if that is unknown.
func (l DayVersions) ChangedAfter(index id.Index) (changed block.Ranges) {
	from := int64(math.MinInt64)
	for _, x := range l {
		if x.Index > index {
			changed = changed.Add(block.Range{From: from, To: x.To})
		}
		from = x.To
	}
	return changed.Add(block.Range{From: from, To: math.MaxInt64})
}

// Differences returns the timestamps that have different versions in l and other, or an unknown one.
func (l DayVersions) Differences(other DayVersions) (differ block.Ranges) {
	from := int64(math.MinInt64)
	for len(l) > 0 && len(other) > 0 {
		to := min(l[0].To, other[0].To)
		if l[0].DayVersion != other[0].DayVersion {
			differ = differ.Add(block.Range{From: from, To: to})
		}
		if l[0].To == to {
			l = l[1:]
		}
		if other[0].To == to {
			other = other[1:]
		}
		from = to
	}
	return differ.Add(block.Range{From: from, To: math.MaxInt64})
}

// From returns the versions with the zero version for all timestamps before from.
func (l DayVersions) From(from int64) DayVersions {
	first := slices.IndexFunc(l, func(x VersionedDays) bool { return x.To > from })
	if first < 0 || from == math.MinInt64 {
		return l
	}
	return append(DayVersions{{To: from}}, l[first:]...)
}

// Append appends the encoding that a backup stores.
func (l DayVersions) Append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(l)))
	for _, x := range l {
		dst = x.append(binary.AppendVarint(dst, x.To))
	}
	return dst
}

// DecodeDayVersions reads the output of DayVersions.Append. It fails if there are more than limit ranges.
func DecodeDayVersions(d *unpack.Reader, limit uint64) (l DayVersions) {
	for i := range d.Count(limit, 10) {
		l = append(l, VersionedDays{d.Varint(), decodeDayVersion(d)})
		if i > 0 && l[i].To <= l[i-1].To {
			d.Invalid("versions of days out of order")
		}
	}
	return l
}

func (v DayVersion) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(v.Index))
	return binary.BigEndian.AppendUint64(dst, uint64(v.HLCTime))
}

func decodeDayVersion(d *unpack.Reader) DayVersion {
	return DayVersion{Index: id.Index(d.Uvarint()), HLCTime: hlc.Timestamp(d.BigUint64())}
}

// signBit makes the keys of negative timestamps sort first.
const signBit = 1 << 63

func dayVersionKey(to int64) []byte { return ObjectKey(KeyDayVersion, ObjectID(to)^signBit) }

// HasDayVersions reports whether the versions are known.
func HasDayVersions(records store.Records) bool {
	return records.Get(dayVersionKey(math.MaxInt64)) != nil
}

// ReadDayVersions returns the stored versions.
func ReadDayVersions(records store.Records) (l DayVersions, _ error) {
	err := WalkObjects(records, []byte{KeyDayVersion}, func(key ObjectID, record []byte) error {
		d := unpack.Checked(record)
		l = append(l, VersionedDays{int64(key ^ signBit), decodeDayVersion(&d)})
		return d.End()
	})
	return l, err
}

// SetDayVersion gives a range of days the version v. The first call must be for all time. The caller
// holds the store's lock.
func SetDayVersion(s *store.Store, days block.Range, v DayVersion) {
	var previous []byte // the version of the days just before the range
	var replaced [][]byte
	_ = s.Records().WalkFrom(dayVersionKey(days.From), []byte{KeyDayVersion}, func(key, record []byte) error { // the only error is errFound
		if previous == nil {
			previous = record
		}
		to := int64(binary.BigEndian.Uint64(key[1:]) ^ signBit)
		if to >= days.To {
			return errFound
		}
		if to > days.From {
			replaced = append(replaced, key)
		}
		return nil
	})
	for _, key := range replaced {
		s.Delete(key)
	}
	if start := dayVersionKey(days.From); days.From > math.MinInt64 && s.Records().Get(start) == nil {
		s.Set(start, previous)
	}
	s.Set(dayVersionKey(days.To), v.append(nil))
}
