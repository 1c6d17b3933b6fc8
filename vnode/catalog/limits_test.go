package catalog

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

func column(name string, t col.Type) col.Column { return withType(col.Column{Name: name}, t) }

func varchar(name string, length int) col.Column {
	return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
}

// sampleSchema returns (ts TIMESTAMP, n INT, s VARCHAR(4)) TAGS (x INT, y INT), created at time 10.
func sampleSchema() *Schema {
	columns := []col.Column{column("ts", col.TypeTimestamp), column("n", col.TypeInt), varchar("s", 4)}
	return NewSchema(columns, []col.Column{column("x", col.TypeInt), column("y", col.TypeInt)}, 1, 10)
}

// decodeError returns the error of a decoder that must read all of src.
func decodeError[T any](src []byte, decode func(*unpack.Reader) T) error {
	d := unpack.Checked(src)
	decode(&d)
	return d.End()
}

// Each pair has a value at a limit and one beyond it.
func TestLimits(t *testing.T) {
	name := func(n int) error { return decodeError(unpack.AppendPrefixed(nil, make([]byte, n)), DecodeName) }
	columnName := func(n int) error {
		return decodeError(AppendColumn(nil, varchar(strings.Repeat("c", n), 1)), DecodeColumn)
	}
	values := func(n int) error {
		return decodeError(AppendValues(nil, make([]col.Value, n)), func(d *unpack.Reader) []col.Value { return DecodeValues(d, 2) })
	}
	ttl := func(days uint32) error {
		return decodeError(TTL{Days: days}.Append(nil), func(d *unpack.Reader) (ttl TTL) { ttl.Decode(d); return ttl })
	}
	days := func(second int64) error {
		return decodeError(DayVersions{{To: 1}, {To: second}}.Append(nil), func(d *unpack.Reader) DayVersions { return DecodeDayVersions(d, 2) })
	}
	expiry := func(e Expiry) error { return decodeError(e.Append(nil), DecodeExpiry) }
	drop := func(x TableTombstone) error { return decodeError(x.Append(nil), DecodeTableTombstone) }
	retirement := func(role Role, newName string, next Incarnation) error {
		return decodeError(Retirement{Field{Column: varchar("c", 1), Role: role}, newName, next}.Append(nil), decodeRetirement)
	}
	tombstones := func(list ...RangeTombstone) error {
		_, err := ParseRangeTombstones(RangeTombstones(list).Append(nil))
		return err
	}
	hold := func(to int64) error {
		_, err := ParseHolds(Holds{Held: []Hold{{Range: block.Range{To: to}}}}.Append(nil))
		return err
	}
	tagBytes := func(n int) error {
		return CheckTagBytes([]col.Value{{}, {Type: col.TypeVarchar, Text: strings.Repeat("x", n-8)}})
	}
	all := sampleSchema().All()
	tags := func(n int) error {
		list := make([]col.Column, n)
		for i := range list {
			list[i] = column(fmt.Sprint("t", i), col.TypeBool)
		}
		return CheckColumns(all, list)
	}
	for what, pair := range map[string][2]error{
		"short name":        {name(1), name(0)},
		"long name":         {name(MaxNameBytes), name(MaxNameBytes + 1)},
		"short column name": {columnName(1), columnName(0)},
		"long column name":  {columnName(MaxNameBytes), columnName(MaxNameBytes + 1)},
		"values":            {values(2), values(3)},
		"TTL":               {ttl(sql.MaxTTLDays), ttl(sql.MaxTTLDays + 1)},
		"order of days":     {days(2), days(1)},
		"KEEP":              {expiry(Expiry{HasRows: true}), expiry(Expiry{Keep: -1})},
		"KEEP on disk":      {expiry(Expiry{Keep: 2, KeepOnDisk: 2}), expiry(Expiry{Keep: 2, KeepOnDisk: 1})},
		"visible rows":      {nil, expiry(Expiry{HasRows: true, StoredFrom: 1})},
		"time of a DROP":    {drop(TableTombstone{TableSince: 5, DroppedAt: 5}), drop(TableTombstone{TableSince: 6, DroppedAt: 5})},
		"DROP of nothing":   {drop(TableTombstone{}), drop(TableTombstone{DroppedAt: 5})},
		"time of an UNDROP": {drop(TableTombstone{Undrop: Incarnation{Generation: 5, Since: 5}}), drop(TableTombstone{Undrop: Incarnation{Generation: 6, Since: 5}})},
		"dropped timestamp": {retirement(RoleTime, "d", Incarnation{}), retirement(RoleTime, "", Incarnation{})},
		"undropped column":  {retirement(RoleTag, "", Incarnation{}), retirement(RoleTag, "", Incarnation{Undropped: true})},
		"empty tombstone":   {tombstones(tombstone(1, 2, 1)), tombstones(tombstone(1, 1, 1))},
		"overlap":           {tombstones(tombstone(1, 3, 1), tombstone(3, 4, 1)), tombstones(tombstone(1, 3, 1), tombstone(2, 4, 1))},
		"empty hold":        {hold(1), hold(0)},
		"size of tags":      {tagBytes(MaxTagBytes), tagBytes(MaxTagBytes + 1)},
		"number of tags":    {tags(MaxTags), tags(MaxTags + 1)},
		"few columns":       {CheckColumns(all[:2], nil), CheckColumns(all[:1], nil)},
		"first column":      {nil, CheckColumns(all[1:], nil)},
		"type of a tag":     {CheckTag(all[1], col.Value{}), CheckTag(all[1], intTag(1))},
	} {
		if pair[0] != nil || pair[1] == nil {
			t.Errorf("%s: got %v at the limit and %v beyond it", what, pair[0], pair[1])
		}
	}
}

func TestValidSchemas(t *testing.T) {
	slots := func(n int) (list []int) {
		for slot := range n {
			list = append(list, slot)
		}
		return list
	}
	for name, change := range map[string]func(s *Schema, beyond int){
		"column ID":          func(s *Schema, beyond int) { s.Columns[1].ID += uint16(beyond) },
		"added before 1":     func(s *Schema, beyond int) { s.Columns[1].Added -= uint32(beyond) },
		"added in future":    func(s *Schema, beyond int) { s.Columns[1].Added += uint32(beyond) },
		"version":            func(s *Schema, beyond int) { s.Version = uint32(3*MaxColumns + beyond) },
		"last slot":          func(s *Schema, beyond int) { s.droppedSlots = []int{2 + beyond} },
		"slot dropped twice": func(s *Schema, beyond int) { s.droppedSlots = []int{0, 1 - beyond} },
		"slots":              func(s *Schema, beyond int) { s.droppedSlots = slots(MaxTagSlots - 2 + beyond) },
		"retirements":        func(s *Schema, beyond int) { s.Naming.Retired = make(Retirements, MaxRetirements+beyond) },
	} {
		for beyond := range 2 {
			s := sampleSchema()
			if change(s, beyond); s.complete().Valid() != (beyond == 0) {
				t.Errorf("%s, %d beyond the limit: valid is %t", name, beyond, s.Valid())
			}
		}
	}
}
