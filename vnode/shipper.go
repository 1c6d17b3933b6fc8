package vnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Route says where the tables of a vgroup that is split go. Several goroutines call its
// functions at once.
type Route struct {
	Successors int
	// Of is the successor that gets a table. Super tables go to all.
	Of func(table string) int
	// Send has the master of a successor Adopt a request.
	Send func(ctx context.Context, successor int, request []byte) ([]byte, error)
	// Pace waits until so many bytes may be read.
	Pace func(ctx context.Context, bytes int) error
}

// Shipper makes the successors of a vgroup equal to it, pass by pass, for one term of its
// master. Its first pass asks them what they have, so it goes on where any other has stopped.
// Later passes read only what has changed.
//
// A replica has one at a time. After an error it is of no more use.
type Shipper struct {
	v          *Vnode
	state      *state
	term       id.Term
	route      Route
	successors []successor

	done, tables atomic.Int64 // of the pass at hand
	bytes        atomic.Int64 // of all passes
}

// NewShipper begins to ship. The caller closes the Shipper.
func (v *Vnode) NewShipper(route Route) *Shipper {
	s := &Shipper{v: v, state: v.current.Load(), term: v.Leads(), route: route}
	for i := range route.Successors {
		s.successors = append(s.successors, successor{Shipper: s, number: i})
	}
	return s
}

// Close ends the noting of changes.
func (s *Shipper) Close() {
	s.state.store.Lock()
	defer s.state.store.Unlock()
	s.state.changes = nil
}

// Progress is how many tables the pass at hand has done of how many, and the bytes of rows that
// all passes have sent. Any goroutine may ask.
func (s *Shipper) Progress() (done, tables, bytes int64) {
	return s.done.Load(), s.tables.Load(), s.bytes.Load()
}

// moment is a replica between two entries.
type moment struct {
	position
	view    *store.View
	items   []item
	changes changes // since the moment before
	piping  piping
	round   uint64
	final   bool // it is sealed for that round
}

func (s *state) moment(round uint64) *moment {
	s.store.Lock()
	defer s.store.Unlock()
	split := s.split.Load()
	m := &moment{
		position: s.position(), view: s.store.View(nil, store.Always), items: s.catalog.items(), changes: s.changes,
		piping: s.piping, round: round, final: split.sealed && split.round == round,
	}
	s.changes = changes{}
	return m
}

// shippedAtOnce bounds to how many successors a pass talks at a time.
const shippedAtOnce = 8

// Pass ships all that was acknowledged before the call. It is final if the group is sealed for
// this round: then the successors have everything, and take no further shipment of the round.
func (s *Shipper) Pass(ctx context.Context, round uint64) (final bool, err error) {
	if err := s.v.ReadOn(ctx); err != nil {
		return false, err
	}
	if s.term == 0 || s.v.Leads() != s.term || !s.state.enter() {
		return false, &consensus.NotLeaderError{Group: s.v.cfg.Group}
	}
	defer s.state.leave()
	ctx, done := s.state.during(ctx)
	defer done()
	m := s.state.moment(round)
	defer m.view.Close()
	stables, tables := s.deal(m.items)

	all, passCtx := errgroup.WithContext(ctx)
	all.SetLimit(shippedAtOnce)
	for i := range s.successors {
		all.Go(func() error { return s.successors[i].pass(passCtx, m, stables, tables[i]) })
	}
	err = all.Wait()
	err = cmp.Or(context.Cause(ctx), err)
	return m.final && err == nil, err
}

// deal sorts items into the super tables, and the tables of each successor.
func (s *Shipper) deal(items []item) (stables []item, tables [][]item) {
	tables = make([][]item, len(s.successors))
	for _, it := range items {
		if it.table == nil {
			stables = append(stables, it)
		} else {
			to := s.route.Of(it.table.Name)
			tables[to] = append(tables[to], it)
		}
	}
	s.done.Store(0)
	s.tables.Store(int64(len(items) - len(stables)))
	return stables, tables
}

// A split resumes by comparing the old vgroup with each successor. Tables are compared by
// fingerprint, and ranges of rows by row checksum (see summer).

// item is a snapshot of the definition of a table or super table, live or in the trash. Any
// change other than to its rows produces a different item, which is shipped again.
type item struct {
	table       *Table  // nil for a super table
	stable      *Stable // nil for a plain table
	schema      *Schema
	tags        *tagValues
	drop, under *Trashed // the drops of table and of stable
}

// items lists the catalog in no particular order. The caller holds the store's lock.
func (c *catalog) items() []item {
	stables := c.stablesByID()
	c.mu.RLock()
	defer c.mu.RUnlock()
	list := make([]item, 0, len(stables)+len(c.byID)+len(c.trash))
	for of, s := range stables {
		list = append(list, item{stable: s, schema: s.Schema(), under: c.trash[of]})
	}
	for t := range c.storedLocked {
		list = append(list, item{t, t.Stable, t.Schema(), t.tags.Load(), c.trash[t.id], c.trash[t.under()]})
	}
	return list
}

func (it item) id() objectID {
	if it.table == nil {
		return it.stable.id
	}
	return it.table.id
}

// parent returns the item of a child's super table.
func (it item) parent() item { return item{stable: it.stable, schema: it.schema, under: it.under} }

// trashed is the item's own drop, or nil.
func (it item) trashed() *Trashed {
	if it.table == nil {
		return it.under
	}
	return it.drop
}

// sortItems orders items by age, and those in the trash by their drops.
func sortItems(list []item) {
	place := func(it item) objectID {
		if t := it.trashed(); t != nil {
			return t.place
		}
		return it.id()
	}
	slices.SortFunc(list, func(a, b item) int { return cmp.Compare(place(a), place(b)) })
}

// record encodes the item without log positions, which differ between vgroups. A child table
// refers to its super table by the ID parent.
func (it item) record(parent objectID) []byte {
	schema := *it.schema
	schema.changed = 0
	t := Trashed{place: 1}
	if it.table == nil {
		t.Stable = &Stable{Name: it.stable.Name, Created: it.stable.Created, serial: it.stable.serial}
		t.Stable.schema.Store(&schema)
	} else {
		t.Table = &Table{Name: it.table.Name, Created: it.table.Created, history: it.table.history}
		if t.Table.schema.Store(&schema); it.stable != nil {
			t.Table.Stable = &Stable{id: parent}
			t.Table.tags.Store(&tagValues{values: it.tags.values, versions: it.tags.versions})
		}
	}
	switch drop := it.trashed(); {
	case drop != nil:
		t.Grace, t.shared = drop.Grace, drop.shared
		return t.record()
	case t.Table != nil:
		return appendTable(nil, t.Table)
	}
	return appendStable(nil, t.Stable)
}

// fingerprint is the first 16 bytes of a SHA-256 hash.
type fingerprint [16]byte

// fingerprint is the same for an item and for its copy in a successor. Tables with the same
// name differ in their creation stamp.
func (it item) fingerprint() fingerprint {
	record := it.record(0)
	if it.table != nil && it.stable != nil {
		record = append(record, it.parent().record(0)...)
	}
	sum := sha256.Sum256(record)
	return fingerprint(sum[:])
}

// frozen returns the item's table for a reader, with the schema of the snapshot.
func (it item) frozen() *Table { return tableAs{it.table, it.schema}.frozen() }

// Adopt handles a request from a Shipper on the successor's leader. It is idempotent.
func (v *Vnode) Adopt(ctx context.Context, request []byte) ([]byte, error) {
	d := newDecoder(request)
	kind := opKind(d.byte())
	switch kind {
	case askObjects, askRows:
		return v.answer(ctx, kind, &d)
	case opAdoptTables, opAdoptRows, opAdoptErasures, opAdoptDrops:
	default:
		return nil, corruptf("unknown request of a split")
	}
	if err := v.batcher.notLeader(); err != nil { // the validator needs the leader's catalog
		return nil, err
	}
	out, err := v.propose(ctx, kind, d.rest())
	return binary.AppendUvarint(nil, uint64(out.place)), err
}

func (v *Vnode) answer(ctx context.Context, question opKind, d *decoder) ([]byte, error) {
	if err := v.ReadOn(ctx); err != nil {
		return nil, err
	}
	s, err := v.enter()
	if err != nil {
		return nil, err
	}
	defer s.leave()
	if question == askObjects {
		return s.listItems(objectID(d.uvarint())), d.end()
	}
	return s.compareRows(ctx, d)
}

// listedItems limits one response to askObjects to about 1.5 MB.
const listedItems = 1 << 16

// listItems returns the IDs and fingerprints of the items whose ID is greater than after.
func (s *state) listItems(after objectID) (answer []byte) {
	s.store.Lock()
	list := s.catalog.items()
	s.store.Unlock()
	list = slices.DeleteFunc(list, func(it item) bool { return it.id() <= after })
	slices.SortFunc(list, func(a, b item) int { return cmp.Compare(a.id(), b.id()) })
	for _, it := range list[:min(len(list), listedItems)] {
		sum := it.fingerprint()
		answer = append(binary.AppendUvarint(answer, uint64(it.id())), sum[:]...)
	}
	return answer
}

// compareRows returns one byte for each range in the request: 1 if this replica has the same
// row checksum for it.
func (s *state) compareRows(ctx context.Context, d *decoder) (answer []byte, err error) {
	view := s.view()
	defer view.Close()
	e := &Export{r: newReader(view)}
	defer e.close()
	for len(d.rest()) > 0 {
		t, span, want := s.catalog.stored(objectID(d.uvarint())), Range{From: d.varint(), To: d.varint()}, rowSum{d.uvarint(), d.uint64()}
		if d.err() != nil || t == nil {
			return nil, cmp.Or(d.err(), ErrNoTable)
		}
		got, err := e.checksum(ctx, t, span)
		if err != nil {
			return nil, err
		}
		answer = appendBool(answer, got == want)
	}
	return answer, nil
}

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
