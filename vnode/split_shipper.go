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
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A split copies a vgroup to new vgroups, its successors, while it keeps serving clients. This file
// has the Shipper, which drives the copy on the old vgroup's leader; Adopt, which handles its
// requests on a successor's leader; and the formats of those requests. split_successor.go has the
// work for one successor, and seal.go has the final switch and its rounds.
//
// Each pass reads one splitSnapshot. Every request that changes a successor carries a fencingToken,
// so that a former leader cannot undo the work of the current one.

// Route connects a Shipper to the successors of a split. Its functions are called concurrently.
type Route struct {
	Successors int
	// Of returns the index of the successor that receives a table. Super tables go to all.
	Of func(table string) int
	// Send calls Adopt on the leader of a successor, and returns its response.
	Send func(ctx context.Context, successor int, request []byte) ([]byte, error)
	// Throttle is the rate limiter. It blocks until the given number of bytes may be read.
	Throttle func(ctx context.Context, bytes int) error
}

// Shipper copies a vgroup to its successors in repeated passes, during one term of its leader. The
// first pass compares with the successors, so it resumes the work of any earlier Shipper. Later
// passes read only the changes.
//
// A replica can have only one Shipper at a time. A Shipper must not be used after an error.
type Shipper struct {
	v          splitSource
	state      *View // the state whose changes are tracked; nil if the replica was closed
	term       id.Term
	route      Route
	successors []successor

	done, tables atomic.Int64 // progress of the current pass
	bytes        atomic.Int64 // total of all passes
}

// NewShipper returns a Shipper for the current term. The caller must close it.
func NewShipper(v splitSource, route Route) *Shipper {
	s := &Shipper{v: v, route: route}
	if view, release, err := v.View(); err == nil { // otherwise Pass fails
		s.state, s.term = view, v.LeaderTerm()
		release() // Pass opens the state again
	}
	for i := range route.Successors {
		s.successors = append(s.successors, successor{Shipper: s, number: i})
	}
	return s
}

// Close stops the tracking of changes.
func (s *Shipper) Close() {
	if s.state != nil {
		s.state.stopTracking()
	}
}

// Progress returns the finished and total tables of the current pass, and the bytes of rows that
// all passes have sent. It is safe for concurrent use.
func (s *Shipper) Progress() (done, tables, bytes int64) {
	return s.done.Load(), s.tables.Load(), s.bytes.Load()
}

// splitSnapshot is a snapshot of a replica between two entries.
type splitSnapshot struct {
	position
	view    *store.View
	items   []item
	changes changes // since the previous snapshot
	pipes   pipeState
	round   uint64
	final   bool // the group is sealed for round
}

// splitSnapshot takes a snapshot and restarts the tracking of changes. The caller closes the view.
func (s *View) splitSnapshot(round uint64) *splitSnapshot {
	s.store.Lock()
	defer s.store.Unlock()
	split := s.split.Load()
	m := &splitSnapshot{
		position: s.position(), view: s.store.View(nil, store.Always), items: s.catalog.items(), changes: s.changes,
		pipes: s.pipes, round: round, final: split.sealed && split.round == round,
	}
	s.changes = changes{}
	return m
}

// maxConcurrentSuccessors limits the successors that a pass sends to concurrently.
const maxConcurrentSuccessors = 8

// Pass ships every write that was acknowledged before the call. The pass is final if the group is
// sealed for round. The successors then have all data, and reject further batches of that round.
func (s *Shipper) Pass(ctx context.Context, round uint64) (final bool, err error) {
	if err := s.v.ReadIgnoringSeal(ctx); err != nil {
		return false, err
	}
	started := false
	err = s.v.WithView(ctx, func(ctx context.Context, view *View) (err error) {
		if started = s.term != 0 && s.v.LeaderTerm() == s.term && view == s.state; started {
			final, err = s.shipSnapshot(ctx, round)
		}
		return err
	})
	if !started { // the term has ended, or the state was closed or replaced
		return false, &consensus.NotLeaderError{Group: s.v.Group()}
	}
	return final, err
}

// shipSnapshot takes a snapshot, and brings all successors up to date with it.
func (s *Shipper) shipSnapshot(ctx context.Context, round uint64) (final bool, err error) {
	m := s.state.splitSnapshot(round)
	defer m.view.Close()
	stables, tables := s.partition(m.items)

	all, passCtx := errgroup.WithContext(ctx)
	all.SetLimit(maxConcurrentSuccessors)
	for i := range s.successors {
		all.Go(func() error { return s.successors[i].pass(passCtx, m, stables, tables[i]) })
	}
	err = all.Wait()
	err = cmp.Or(context.Cause(ctx), err)
	return m.final && err == nil, err
}

// partition divides items into the super tables and the tables of each successor, and resets the
// progress.
func (s *Shipper) partition(items []item) (stables []item, tables [][]item) {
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
// fingerprint, and ranges of rows by row checksum (see rowHasher).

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
	list := c.stableItems()
	c.mu.RLock()
	defer c.mu.RUnlock()
	list = slices.Grow(list, len(c.byID)+len(c.trash))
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

// trashed returns the item's own trash entry, or nil.
func (it item) trashed() *Trashed {
	if it.table == nil {
		return it.under
	}
	return it.drop
}

// sortItems sorts items by the log position of their creation or, if in the trash, of their drop.
func sortItems(list []item) {
	place := func(it item) objectID {
		if t := it.trashed(); t != nil {
			return t.pos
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
	t := Trashed{pos: 1}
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

// fingerprint returns a hash that is equal for an item and its copy in a successor. Tables with
// the same name differ in their creation time.
func (it item) fingerprint() fingerprint {
	record := it.record(0)
	if it.table != nil && it.stable != nil {
		record = append(record, it.parent().record(0)...)
	}
	sum := sha256.Sum256(record)
	return fingerprint(sum[:])
}

// frozen returns the item's table for a reader, with the schema of the snapshot.
func (it item) frozen() *Table { return tableWithSchema{it.table, it.schema}.frozen() }

// Adopt handles a request from a Shipper on the successor's leader. It is idempotent.
func Adopt(ctx context.Context, v splitTarget, request []byte) ([]byte, error) {
	d := unpack.Checked(request)
	kind := opKind(d.Byte())
	switch kind {
	case queryObjects, queryRows:
		return handleSplitQuery(ctx, v, kind, &d)
	case opAdoptTables, opAdoptRows, opAdoptTombstones, opAdoptDrops:
	default:
		return nil, unpack.Corruptf("unknown split request")
	}
	if err := v.CheckLeader(); err != nil { // the validator needs the leader's catalog
		return nil, err
	}
	out, err := v.Propose(ctx, kind, d.Rest())
	return binary.AppendUvarint(nil, uint64(out.pos)), err
}

func handleSplitQuery(ctx context.Context, v splitTarget, query opKind, d *unpack.Reader) ([]byte, error) {
	if err := v.ReadIgnoringSeal(ctx); err != nil {
		return nil, err
	}
	s, release, err := v.View()
	if err != nil {
		return nil, err
	}
	defer release()
	if query == queryObjects {
		return listItems(s, objectID(d.Uvarint())), d.End()
	}
	return compareRows(ctx, s, d)
}

// maxListedItems limits one response to queryObjects to about 1.5 MB.
const maxListedItems = 1 << 16

// listItems returns the IDs and fingerprints of the items whose ID is greater than after.
func listItems(s *View, after objectID) (response []byte) {
	list := slices.DeleteFunc(s.items(), func(it item) bool { return it.id() <= after })
	slices.SortFunc(list, func(a, b item) int { return cmp.Compare(a.id(), b.id()) })
	for _, it := range list[:min(len(list), maxListedItems)] {
		sum := it.fingerprint()
		response = append(binary.AppendUvarint(response, uint64(it.id())), sum[:]...)
	}
	return response
}

// compareRows returns one byte for each range in the request: 1 if this replica has the same
// row checksum for it.
func compareRows(ctx context.Context, s *View, d *unpack.Reader) (response []byte, err error) {
	view := s.view()
	defer view.Close()
	r := newReader(view)
	defer r.close()
	for len(d.Rest()) > 0 {
		want := decodeRangeChecksum(d)
		t := s.catalog.stored(objectID(want.table))
		if d.Err() != nil || t == nil {
			return nil, cmp.Or(d.Err(), ErrNoTable)
		}
		got, err := r.checksum(ctx, t, want.Range)
		if err != nil {
			return nil, err
		}
		response = unpack.AppendBool(response, got == want.rowSum)
	}
	return response, nil
}

// A split's request to a successor is one byte followed by a body; see docs/internals/format/split.md. The
// byte is one of these queries, or the kind of statement that the body becomes in the successor's
// log: opAdoptTables, opAdoptRows, opAdoptTombstones or opAdoptDrops.
const (
	queryObjects = 1 // list the tables and super tables
	queryRows    = 2 // compare the checksums of row ranges
)

// The limits of one request. It is full once it reaches any of them.
const (
	splitBatchBytes = 128 << 10
	splitBatchItems = 2048    // tables, blocks, range tombstones or row ranges
	maxComparedRows = 1 << 18 // rows in all ranges
)

// fencingToken orders the batches of all leaders of a group. A successor rejects batches with a
// stale token.
type fencingToken struct {
	round    uint64
	term     id.Term // the term of the sending leader
	sequence uint64  // increases within a term
}

func (t fencingToken) before(o fencingToken) bool {
	return t.term < o.term || t.term == o.term && t.sequence < o.sequence
}

func (t fencingToken) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, t.round), uint64(t.term)), t.sequence)
}

func decodeFencingToken(d *unpack.Reader) fencingToken {
	return fencingToken{round: d.Uvarint(), term: id.Term(d.Uvarint()), sequence: d.Uvarint()}
}

// catalogBatch is a batch of changes to a successor's catalog. All ids in it are the successor's.
type catalogBatch struct {
	fencingToken
	hlcTime, retentionTime hlc.Timestamp // from the sender's position
	horizon                horizon       // from the sender's position
	closes                 bool          // this is the last batch of its round
	remove                 []objectID
	add                    [][]byte // encoded object records
}

func (s *catalogBatch) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(s.fencingToken.append(dst), uint64(s.hlcTime))
	dst = unpack.AppendBool(binary.BigEndian.AppendUint64(dst, uint64(s.retentionTime)), s.closes)
	dst = binary.AppendUvarint(dst, uint64(len(s.remove)))
	for _, of := range s.remove {
		dst = binary.AppendUvarint(dst, uint64(of))
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.add)))
	for _, record := range s.add {
		dst = unpack.AppendPrefixed(dst, record)
	}
	return s.horizon.append(dst)
}

// decodeCatalogBatch decodes a batch of catalog changes, and the objects that it adds.
func decodeCatalogBatch(d *unpack.Reader) (s catalogBatch, added []object) {
	s = catalogBatch{fencingToken: decodeFencingToken(d), hlcTime: hlc.Timestamp(d.BigUint64()), retentionTime: hlc.Timestamp(d.BigUint64()), closes: d.Byte() != 0}
	for range d.ListLen(1) {
		s.remove = append(s.remove, objectID(d.Uvarint()))
	}
	for n := d.ListLen(2); n > 0 && d.Err() == nil; n-- {
		o, err := parseObject(d.Prefixed())
		d.Fail(err)
		added = append(added, o)
	}
	s.horizon = decodeHorizon(d)
	return s, added
}

// shippedBlock is one block in a batch of rows. A batch is a fencingToken followed by such blocks.
type shippedBlock struct {
	table  objectID
	newest version // newest version; applies to all rows unless they have their own
	block  []byte
	header blockHeader
}

func (b *shippedBlock) append(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(binary.AppendUvarint(dst, uint64(b.table)), uint64(b.newest.hlcTime))
	return unpack.AppendPrefixed(binary.BigEndian.AppendUint64(dst, uint64(b.newest.origin)), b.block)
}

func decodeRowBatch(d *unpack.Reader) (t fencingToken, blocks []shippedBlock) {
	for t = decodeFencingToken(d); len(d.Rest()) > 0 && d.Err() == nil; {
		b := shippedBlock{table: objectID(d.Uvarint()), newest: version{hlc.Timestamp(d.BigUint64()), id.Cluster(d.BigUint64())}, block: d.Prefixed()}
		d.Fail(b.header.parse(b.block))
		blocks = append(blocks, b)
	}
	return t, blocks
}

// oldest returns a lower bound of the HLC timestamps in the block.
func (b *shippedBlock) oldest() hlc.Timestamp {
	if b.header.hasRowVersions || b.header.partial {
		return 0
	}
	return b.newest.hlcTime
}
