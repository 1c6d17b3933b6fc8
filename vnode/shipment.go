package vnode

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// What a vgroup that is split sends to a successor: docs/format/split.md. A request is one
// byte and a body. The byte is a question, or the kind of statement that the body becomes in
// the successor's log: opAdoptTables, opAdoptRows, opAdoptErasures.
const (
	askObjects = 1 // which tables and super tables are there?
	askRows    = 2 // which of these stretches of rows are there?
)

// The bounds of one request. It takes nothing further once it has reached one.
const (
	shipmentBytes = 128 << 10
	shipmentItems = 2048    // tables, blocks or stretches
	surveyRows    = 1 << 18 // in all stretches
)

// ticket orders the shipments of all masters that a group has had. A successor refuses
// those that were overtaken.
type ticket struct {
	round    uint64
	term     id.Term // of the master that ships
	sequence uint64  // rises within a term
}

func (t ticket) before(o ticket) bool {
	return t.term < o.term || t.term == o.term && t.sequence < o.sequence
}

func (t ticket) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, t.round), uint64(t.term)), t.sequence)
}

func (d *decoder) ticket() ticket {
	return ticket{round: d.uvarint(), term: id.Term(d.uvarint()), sequence: d.uvarint()}
}

// tablesShipment changes the catalog of a successor. All ids in it are the successor's.
type tablesShipment struct {
	ticket
	stamp, aged hlc.Stamp // as in the sender's position
	horizon     horizon   // the same
	closes      bool      // it is the last shipment of its round
	remove      []objectID
	add         [][]byte // records of objects
}

func (s *tablesShipment) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(s.ticket.append(dst), uint64(s.stamp))
	dst = appendBool(binary.BigEndian.AppendUint64(dst, uint64(s.aged)), s.closes)
	dst = binary.AppendUvarint(dst, uint64(len(s.remove)))
	for _, of := range s.remove {
		dst = binary.AppendUvarint(dst, uint64(of))
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.add)))
	for _, record := range s.add {
		dst = appendBytes(dst, record)
	}
	return s.horizon.append(dst)
}

// tablesShipment reads one, with the objects that it adds.
func (d *decoder) tablesShipment() (s tablesShipment, added []object) {
	s = tablesShipment{ticket: d.ticket(), stamp: hlc.Stamp(d.uint64()), aged: hlc.Stamp(d.uint64()), closes: d.byte() != 0}
	for range d.count(1) {
		s.remove = append(s.remove, objectID(d.uvarint()))
	}
	for n := d.count(2); n > 0 && d.err() == nil; n-- {
		o, err := parseObject(d.bytes())
		d.stop(err)
		added = append(added, o)
	}
	s.horizon = d.horizon()
	return s, added
}

// shippedBlock is one block in a shipment of rows, which is a ticket and such blocks.
type shippedBlock struct {
	table  objectID
	newest version // of its rows; that of all, unless they carry their own
	block  []byte
	head   blockHead
}

func (b *shippedBlock) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, uint64(b.table)), uint64(b.newest.stamp))
	return appendBytes(binary.BigEndian.AppendUint64(dst, uint64(b.newest.origin)), b.block)
}

func (d *decoder) rowsShipment() (t ticket, blocks []shippedBlock) {
	for t = d.ticket(); len(d.rest()) > 0 && d.err() == nil; {
		b := shippedBlock{table: objectID(d.uvarint()), newest: version{hlc.Stamp(d.uint64()), id.Cluster(d.uint64())}, block: d.bytes()}
		d.stop(b.head.parse(b.block))
		blocks = append(blocks, b)
	}
	return t, blocks
}

// oldest is a stamp that no value of the block is older than.
func (b *shippedBlock) oldest() hlc.Stamp {
	if b.head.stamped || b.head.partial {
		return 0
	}
	return b.newest.stamp
}
