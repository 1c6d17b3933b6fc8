package timezone

import (
	"bytes"
	"encoding/binary"
	"iter"
	"sync"
	"time"
)

// Two hosts may have different versions of the zone database. So a host that forwards a part of a statement
// sends its rules with the zone's name, and the whole answer follows one set of rules.

// Rules holds the offsets of a zone from 1900 to 2100, as a TZif file (RFC 9636). It is immutable.
type Rules = []byte

// MaxRulesBytes bounds Rules. A zone with daylight saving time needs about 3 KB.
const MaxRulesBytes = 32 << 10

var (
	rulesFrom = time.Date(1900, time.January, 1, 0, 0, 0, 0, time.UTC)
	rulesTo   = time.Date(2100, time.January, 1, 0, 0, 0, 0, time.UTC)
)

// encoded maps the name of a zone to its last encodedZone.
var encoded sync.Map

type encodedZone struct {
	zone  *time.Location
	rules Rules
}

// RulesOf returns the rules of zone. It returns nil for UTC, which is the same everywhere.
func RulesOf(zone *time.Location) Rules {
	if zone.String() == "UTC" {
		return nil
	}
	if last, found := encoded.Load(zone.String()); found && last.(encodedZone).zone == zone {
		return last.(encodedZone).rules
	}
	rules := encode(zone)
	encoded.Store(zone.String(), encodedZone{zone, rules})
	return rules
}

// LoadWith returns the zone that another host has sent. Without rules, it is Load.
func LoadWith(name string, rules Rules) (*time.Location, error) {
	own, err := Load(name)
	if len(rules) == 0 || err == nil && bytes.Equal(RulesOf(own), rules) {
		return own, err
	}
	return time.LoadLocationFromTZData(name, rules)
}

// FirstDifference returns the first instant in [from, to) at which two zones have different offsets.
func FirstDifference(a, b *time.Location, from, to time.Time) (first time.Time, differ bool) {
	for _, zone := range []*time.Location{a, b} {
		for at := range periods(zone, from, to) {
			_, inA := at.In(a).Zone()
			_, inB := at.In(b).Zone()
			if inA != inB {
				first, to, differ = at, at, true
				break
			}
		}
	}
	return first, differ
}

// periods yields from, and each later instant before to at which the offset or its name may change.
func periods(zone *time.Location, from, to time.Time) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		for at := from.In(zone); at.Before(to) && yield(at); {
			_, end := at.ZoneBounds()
			switch {
			case end.IsZero():
				return
			case end.After(at):
				at = end
			default: // ZoneBounds ends a leap year a day early
				at = at.Add(24 * time.Hour)
			}
		}
	}
}

func encode(zone *time.Location) Rules {
	var times, indexes, types, names []byte
	known := map[string]byte{} // the index of each type
	for at := range periods(zone, rulesFrom, rulesTo) {
		key := at.Format("MST -070000")
		index, found := known[key]
		if !found {
			name, offset := at.Zone()
			index, known[key] = byte(len(known)), byte(len(known))
			types = binary.BigEndian.AppendUint32(types, uint32(offset)) //nolint:gosec // two's complement
			types = append(types, 0, byte(len(names)))
			names = append(append(names, name...), 0)
		}
		if len(indexes) == 0 || indexes[len(indexes)-1] != index {
			times = binary.BigEndian.AppendUint64(times, uint64(at.Unix())) //nolint:gosec // two's complement
			indexes = append(indexes, index)
		}
	}

	// The first block, for 32-bit times, stays empty.
	header := func(counts ...int) []byte {
		b := append([]byte("TZif2"), make([]byte, 15+3*4)...)
		for _, n := range counts {
			b = binary.BigEndian.AppendUint32(b, uint32(n)) //nolint:gosec // a length
		}
		return b
	}
	return bytes.Join([][]byte{header(0, 0, 0), header(len(indexes), len(known), len(names)), times, indexes, types, names}, nil)
}
