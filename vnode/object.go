package vnode

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file encodes the records of tables and super tables, and loads the catalog
// from them. See docs/internals/format/vnode.md.

const (
	objectVersion  = 1
	trashedVersion = 2 // version of a record in the trash

	objectStable = 1
	objectPlain  = 2
	objectChild  = 3
)

// history holds the facts about a table's past that pipes and splits need.
type history struct {
	origin id.Cluster // the cluster that created the table; zero means this one
	incarnation
	// seriesSince is when the table last started a new series, or zero. When it changes, a
	// split ships the table again, without the former local range tombstones.
	seriesSince hlc.Timestamp
}

func appendVersion(dst []byte, v version) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(v.hlcTime)), uint64(v.origin))
}

func decodeVersion(d *unpack.Reader) version {
	return version{hlc.Timestamp(d.Uvarint()), id.Cluster(d.Uvarint())}
}

func appendSchema(dst []byte, s *Schema) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.Version))
	dst = binary.AppendUvarint(dst, uint64(s.changed))
	dst = appendColumn(dst, s.Time)
	dst = binary.AppendUvarint(dst, uint64(len(s.Columns)))
	for _, c := range s.Columns {
		dst = appendColumn(dst, c.Column)
		dst = binary.AppendUvarint(dst, uint64(c.ID))
		dst = binary.AppendUvarint(dst, uint64(c.Added))
		dst = binary.AppendUvarint(dst, uint64(c.Dropped))
	}
	dst = binary.AppendUvarint(appendColumns(dst, s.tags), uint64(len(s.droppedSlots)))
	for _, slot := range s.droppedSlots {
		dst = binary.AppendUvarint(dst, uint64(slot))
	}
	return appendNaming(s.incarnation.append(dst), s)
}

func decodeSchema(d *unpack.Reader) *Schema {
	s := &Schema{Version: uint32(d.Uvarint()), changed: objectID(d.Uvarint()), Time: decodeColumn(d)}
	s.Columns = make([]Column, d.Count(MaxColumns, columnBytes+3))
	for i := range s.Columns {
		s.Columns[i] = Column{
			Column: decodeColumn(d), ID: uint16(d.Uvarint()),
			Added: uint32(d.Uvarint()), Dropped: uint32(d.Uvarint()),
		}
	}
	s.tags = decodeColumns(d, MaxTags)
	for range d.Count(maxTagSlots, 1) {
		s.droppedSlots = append(s.droppedSlots, int(d.Uvarint()%maxTagSlots))
	}
	s.incarnation = decodeIncarnation(d)
	decodeNaming(d, s.complete())
	return s
}

func appendStable(dst []byte, s *Stable) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, objectVersion, objectStable), uint64(hlc.At(s.Created)))
	dst = binary.AppendUvarint(appendSchema(unpack.AppendPrefixed(dst, s.Name), s.Schema()), s.serial)
	return binary.AppendUvarint(dst, s.Schema().revision)
}

func appendTable(dst []byte, t *Table) []byte {
	kind := byte(objectPlain)
	if t.Stable != nil {
		kind = objectChild
	}
	dst = binary.BigEndian.AppendUint64(append(dst, objectVersion, kind), uint64(hlc.At(t.Created)))
	dst = t.incarnation.append(binary.AppendUvarint(unpack.AppendPrefixed(dst, t.Name), uint64(t.origin)))
	if dst = binary.AppendUvarint(dst, uint64(t.seriesSince)); t.Stable == nil {
		return appendSchema(dst, t.Schema())
	}
	tags := t.tags.Load()
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(t.Stable.id)), uint64(tags.set))
	dst = binary.AppendUvarint(appendValues(dst, tags.values), uint64(len(tags.versions)))
	for _, v := range tags.versions {
		dst = appendVersion(dst, v)
	}
	return dst
}

// object is a decoded record of a table or super table.
type object struct {
	kind    byte
	created hlc.Timestamp
	name    string
	serial  uint64    // super tables only
	schema  *Schema   // nil for a child
	history history   // zero for a super table
	stable  objectID  // parent; child tables only
	values  tagValues // child tables only
	trashed *Trashed  // nil unless in the trash; Table and Stable are not set
}

func parseObject(src []byte) (object, error) {
	d := unpack.Checked(src)
	v := d.Byte()
	if d.Err() == nil && v != objectVersion {
		d.Fail(unpack.CheckVersion("table record", v, trashedVersion))
	}
	o := object{kind: d.Byte(), created: hlc.Timestamp(d.BigUint64()), name: decodeName(&d)}
	if o.kind != objectStable {
		o.history = history{id.Cluster(d.Uvarint()), decodeIncarnation(&d), hlc.Timestamp(d.Uvarint())}
	}
	switch o.kind {
	case objectStable:
		o.schema = decodeSchema(&d)
		o.serial, o.schema.revision = d.Uvarint(), d.Uvarint()
	case objectPlain:
		o.schema = decodeSchema(&d)
	case objectChild:
		o.stable = objectID(d.Uvarint())
		o.values = tagValues{set: objectID(d.Uvarint()), values: decodeValues(&d, maxTagSlots)}
		for range d.ListLen(2) {
			o.values.versions = append(o.values.versions, decodeVersion(&d))
		}
	default:
		d.Invalid("unknown table kind")
	}
	if v == trashedVersion {
		o.trashed = &Trashed{Name: o.name, pos: objectID(d.Uvarint()), Grace: decodeGrace(&d), shared: hlc.Timestamp(d.Uvarint())}
	}
	return o, d.End()
}

func newStable(of objectID, o *object) *Stable {
	s := &Stable{Name: o.name, Created: o.created.Time(), id: of, serial: o.serial}
	s.schema.Store(o.schema)
	return s
}

func newTable(of objectID, o *object, stable *Stable) *Table {
	t := &Table{Name: o.name, Stable: stable, Created: o.created.Time(), id: of, series: store.Series(of), history: o.history, written: neverWritten}
	if stable == nil {
		t.schema.Store(o.schema)
	} else {
		t.tags.Store(&o.values)
	}
	return t
}

// addObject adds the table or super table of a record to the catalog and returns it. under is
// the super table of a child.
func (c catalogEditor) addObject(of objectID, o *object, under *Stable) (s *Stable, t *Table) {
	if o.kind == objectStable {
		s = newStable(of, o)
	} else {
		t = newTable(of, o, under)
	}
	switch {
	case o.trashed != nil:
		o.trashed.Stable, o.trashed.Table = s, t
		c.addTrashed(o.trashed)
	case s != nil:
		c.addStable(s)
	default:
		c.putTable(t)
	}
	return s, t
}

// loadCatalog builds the catalog from the records of a store.
func loadCatalog(records store.Records) (catalogEditor, error) {
	c, stables := catalogEditor{newCatalog()}, map[objectID]*Stable{}
	c.orphans = []map[objectID]*Table{{}}
	err := walkObjects(records, []byte{keyObject}, func(of objectID, value []byte) error {
		o, err := parseObject(value)
		if err != nil {
			return fmt.Errorf("read table %d: %w", of, err)
		}
		// Records come in order of id, and a super table is older than its children.
		if o.kind == objectChild && stables[o.stable] == nil {
			c.orphans[0][of] = nil
			return nil
		}
		if s, _ := c.addObject(of, &o, stables[o.stable]); s != nil {
			stables[of] = s
		}
		return nil
	})
	if err != nil {
		return catalogEditor{}, err
	}
	return c, walkSeries(records, []byte{keySeries}, func(table objectID, series store.Series) {
		if t := c.stored(table); t != nil {
			t.series = series
		}
	})
}

// The key prefixes of the records. docs/internals/format/vnode.md describes the keys and their values.
// Numbers in keys are big-endian, so keys sort in numeric order.
const (
	keyApplied         = 'a' // the applied log position
	keyObject          = 'c' // id: a table or super table
	keyExecuted        = 'e' // number: a numbered statement that was executed
	keySeries          = 'j' // id, series: an additional series of a table
	keySkips           = 'k' // the checksum of the skipped entries (see skip.go)
	keyDedup           = 'r' // index: the statement ids of an entry (see dedup.go)
	keySplit           = 's' // the seal and the last batch of a split (see seal.go)
	keyRangeTombstones = 'z' // series: its range tombstones

	// Records of replication between clusters.
	keyTableTombstone        = 'h' // identity: its table tombstone
	keyStreamCheckpoint      = 'i' // stream: its checkpoint
	keyPipeState             = 'p' // the outgoing pipes of the database
	keyPinNote               = 'q' // pipe: the note of its retention pin
	keyUnstored              = 'v' // entry and statement: its rows were not stored
	keySharedRangeTombstones = 'y' // id: the shared range tombstones of a table
)

// objectKeyBytes is the length of a key with one number.
const objectKeyBytes = 1 + 8

func objectKey(prefix byte, of objectID) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, objectKeyBytes), prefix), uint64(of))
}

// walkObjects calls do, in key order, for every record whose key is prefix followed by a number.
func walkObjects(records store.Records, prefix []byte, do func(of objectID, value []byte) error) error {
	return records.Walk(prefix, func(key, value []byte) error {
		if len(key) != len(prefix)+8 {
			return unpack.Corruptf("invalid key %.40x", key)
		}
		return do(objectID(binary.BigEndian.Uint64(key[len(prefix):])), value)
	})
}

var errFound = errors.New("record found")

// hasAny reports whether any record has the given key prefix.
func hasAny(records store.Records, prefix byte) bool {
	return records.Walk([]byte{prefix}, func(_, _ []byte) error { return errFound }) != nil
}
