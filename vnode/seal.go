package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// During a split, the old vgroup is sealed while its last changes are sent to its successors.
//
//	       Seal           Supersede
//	open ───────▶ sealed ───────────▶ superseded
//	  ▲             │
//	  └── Unseal ───┘
//
// Read and Write fail with ErrSealed while it is sealed, and with ErrSuperseded once it is
// superseded. ErrSuperseded is final: the statement was not executed here, and never will be.
//
// The seal is recorded in the log. The superseded state is recorded in the metadata, so Supersede
// is called on each replica after every start.
//
// The mnode numbers the steps of a split, called rounds, and a seal belongs to one round. This file
// also tracks the rows that change between the passes of a Shipper (changes), and applies its
// batches on a successor. Only Apply writes splitState; the store's lock guards changes.

// splitState is a replica's persistent state of splits. Only barriers change it, so a replay never
// sees a state from after the statement that it applies.
type splitState struct {
	// As the source of a split:
	round  uint64 // the round of the last Seal or Unseal
	sealed bool

	// As a successor:
	last   fencingToken // fencing token of the last catalog change
	pos    objectID     // log position of that change
	closed uint64       // batches of this and earlier rounds are rejected
}

const splitVersion = 1

// append encodes the record. See docs/internals/format/vnode.md.
func (s *splitState) append(dst []byte) []byte {
	dst = unpack.AppendBool(binary.AppendUvarint(append(dst, splitVersion), s.round), s.sealed)
	return binary.AppendUvarint(binary.AppendUvarint(s.last.append(dst), uint64(s.pos)), s.closed)
}

func loadSplit(records store.Records) (*splitState, error) {
	s := &splitState{}
	return s, records.Walk([]byte{keySplit}, func(_, record []byte) error {
		d := unpack.Checked(record)
		d.Fail(unpack.CheckVersion("split record", d.Byte(), splitVersion))
		*s = splitState{round: d.Uvarint(), sealed: d.Byte() != 0, last: decodeFencingToken(&d), pos: objectID(d.Uvarint()), closed: d.Uvarint()}
		return d.End()
	})
}

func (a *applier) putSplit(s splitState) {
	a.state.split.Store(&s)
	a.state.store.Set([]byte{keySplit}, s.append(nil))
}

// seal applies Seal and Unseal, which may be repeated or reordered.
func (a *applier) seal(d *unpack.Reader) (outcome, error) {
	round, sealed := d.Uvarint(), d.Byte() != 0
	s := *a.state.split.Load()
	if err := d.End(); err != nil || round < s.round || round == s.round && sealed {
		return outcome{}, err
	}
	s.round, s.sealed = round, sealed
	a.putSplit(s)
	return outcome{}, nil
}

// Seal blocks reads and writes for a round of a split. It has no effect if that round has ended.
func (v *Vnode) Seal(ctx context.Context, round uint64) error {
	_, err := v.Propose(ctx, opSeal, unpack.AppendBool(binary.AppendUvarint(nil, round), true))
	return err
}

// Unseal ends a round. The caller must be sure that the successors will not take over in it.
func (v *Vnode) Unseal(ctx context.Context, round uint64) error {
	_, err := v.Propose(ctx, opSeal, unpack.AppendBool(binary.AppendUvarint(nil, round), false))
	return err
}

// Propose submits an internal statement, which has no Op type and no id.
func (v *Vnode) Propose(ctx context.Context, kind opKind, body []byte) (outcome, error) {
	return v.submit(ctx, kind, StatementID{}, body)
}

// Sealed returns the round for which this replica is sealed, or zero if it is not sealed.
func (v *Vnode) Sealed() uint64 {
	return v.current.Load().sealed()
}

// sealed returns the round for which the vgroup is sealed, or zero.
func (s *View) sealed() uint64 {
	if split := s.split.Load(); split.sealed {
		return split.round
	}
	return 0
}

// Supersede records, in memory, that the successors of the group have taken over.
func (v *Vnode) Supersede() { v.superseded.Store(true) }

// LeaderTerm returns the term in which this replica leads its group, or zero if it is not the leader.
func (v *Vnode) LeaderTerm() id.Term { return id.Term(v.leaderTerm.Load()) }

// Read is the barrier for linearizable reads. It returns once this replica has applied every write
// that was acknowledged before the call. Scan, Aggregate and the catalog then reflect those writes.
//
// Read fails with a consensus.NotLeaderError if this host is not the leader, and with ErrSealed or
// ErrSuperseded during or after a split. After ErrSuperseded, Outcome reflects every statement
// that the group has executed.
func (v *Vnode) Read(ctx context.Context) error {
	superseded := v.superseded.Load() // load first, so that the barrier covers the last seal
	switch err := v.ReadIgnoringSeal(ctx); {
	case err != nil:
		return err
	case superseded:
		return ErrSuperseded
	case v.Sealed() != 0:
		return ErrSealed
	}
	return nil
}

// changes records, by table, where rows were written since a Shipper's last pass. It is not
// persisted, and is nil unless a Shipper is active.
type changes map[objectID]*changed

// changed describes a superset of the changed rows of one table.
type changed struct {
	spans         []Range       // sorted and disjoint
	oldest        hlc.Timestamp // lower bound of the rows' HLC timestamps
	hasTombstones bool          // the table has new range tombstones to ship
}

// maxSpans limits changed.spans. With a single span, one late row would make a pass read the
// whole table.
const maxSpans = 4

// note records that rows in span were written with an HLC timestamp of at least hlcTime. If there
// are too many spans, it merges the two closest.
func (c changes) note(table objectID, span Range, hlcTime hlc.Timestamp) {
	if c == nil {
		return
	}
	x := c[table]
	if x == nil {
		x = &changed{oldest: hlcTime}
		c[table] = x
	}
	x.oldest = min(x.oldest, hlcTime)
	at, _ := slices.BinarySearchFunc(x.spans, span, func(a, b Range) int { return cmp.Compare(a.From, b.From) })
	x.spans = slices.Insert(x.spans, at, span)
	for len(x.spans) > 1 {
		nearest := 0
		for i := range len(x.spans) - 1 {
			if x.gap(i) < x.gap(nearest) {
				nearest = i
			}
		}
		if len(x.spans) <= maxSpans && x.gap(nearest) > 0 {
			return
		}
		x.spans[nearest].To = max(x.spans[nearest].To, x.spans[nearest+1].To)
		x.spans = slices.Delete(x.spans, nearest+1, nearest+2)
	}
}

// noteTombstone records that a table has a new range tombstone.
func (c changes) noteTombstone(table objectID) {
	if c == nil {
		return
	}
	if c[table] == nil {
		c[table] = &changed{oldest: math.MaxUint64}
	}
	c[table].hasTombstones = true
}

// gap returns the distance between span i and the next, or zero if they touch or overlap.
func (x *changed) gap(i int) uint64 {
	end := x.spans[i].To
	return uint64(max(x.spans[i+1].From, end)) - uint64(end)
}

// The following functions apply the batches of a split on a successor.
//
// Invariant: no batch is applied once the successor serves clients. It takes over only in a round
// that a batch has closed, and that round is the last.

// admits reports whether a batch with fencing token t is acceptable: its round is open, and no
// later catalog change was applied.
func (s *splitState) admits(t fencingToken) bool { return t.round > s.closed && !t.before(s.last) }

// adoptTables applies a catalogBatch. It is a barrier: the added objects take the ids that
// follow its own log position, which it returns in the outcome.
func (a *applier) adoptTables(d *unpack.Reader) (outcome, error) {
	in, added := decodeCatalogBatch(d)
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	s := *a.state.split.Load()
	switch {
	case in.fencingToken == s.last: // a duplicate
		return outcome{pos: s.pos}, nil
	case !s.admits(in.fencingToken):
		return outcome{fault: faultStaleBatch}, nil
	}
	for _, of := range in.remove {
		a.removeAdopted(of)
	}
	stables := a.state.catalog.stablesByID()
	for i := range added {
		o := &added[i]
		if o.kind == objectChild && stables[o.stable] == nil {
			return outcome{fault: faultNoStable}, nil
		}
		a.adopt(a.pos+1+objectID(i), o, stables[o.stable])
	}
	// Later writes must win over all of the sender's data, and rows must expire as they do there.
	a.at.hlcTime, a.at.retentionTime = max(a.at.hlcTime, in.hlcTime), cmp.Or(in.retentionTime, a.at.retentionTime)
	for i, e := range in.horizon.expired { // the sender's index means nothing in this log
		in.horizon.expired[i].index = a.index()
		if j := slices.IndexFunc(a.at.horizon.expired, func(known rangeTombstone) bool { return known.upTo == e.upTo }); j >= 0 {
			in.horizon.expired[i].index = a.at.horizon.expired[j].index
		}
	}
	a.at.horizon = in.horizon
	if s.last, s.pos = in.fencingToken, a.pos; in.closes {
		s.closed = in.round
	}
	a.putSplit(s)
	return outcome{pos: a.pos}, nil
}

// removeAdopted permanently removes an object that is live or in the trash.
func (a *applier) removeAdopted(of objectID) {
	c := a.state.catalog
	gone := &Trashed{Table: c.stored(of)}
	if gone.Table == nil {
		if gone.Stable = c.stablesByID()[of]; gone.Stable == nil {
			return // already removed with its super table
		}
		gone.Name = gone.Stable.Name
	}
	a.hide(gone)
}

// adopt adds the object of a shipped record under the id as.
func (a *applier) adopt(as objectID, o *object, under *Stable) {
	if o.values.set = as; o.schema != nil {
		o.schema.changed = as
	}
	if o.trashed != nil {
		o.trashed.pos = as
	}
	switch s, t := a.state.editor.addObject(as, o, under); {
	case o.trashed != nil:
		a.putObject(as, o.trashed.record())
	case s != nil:
		a.putObject(as, appendStable(nil, s))
	default:
		a.putObject(as, appendTable(nil, t))
	}
}

// stablesByID returns all super tables, including those in the trash.
func (c *catalog) stablesByID() map[objectID]*Stable {
	c.mu.RLock()
	defer c.mu.RUnlock()
	all := make(map[objectID]*Stable, len(c.stables))
	for _, s := range c.stables {
		all[s.id] = s
	}
	for of, t := range c.trash {
		if t.Stable != nil {
			all[of] = t.Stable
		}
	}
	return all
}

// adoptRows stores shipped blocks. The rows keep their versions, so it is idempotent.
func (a *applier) adoptRows(d *unpack.Reader) (out outcome, err error) {
	token, blocks := decodeRowBatch(d)
	if err := d.End(); err != nil {
		return out, err
	}
	if !a.state.split.Load().admits(token) {
		return outcome{fault: faultStaleBatch}, nil
	}
	for i := range blocks {
		b := &blocks[i]
		t := a.state.catalog.stored(b.table)
		if t == nil || b.header.schema > t.Schema().Version {
			out.fault = faultNoTable // on replay, a client may have dropped the table since
			continue
		}
		if err := a.putRows(t, b.newest, b.oldest(), b.block, &b.header); err != nil {
			return out, err
		}
	}
	return out, nil
}
