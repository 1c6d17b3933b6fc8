package vnode

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// lastDrop is the last DROP or UNDROP of a name, in whichever cluster. What is not newer than its
// floor does not exist: rows of a table by their versions, a super table by when it was born.
//
// Invariant: it stays for as long as the database has a pipe, however old (P7).
type lastDrop struct {
	at    version
	floor version // at, after a DROP
}

func (l lastDrop) undropped() bool { return l.at != l.floor }

// later is the one of two that holds.
func (l lastDrop) later(o lastDrop) lastDrop {
	if o.at.above(l.at) || o.at == l.at && l.floor.above(o.floor) {
		return o
	}
	return l
}

func (l lastDrop) append(dst []byte) []byte { return appendVersion(appendVersion(dst, l.at), l.floor) }

func (d *decoder) lastDrop() lastDrop {
	l := lastDrop{d.version(), d.version()}
	if l.floor.above(l.at) {
		d.fail("drop above itself")
	}
	return l
}

// identity is what a drop is about. A namesake of another kind, or of another super table, is not meant.
type identity struct {
	name   string
	stable bool
	under  string // of a child: its super table
}

func (t *Table) identity() identity {
	if t.Stable == nil {
		return identity{name: t.Name}
	}
	return identity{name: t.Name, under: t.Stable.Name}
}

func (s *Stable) identity() identity { return identity{name: s.Name, stable: true} }

func (who identity) String() string {
	switch {
	case who.stable:
		return "a super table"
	case who.under == "":
		return "a plain table"
	}
	return "a child of " + who.under
}

// dropsOf is how the keys of all last drops of a name begin.
func dropsOf(name string) []byte { return appendBytes([]byte{keyLastDrop}, name) }

func (who identity) key() []byte {
	return appendBytes(appendBool(dropsOf(who.name), who.stable), who.under)
}

// dropRecord is a last drop as the store has it: docs/format/pipe.md.
type dropRecord struct {
	identity
	lastDrop
	index id.Index // of the entry that wrote it
}

func (r dropRecord) value() []byte { return binary.AppendUvarint(r.append(nil), uint64(r.index)) }

// dropRecord reads a key and its value.
func (d *decoder) dropRecord() dropRecord {
	d.byte()
	return dropRecord{identity{d.name(), d.byte() != 0, d.text()}, d.lastDrop(), id.Index(d.uvarint())}
}

func lastDropOf(records store.Records, who identity) lastDrop {
	record := records.Get(who.key())
	if record == nil {
		return lastDrop{}
	}
	return (&decoder{src: record}).lastDrop() // state.load has read them all
}

// allDrops is how the keys of all last drops begin.
var allDrops = []byte{keyLastDrop}

// walkDrops gives the last drops whose keys have a prefix, from a key on.
func walkDrops(records store.Records, from, prefix []byte, do func(dropRecord) error) error {
	return records.WalkFrom(from, prefix, func(key, value []byte) error {
		d := decoder{src: slices.Concat(key, value)}
		r := d.dropRecord()
		if err := d.end(); err != nil {
			return err
		}
		return do(r)
	})
}

// listDrops is the wanted last drops whose keys have a prefix.
func listDrops(records store.Records, prefix []byte, wanted func(dropRecord) bool) (list []dropRecord) {
	_ = walkDrops(records, prefix, prefix, func(r dropRecord) error { // state.load has read them all
		if wanted(r) {
			list = append(list, r)
		}
		return nil
	})
	return list
}

func (a *applier) putLastDrop(who identity, l lastDrop) {
	a.state.store.Set(who.key(), dropRecord{who, l, a.index()}.value())
}

// tableDropped notes that the statement at hand drops a table.
func (a *applier) tableDropped(t *Table) {
	if a.unwatch(t.id); a.state.piping.on {
		a.putLastDrop(t.identity(), lastDrop{a.me, a.me})
	}
}

// tableUndropped notes that it has brought a table back, with all rows above a floor.
func (a *applier) tableUndropped(t *Table, floor version) {
	if a.state.piping.used {
		a.putLastDrop(t.identity(), lastDrop{a.me, floor})
		t = a.shedErasures(t, func(erasure) bool { return true }).movedTo(t.Stable)
		if t.floor = floor; t.Stable == nil {
			t.schema.Store(t.datedSchema().namedAnew(a.me.stamp))
		}
		a.replaceTable(t)
		a.doubt()
	}
}

// stableStamp is the date of the statement at hand, or later if a super table of that name has seen
// later ones. It is the same in all vgroups.
func (a *applier) stableStamp(name string) hlc.Stamp {
	at := max(a.date.Stamp, lastDropOf(a.state.store.Records(), identity{name: name, stable: true}).at.stamp+1)
	if s := a.state.catalog.stable(name); s != nil {
		at = max(at, s.Schema().naming.newest()+1)
	}
	return at
}

// stableDropped is tableDropped for a super table that is still there.
func (a *applier) stableDropped(s *Stable) {
	if a.date.Piped {
		at := version{stamp: a.stableStamp(s.Name)}
		a.putLastDrop(s.identity(), lastDrop{at, at})
	}
}

// stableUndropped takes every drop of a super table back.
func (a *applier) stableUndropped(s *Stable) {
	if a.date.Stamp != 0 {
		at := a.stableStamp(s.Name)
		a.putLastDrop(s.identity(), lastDrop{at: version{stamp: at}})
		s.schema.Store(s.Schema().dated(longAgo).namedAnew(at))
		a.putObject(s.id, appendStable(nil, s))
		a.doubt()
	}
}

// replaceTable puts a table into the place of its namesake.
func (a *applier) replaceTable(t *Table) {
	a.state.catalog.unhide(t)
	a.putObject(t.id, appendTable(nil, t))
}

// shedErasures keeps some erasures of a table from holding for rows that are yet to come. What they
// have erased stays so, as another replica may have swept it away: the table goes on with a new
// series. That takes a place in the log, so the statement is a barrier.
func (a *applier) shedErasures(t *Table, shed func(erasure) bool) *Table {
	all := erasuresOf(a.state.store.Records(), store.Series(t.id))
	if !slices.ContainsFunc(all, shed) {
		return t
	}
	a.pos++
	next := t.movedTo(t.Stable)
	next.id, next.joined = a.pos, a.me.stamp
	a.join(t, next)
	a.replaceTable(next)
	if kept := slices.DeleteFunc(all, shed); len(kept) > 0 {
		a.state.store.Set(objectKey(keyErased, next.id), kept.append(nil))
	}
	a.state.piping.gap = a.index() // earlier entries name it by an id that is no more
	return next
}

// shipLastDrops gives the successor of a split the last drops that are new, and says whether
// there are pipes.
func (s *successor) shipLastDrops(ctx context.Context, m *moment) error {
	list := listDrops(m.view.Records, allDrops, func(r dropRecord) bool {
		return r.index > s.dropsUpTo && (r.stable || s.route.Of(r.name) == s.number)
	})
	for more := m.piping.used || len(list) > 0; more; more = len(list) > 0 {
		request := appendBool(s.ticket(m).append([]byte{byte(opAdoptDrops)}), m.piping.on)
		for ; len(list) > 0 && len(request) < shipmentBytes; list = list[1:] {
			request = append(append(request, list[0].key()...), list[0].value()...)
		}
		if _, err := s.route.Send(ctx, s.number, request); err != nil {
			return err
		}
	}
	s.dropsUpTo = m.index
	return nil
}

func (d *decoder) dropsShipment() (t ticket, piped bool, list []dropRecord) {
	for t, piped = d.ticket(), d.byte() != 0; len(d.src) > 0; {
		list = append(list, d.dropRecord())
	}
	return t, piped, list
}

func (a *applier) adoptDrops(d *decoder) (outcome, error) {
	ticket, piped, list := d.dropsShipment()
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	if !a.state.split.Load().admits(ticket) {
		return outcome{fault: faultLateShipment}, nil
	}
	if !piped {
		a.endPiping()
	}
	a.state.piping.used, a.state.piping.on = true, piped
	for _, r := range list {
		a.putLastDrop(r.identity, lastDropOf(a.state.store.Records(), r.identity).later(r.lastDrop))
	}
	return outcome{}, nil
}
