package vnode

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Sink says for whom a batch is made.
type Sink struct {
	Stream StreamID
	// Has says for each of its vgroups up to which entry it has this log.
	Has []id.Index
	// Of is the place among them of the vgroup that a name hashes to.
	Of func(name string) int
	// Direct is the origins that have pipes of their own to it: their rows are left out.
	Direct []id.Cluster
	// OwnOnly leaves out all rows that another pipe has brought.
	OwnOnly bool
	// Oldest is the smallest timestamp that it keeps.
	Oldest int64
	// Lost is the Vnode.Lost of each of its vgroups.
	Lost []hlc.Stamp
	// Describe sends the state of every table that has rows, and of every super table that was dropped.
	Describe bool
	// Skips reports whether an operator has had a table or super table left out of an entry.
	Skips func(name string, entry id.Index) bool
	// Roster, if set, is that of the stream's last batch.
	Roster *Roster
}

// Batch is what a stream has under way.
type Batch struct {
	Parcels [][]Parcel // for each vgroup of the sink, in the order in which it is to get them
	// Upto is the last entry that concerns pipes, and Since the stamp of the first; zero: none does.
	Since   hlc.Stamp
	Upto    Position
	Omitted []id.Cluster // those of Sink.Direct that had rows
	// Horizon is zero unless the rows of a dropped table were left out. It is then an entry at
	// or after the DROP, which may be later than Upto.
	Horizon id.Index
	// Rows are in the parcels. Filtered ones the sink has, or gets from their origin.
	Rows, Filtered, Skipped int64
}

// Parcel is a Delivery.Parcel, with what it asks the sink to compare.
type Parcel struct {
	Bytes     []byte
	Stretches []Stretch
}

// dispatch fills the parcels of one batch. It does not stop Apply, so it may see a table that is
// dropped a moment later. It reads the last drop after the table: a table never travels with an
// older drop than the one that it has outlived.
type dispatch struct {
	Sink
	Batch
	state *state
	entry id.Index // at hand; in a comparison the anchor
	// erasedAfter leaves out erasures that earlier batches had.
	erasedAfter id.Index
	comparing   bool
	leftOut     bool // the rows of a dropped table

	open        []*parcelWriter // by vgroup
	definitions map[*Schema]*definition
	mentioned   map[string]bool
	dec         blockDecoder
}

// tableAs is a table with the columns that it had when its rows were read.
type tableAs struct {
	*Table
	schema *Schema
}

func asItIs(t *Table) tableAs { return tableAs{t, t.Schema()} }

// frozen is the table for a reader.
func (t tableAs) frozen() *Table {
	frozen := t.clone()
	frozen.Stable = nil
	frozen.schema.Store(t.schema)
	return frozen
}

func (s *state) newDispatch(to Sink) *dispatch {
	to.Roster = cmp.Or(to.Roster, &Roster{})
	to.Roster.begin(s.catalog, len(to.Has))
	return &dispatch{
		Sink: to, Batch: Batch{Parcels: make([][]Parcel, len(to.Has))}, state: s,
		open: make([]*parcelWriter, len(to.Has)), definitions: map[*Schema]*definition{}, mentioned: map[string]bool{},
	}
}

// due is the vgroup of a name, unless that has the entry at hand.
func (x *dispatch) due(name string) (vgroup int, ok bool) {
	vgroup = x.Of(name)
	return vgroup, x.comparing || x.entry > x.Has[vgroup]
}

func (x *dispatch) skips(who identity) bool {
	return x.Skips != nil && (x.Skips(who.name, x.entry) || who.under != "" && x.Skips(who.under, x.entry))
}

// room is the parcel of a vgroup that takes one more thing.
func (x *dispatch) room(vgroup int) *parcelWriter {
	p := x.open[vgroup]
	if p != nil && !p.full() {
		return p
	}
	x.seal(vgroup)
	x.Roster.parcels++
	x.open[vgroup] = newParcelWriter(x.Roster.parcels)
	if p == nil && x.Describe { // a child of one of them may stand in the way of a namesake
		for _, r := range x.state.piped.Load().sharedDrops(x.state.records(), allDrops, func(r dropRecord) bool { return r.stable && !x.skips(r.identity) }) {
			x.room(vgroup).define(&definition{name: r.name, lastDrop: r.lastDrop})
		}
	}
	return x.open[vgroup]
}

func (x *dispatch) seal(vgroup int) {
	if p := x.open[vgroup]; p != nil {
		x.Parcels[vgroup] = append(x.Parcels[vgroup], Parcel{p.append(nil), p.asked})
		x.open[vgroup] = nil
		p.release()
	}
}

// end gives the batch, or ErrGap if what follows an entry may be missing in it.
func (x *dispatch) end(after id.Index) (*Batch, error) {
	for vgroup := range x.open {
		x.seal(vgroup)
	}
	x.state.store.Lock()
	defer x.state.store.Unlock()
	if p := &x.state.piping; after < p.gap || p.holdOf(x.Stream.Pipe) == nil {
		return nil, ErrGap
	}
	if x.leftOut {
		x.Horizon = x.state.piping.changed
	}
	return &x.Batch, nil
}

func (x *dispatch) stableDefinition(s *Stable, schema *Schema) *definition {
	if x.definitions[schema] == nil {
		x.state.store.Lock()
		defer x.state.store.Unlock()
		x.definitions[schema] = &definition{name: s.Name, lastDrop: x.state.lastDropLocked(s.identity()), schema: schema}
	}
	return x.definitions[schema]
}

// describe adds the state of a table to the parcel of its vgroup, with its erasures after an entry.
func (x *dispatch) describe(vgroup int, t tableAs, erasedAfter id.Index) {
	var def *definition
	if t.Stable != nil {
		def = x.stableDefinition(t.Stable, t.schema)
	} else {
		def = &definition{schema: t.schema}
	}
	x.state.store.Lock()
	state := x.state.stateLocked(t.Table, def)
	x.state.store.Unlock()
	left := slices.DeleteFunc(state.erased, func(e erasure) bool { return e.index <= erasedAfter })
	for more := true; more; more = len(left) > 0 {
		p, n := x.room(vgroup), min(len(left), shipmentItems)
		state.erased, left = left[:n], left[n:]
		at := x.Roster.enrol(x.state, t.Table, vgroup)
		at.parcel, at.number, at.schema = p.serial, p.add(&state), t.schema
	}
}

// place is the parcel that takes rows of a table, and its number there.
func (x *dispatch) place(vgroup int, t tableAs) (*parcelWriter, int) {
	p, at := x.room(vgroup), x.Roster.enrol(x.state, t.Table, vgroup)
	switch {
	case at.parcel == p.serial && at.schema == t.schema:
	case x.Describe:
		x.describe(vgroup, t, 0)
	case t.Stable == nil:
		x.describe(vgroup, t, x.erasedAfter)
	default:
		x.name(p, at, t.schema)
	}
	return x.open[vgroup], at.number
}

// name adds a child to a parcel, without its state.
func (x *dispatch) name(p *parcelWriter, child *seat, schema *Schema) {
	if p.child.schema != schema {
		p.child.schema, p.child.definition = schema, p.define(x.stableDefinition(child.stable, schema))
	}
	child.parcel, child.number, child.schema = p.serial, p.addName(p.child.definition, child), schema
}

func (x *dispatch) addBlock(vgroup int, t tableAs, b pipedBlock) {
	p, n := x.place(vgroup, t)
	p.addBlock(n, &b)
	p.decodedBytes += x.dec.sizeOf(b.block, t.schema).Bytes
	x.Rows += int64(b.head.rows)
}

// mention adds all that there is under a name now: drops, and a table or super table.
func (x *dispatch) mention(name string) {
	vgroup, due := x.due(name)
	t, s := x.state.catalog.table(name), x.state.catalog.stable(name)
	if !due || x.mentioned[name] || x.skips(identity{name: name}) || t != nil && x.skips(t.identity()) {
		return
	}
	x.mentioned[name] = true
	x.state.store.Lock()
	drops := x.state.piping.sharedDrops(x.state.store.Records(), dropsOf(name), func(r dropRecord) bool {
		return (t == nil || r.identity != t.identity()) && (s == nil || !r.stable)
	})
	x.state.store.Unlock()
	for _, r := range drops {
		if r.stable {
			x.room(vgroup).define(&definition{name: name, lastDrop: r.lastDrop})
		} else {
			x.room(vgroup).add(&tableState{name: name, def: &definition{name: r.under}, described: true, lastDrop: r.lastDrop})
		}
	}
	if s != nil {
		x.room(vgroup).define(x.stableDefinition(s, s.Schema()))
	}
	if t != nil {
		x.describe(vgroup, asItIs(t), x.erasedAfter)
	}
}

// Roster is what a stream remembers of its tables from one batch to the next, so that a row costs no
// search in the catalog and no hash of a name. It belongs to one goroutine. Its zero value is empty.
//
// Invariant: it begins each batch with no table that the catalog does not have, which also bounds it.
// So it changes no batch, except that a drop which is applied meanwhile counts as a later one.
type Roster struct {
	validFor rosterKey
	seats    []seat // in the order in which the tables first came
	places   map[objectID]int
	next     int    // behind the seat that was last found
	parcels  uint64 // how many were begun
}

// rosterKey is all that a seat depends on.
type rosterKey struct {
	catalog  *catalog
	removals uint64
	vgroups  int // of the sink
}

// seat is a table, and where it last stood.
type seat struct {
	table       objectID
	name        string
	stable      *Stable // nil: it is a plain table
	vgroup      int
	incarnation incarnation
	lastDrop    lastDrop

	parcel uint64 // see parcelWriter.serial
	number int
	schema *Schema
}

// begin comes before a batch reads the catalog.
func (r *Roster) begin(c *catalog, vgroups int) {
	if key := (rosterKey{c, c.removals.Load(), vgroups}); key != r.validFor {
		clear(r.seats)
		*r = Roster{validFor: key, seats: r.seats[:0], places: make(map[objectID]int, len(r.seats))}
	}
}

// find is the seat of a table, or nil. It is valid until the next enrol.
func (r *Roster) find(table objectID) *seat {
	at := r.next // a collector names its tables in the same order each time
	if at == len(r.seats) || r.seats[at].table != table {
		var known bool
		if at, known = r.places[table]; !known {
			return nil
		}
	}
	r.next = at + 1
	return &r.seats[at]
}

// enrol is find for a table that may be new.
func (r *Roster) enrol(in *state, t *Table, vgroup int) *seat {
	if s := r.find(t.id); s != nil {
		return s
	}
	in.store.Lock()
	last := in.lastDropLocked(t.identity())
	in.store.Unlock()
	r.places[t.id] = len(r.seats)
	r.seats = append(r.seats, seat{table: t.id, name: t.Name, stable: t.Stable, vgroup: vgroup, incarnation: t.incarnation, lastDrop: last})
	return &r.seats[len(r.seats)-1]
}
