package catalog

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file encodes the records of tables and super tables, together called objects, and loads the
// catalog from them. Each object has one record in the store, which Apply rewrites at every change.
//
// A plain table has its own schema, and a child table uses that of its super table. An Incarnation
// distinguishes the tables that have had the same name. A series is the key of a table's rows in the
// store. It equals the table's ID unless a KeySeries record overrides it.

// The first byte of a record is its format version, which also says whether the object is in the trash.
const (
	objectVersion  = 1 // a live object
	trashedVersion = 2 // the same fields, followed by those of Trashed
)

// The values of Object.Kind.
const (
	ObjectStable = 1
	ObjectPlain  = 2
	ObjectChild  = 3
)

// hasTTL is added to the kind in a record if a TTL follows the name.
const hasTTL = 0x80

// isConverted is added to the ID of a column if its conversion follows.
const isConverted = 1 << 16

func (c Column) append(dst []byte) []byte {
	dst = AppendColumn(dst, c.Column)
	if c.Converted == 0 {
		dst = binary.AppendUvarint(dst, uint64(c.ID))
	} else {
		dst = binary.AppendUvarint(dst, uint64(c.ID)|isConverted)
		dst = binary.AppendUvarint(dst, uint64(c.Converted))
		dst = append(dst, byte(c.FormerType))
	}
	dst = binary.AppendUvarint(dst, uint64(c.Added))
	return binary.AppendUvarint(dst, uint64(c.Dropped))
}

func decodeSchemaColumn(d *unpack.Reader) Column {
	c := Column{Column: DecodeColumn(d)}
	flaggedID := d.Uvarint()
	if flaggedID&isConverted != 0 {
		c.Converted, c.FormerType = uint32(d.Uvarint()), DecodeType(d)
		if c.Converted == 0 || !fit.Converts(c.FormerType, c.Type) {
			d.Invalid("invalid conversion of a column")
		}
	}
	c.ID, c.Added, c.Dropped = uint16(flaggedID), uint32(d.Uvarint()), uint32(d.Uvarint())
	return c
}

// AppendSchema appends all versions of a schema, with its tags and the history of its names.
func AppendSchema(dst []byte, s *Schema) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.Version))
	dst = binary.AppendUvarint(dst, uint64(s.Changed))
	dst = AppendColumn(dst, s.Time)
	dst = binary.AppendUvarint(dst, uint64(len(s.Columns)))
	for _, c := range s.Columns {
		dst = c.append(dst)
	}
	dst = binary.AppendUvarint(AppendColumns(dst, s.tags), uint64(len(s.droppedSlots)))
	for _, slot := range s.droppedSlots {
		dst = binary.AppendUvarint(dst, uint64(slot))
	}
	return appendNaming(s.Incarnation.Append(dst), s)
}

// DecodeSchema reads the output of AppendSchema. A schema from another process must also pass Valid.
func DecodeSchema(d *unpack.Reader) *Schema {
	s := &Schema{Version: uint32(d.Uvarint()), Changed: ObjectID(d.Uvarint()), Time: DecodeColumn(d)}
	s.Columns = make([]Column, d.Count(MaxColumns, minColumnBytes+3))
	for i := range s.Columns {
		s.Columns[i] = decodeSchemaColumn(d)
	}
	s.tags = DecodeColumns(d, MaxTags)
	for range d.Count(MaxTagSlots, 1) {
		s.droppedSlots = append(s.droppedSlots, int(d.Uvarint()%MaxTagSlots))
	}
	s.Incarnation = DecodeIncarnation(d)
	decodeNaming(d, s.complete())
	return s
}

// AppendStable appends the record of a live super table. ParseObject decodes it.
func AppendStable(dst []byte, s *Stable) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, objectVersion, ObjectStable), uint64(hlc.At(s.Created)))
	dst = binary.AppendUvarint(AppendSchema(unpack.AppendPrefixed(dst, s.Name), s.Schema()), s.Serial)
	return binary.AppendUvarint(dst, s.Schema().Revision)
}

// AppendTable appends the record of a live plain or child table. ParseObject decodes it.
func AppendTable(dst []byte, t *Table) []byte {
	kind := byte(ObjectPlain)
	if t.Stable != nil {
		kind = ObjectChild
	}
	if !t.TTL.IsZero() {
		kind |= hasTTL
	}
	dst = binary.BigEndian.AppendUint64(append(dst, objectVersion, kind), uint64(hlc.At(t.Created)))
	dst = t.TTL.Append(unpack.AppendPrefixed(dst, t.Name))
	dst = t.Incarnation.Append(binary.AppendUvarint(dst, uint64(t.Origin)))
	dst = binary.AppendUvarint(dst, uint64(t.SeriesSince))
	if t.Stable == nil {
		return AppendSchema(dst, t.Schema())
	}
	return append(binary.AppendUvarint(dst, uint64(t.Stable.ID)), t.tags...)
}

// Object is a decoded record of a table or super table.
type Object struct {
	Kind    byte
	Created hlc.Timestamp
	Name    string
	TTL     TTL       // zero for a super table
	Serial  uint64    // super tables only; see Stable.Serial
	Schema  *Schema   // nil for a child
	History History   // origin and incarnation of a table; zero for a super table
	Stable  ObjectID  // parent; child tables only
	Values  TagValues // child tables only
	Trashed *Trashed  // nil unless in the trash; Trashed.Table and Trashed.Stable stay nil

	tags encodedTags // replaces Values in a result of PeekObject
}

// ParseObject decodes the record of a table or super table, live or in the trash.
func ParseObject(src []byte) (Object, error) {
	o, err := PeekObject(src)
	if err == nil && o.Kind == ObjectChild {
		o.Values = encodedTags(strings.Clone(string(o.tags))).all()
	}
	o.Name, o.tags = strings.Clone(o.Name), ""
	return o, err
}

// PeekObject is like ParseObject, but only validates the tag values and leaves Object.Values empty.
// The result refers to src, which must never change.
func PeekObject(src []byte) (Object, error) {
	d := unpack.Checked(src)
	v := d.Byte()
	if d.Err() == nil && v != objectVersion {
		d.Fail(unpack.CheckVersion("table record", v, trashedVersion))
	}

	o := Object{Kind: d.Byte(), Created: hlc.Timestamp(d.BigUint64()), Name: borrowName(&d)}
	if o.Kind&hasTTL != 0 {
		o.Kind &^= hasTTL
		o.TTL.Decode(&d)
	}
	if o.Kind != ObjectStable {
		o.History = History{id.Cluster(d.Uvarint()), DecodeIncarnation(&d), hlc.Timestamp(d.Uvarint())}
	}

	switch o.Kind {
	case ObjectStable:
		o.Schema = DecodeSchema(&d)
		o.Serial, o.Schema.Revision = d.Uvarint(), d.Uvarint()
	case ObjectPlain:
		o.Schema = DecodeSchema(&d)
	case ObjectChild:
		o.Stable = ObjectID(d.Uvarint())
		o.tags = cutTags(&d)
	default:
		d.Invalid("unknown table kind")
	}

	if v == trashedVersion {
		o.Trashed = &Trashed{
			Name:     strings.Clone(o.Name),
			Pos:      ObjectID(d.Uvarint()),
			Grace:    DecodeGrace(&d),
			SharedAt: hlc.Timestamp(d.Uvarint()),
		}
	}
	return o, d.End()
}

// NewStable returns the super table that o describes. It does not add it to a catalog.
func NewStable(of ObjectID, o *Object) *Stable {
	s := &Stable{Name: o.Name, Created: o.Created.Time(), ID: of, Serial: o.Serial}
	s.schema.Store(o.Schema)
	return s
}

// NewTable returns the table that o describes, as a child of stable unless that is nil. It does not add
// it to a catalog.
func NewTable(of ObjectID, o *Object, stable *Stable) *Table {
	t := &Table{
		Name:        o.Name,
		Stable:      stable,
		Created:     o.Created.Time(),
		TTL:         o.TTL,
		ID:          of,
		Series:      store.Series(of),
		History:     o.History,
		NewestWrite: neverWritten,
		nameHash:    HashName(o.Name, nil),
	}
	if stable == nil {
		t.schema.Store(o.Schema)
		return t
	}
	t.tags = o.tags
	if t.tags == "" {
		t.SetTags(&o.Values)
	}
	return t
}

// Load builds the catalog from the records of a store.
func Load(records store.Records) (Editor, error) {
	objects := 0
	_ = records.Walk([]byte{KeyObject}, func(_, _ []byte) error { objects++; return nil }) // only the callback can fail

	c, stables := Editor{newCatalog(objects)}, map[ObjectID]*Stable{}
	err := WalkObjects(records, []byte{KeyObject}, func(of ObjectID, value []byte) error {
		o, err := PeekObject(value)
		if err != nil {
			return fmt.Errorf("read table %d: %w", of, err)
		}
		// Records come in order of id, and a super table is older than its children.
		if o.Kind == ObjectChild && stables[o.Stable] == nil {
			c.orphans = append(c.orphans, of) // its super table was purged; Apply deletes the record later
			return nil
		}
		o.Name = strings.Clone(o.Name) // the name may outlive this version of the record
		if s, _ := c.AddObject(of, &o, stables[o.Stable]); s != nil {
			stables[of] = s
		}
		return nil
	})
	if err != nil {
		return Editor{}, err
	}

	return c, walkSeries(records, []byte{KeySeries}, func(table ObjectID, series store.Series) {
		if t := c.Stored(table); t != nil {
			t.Series = series
		}
	})
}
