package vnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// A vgroup that is split stands still while the last changes go to its successors.
//
//	       Seal           Supersede
//	open ───────▶ sealed ───────────▶ superseded
//	  ▲             │
//	  └── Unseal ───┘
//
// While it is sealed Read and Write fail with ErrSealed, and afterwards with ErrSuperseded.
// That is final: a statement that gets it was not carried out here, and never will be.
//
// The seal is in the log. That the group is superseded is in the metadata, and told to
// each replica after every start.

// splitState is what a replica keeps of splits. Only barriers change it, so a replay never
// meets a later one.
type splitState struct {
	// As the group that is split:
	round  uint64 // of the last Seal or Unseal
	sealed bool

	// As a successor:
	last   ticket   // of the last change of the catalog
	place  objectID // of that change in the log
	closed uint64   // shipments of rounds up to this one are refused
}

const splitVersion = 1

// append appends the record: docs/format/vnode.md.
func (s *splitState) append(dst []byte) []byte {
	dst = appendBool(binary.AppendUvarint(append(dst, splitVersion), s.round), s.sealed)
	return binary.AppendUvarint(binary.AppendUvarint(s.last.append(dst), uint64(s.place)), s.closed)
}

func loadSplit(records store.Records) (*splitState, error) {
	s := &splitState{}
	return s, records.Walk([]byte{keySplit}, func(_, record []byte) error {
		d := newDecoder(record)
		d.stop(checkVersion("record of a split", d.byte(), splitVersion))
		*s = splitState{round: d.uvarint(), sealed: d.byte() != 0, last: d.ticket(), place: objectID(d.uvarint()), closed: d.uvarint()}
		return d.end()
	})
}

func (a *applier) putSplit(s splitState) {
	a.state.split.Store(&s)
	a.state.store.Set([]byte{keySplit}, s.append(nil))
}

// seal applies Seal and Unseal, which may come twice and in any order.
func (a *applier) seal(d *decoder) (outcome, error) {
	round, sealed := d.uvarint(), d.byte() != 0
	s := *a.state.split.Load()
	if err := d.end(); err != nil || round < s.round || round == s.round && sealed {
		return outcome{}, err
	}
	s.round, s.sealed = round, sealed
	a.putSplit(s)
	return outcome{}, nil
}

// Seal stops the group for a round of a split, unless that round is over.
func (v *Vnode) Seal(ctx context.Context, round uint64) error {
	_, err := v.propose(ctx, opSeal, appendBool(binary.AppendUvarint(nil, round), true))
	return err
}

// Unseal ends a round. The caller knows that the successors will not take over in it.
func (v *Vnode) Unseal(ctx context.Context, round uint64) error {
	_, err := v.propose(ctx, opSeal, appendBool(binary.AppendUvarint(nil, round), false))
	return err
}

// propose runs a statement that is no Op.
func (v *Vnode) propose(ctx context.Context, kind opKind, body []byte) (outcome, error) {
	return v.submit(ctx, kind, StatementID{}, body)
}

// Sealed is the round for which this replica is sealed; zero if it is not.
func (v *Vnode) Sealed() uint64 {
	if s := v.current.Load().split.Load(); s.sealed {
		return s.round
	}
	return 0
}

// Supersede says that the successors of the group have taken over.
func (v *Vnode) Supersede() { v.superseded.Store(true) }

// Leads is the term in which this replica leads its group; zero if it does not.
func (v *Vnode) Leads() id.Term { return id.Term(v.leads.Load()) }

// Read returns once this replica has applied everything that was acknowledged
// before the call (a linearizable read); then Scan, Aggregate and the catalog
// show it. It fails with consensus.NotLeaderError on a host that does not lead.
// After ErrSuperseded, Outcome knows all that the group has done.
func (v *Vnode) Read(ctx context.Context) error {
	superseded := v.superseded.Load() // first: then the barrier reaches the last seal
	switch err := v.ReadOn(ctx); {
	case err != nil:
		return err
	case superseded:
		return ErrSuperseded
	case v.Sealed() != 0:
		return ErrSealed
	}
	return nil
}

// changes says where rows were written since a Shipper's last pass, by table. It is kept in
// memory only, and is nil while nobody ships.
type changes map[objectID]*changed

// changed covers some rows of a table, and may cover more.
type changed struct {
	spans  []Range   // in order, and apart
	oldest hlc.Stamp // none of the rows has a smaller stamp
	erased bool      // the table has erasures to be shipped
}

// maxSpans bounds the memory of a change. With a single span one late row would have a pass
// read the whole table.
const maxSpans = 4

// note adds rows with at least this stamp.
func (c changes) note(table objectID, span Range, stamp hlc.Stamp) {
	if c == nil {
		return
	}
	x := c[table]
	if x == nil {
		x = &changed{oldest: stamp}
		c[table] = x
	}
	x.oldest = min(x.oldest, stamp)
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

// noteErasure says that a table has a new erasure.
func (c changes) noteErasure(table objectID) {
	if c == nil {
		return
	}
	if c[table] == nil {
		c[table] = &changed{oldest: math.MaxUint64}
	}
	c[table].erased = true
}

// gap is the time between a span and the next; zero if they touch or overlap.
func (x *changed) gap(i int) uint64 {
	end := x.spans[i].To
	return uint64(max(x.spans[i+1].From, end)) - uint64(end)
}

// What shipments do to the successor of a vgroup that is split.
//
// Invariant: no shipment is applied once the successor serves clients. It takes over only
// in a round that a shipment has closed, and that round is the last.

// admits reports whether a shipment was not overtaken.
func (s *splitState) admits(t ticket) bool { return t.round > s.closed && !t.before(s.last) }

// adoptTables is a barrier. The objects that it adds take the places
// behind its own, which is its outcome.
func (a *applier) adoptTables(d *decoder) (outcome, error) {
	in, added := d.tablesShipment()
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	s := *a.state.split.Load()
	switch {
	case in.ticket == s.last: // a repetition
		return outcome{place: s.place}, nil
	case !s.admits(in.ticket):
		return outcome{fault: faultLateShipment}, nil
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
	// Later writes win over all that the sender has, and rows are as old as they are there.
	a.at.stamp, a.at.aged = max(a.at.stamp, in.stamp), cmp.Or(in.aged, a.at.aged)
	for i, e := range in.horizon.expired { // the sender's index means nothing in this log
		in.horizon.expired[i].index = a.index()
		if j := slices.IndexFunc(a.at.horizon.expired, func(known erasure) bool { return known.upTo == e.upTo }); j >= 0 {
			in.horizon.expired[i].index = a.at.horizon.expired[j].index
		}
	}
	a.at.horizon = in.horizon
	if s.last, s.place = in.ticket, a.pos; in.closes {
		s.closed = in.round
	}
	a.putSplit(s)
	return outcome{place: a.pos}, nil
}

// removeAdopted ends an object, whether it is live or in the trash.
func (a *applier) removeAdopted(of objectID) {
	c := a.state.catalog
	gone := &Trashed{Table: c.stored(of)}
	if gone.Table == nil {
		if gone.Stable = c.stablesByID()[of]; gone.Stable == nil {
			return // with its super table
		}
		gone.Name = gone.Stable.Name
	}
	a.hide(gone)
}

// adopt adds an object as its record has it.
func (a *applier) adopt(as objectID, o *object, under *Stable) {
	if o.values.set = as; o.schema != nil {
		o.schema.changed = as
	}
	if o.trashed != nil {
		o.trashed.place = as
	}
	switch s, t := a.state.catalog.addObject(as, o, under); {
	case o.trashed != nil:
		a.putObject(as, o.trashed.record())
	case s != nil:
		a.putObject(as, appendStable(nil, s))
	default:
		a.putObject(as, appendTable(nil, t))
	}
}

// stablesByID is all super tables, also those in the trash.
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

// adoptRows stores blocks whose rows keep their versions: to do it twice changes nothing.
func (a *applier) adoptRows(d *decoder) (out outcome, err error) {
	ticket, blocks := d.rowsShipment()
	if err := d.end(); err != nil {
		return out, err
	}
	if !a.state.split.Load().admits(ticket) {
		return outcome{fault: faultLateShipment}, nil
	}
	for i := range blocks {
		b := &blocks[i]
		t := a.state.catalog.stored(b.table)
		if t == nil || b.head.schema > t.Schema().Version {
			out.fault = faultNoTable // a replay, in which a client has dropped it since, goes on
			continue
		}
		if err := a.putRows(t, b.newest, b.oldest(), b.block, &b.head); err != nil {
			return out, err
		}
	}
	return out, nil
}
