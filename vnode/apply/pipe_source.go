package apply

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds a vgroup's replicated state as the source of pipes. A pipe replicates a database to
// another cluster, the sink, and a stream is its part for one source vgroup. A stream starts with a
// resync, which compares all data with the sink and sends what is missing. It then ships log entries.
// The state answers four questions:
//
//   - Does the database have an outgoing pipe? setPiped records that.
//   - Which log entries must be kept? Each pipe has a RetentionPin, which pin and advancePins move.
//   - Which statements in the log stored no rows, and must not be shipped? markUnstored records them.
//   - Which streams cannot continue from the log? Those behind ResyncBefore must resync.
//
// Invariant: a pin releases an entry only if the sink has confirmed it, it has nothing to ship, or a
// resync replaces it. docs/internals/pipes.md describes the protocol.
//
// Only Apply changes the state, View.pipes, under the store's lock. It then publishes an immutable
// copy, which readers use without the lock.

// PipeState is a replica's state of the outgoing pipes of its database.
//
// A removal is a DROP, RENAME or DELETE. It is shared if there was an outgoing pipe when it was
// applied, or if a pipe delivered it, and local otherwise. All earlier removals become local when the
// first pipe is created or the last one is removed. Pipes ship only shared removals, and a local
// removal never hides data that a pipe delivers later. Joining two clusters therefore removes no data
// from either.
type PipeState struct {
	Used  bool     // there has ever been an outgoing or incoming pipe, so the record is stored
	On    bool     // there is an outgoing pipe now
	since id.Index // the entry that last changed On

	Changed      id.Index       // the last entry that may have data for a pipe
	ResyncBefore id.Index       // streams behind this index need a full resync
	Unstored     int            // number of statements that pipes must not ship; see markUnstored
	Pins         []RetentionPin // at most one per pipe; each Note is in a separate record, and unset here
	// initialCount is the op.StreamCheckpoint.Count of an incoming stream that has no checkpoint yet.
	// A reset of the checkpoints sets it to the current HLC timestamp, so that a delivery that was
	// prepared before the reset has the wrong count and is rejected.
	initialCount uint64
	Lost         hlc.Timestamp // when a resync last reported possible data loss here; older writes may be missing
}

// shares reports whether a removal that was shared at the given entry is still shared.
func (p *PipeState) shares(entry id.Index) bool { return entry >= p.since }

const pipeStateVersion = 2

func (p *PipeState) append(dst []byte) []byte {
	dst = unpack.AppendBool(append(dst, pipeStateVersion), p.On)
	for _, n := range [...]uint64{uint64(p.since), uint64(p.Changed), uint64(p.ResyncBefore), uint64(p.Unstored), p.initialCount, uint64(p.Lost)} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, pin := range p.Pins {
		dst = binary.AppendUvarint(pin.At.Append(pin.ResyncStart.Append(binary.AppendUvarint(dst, pin.Pipe))), uint64(pin.After))
	}
	return dst
}

func parsePipeState(src []byte) (PipeState, error) {
	if len(src) == 0 {
		return PipeState{}, nil
	}
	d := unpack.Checked(src)
	d.Fail(unpack.CheckVersion("pipe state record", d.Byte(), pipeStateVersion))
	p := PipeState{Used: true, On: d.Byte() != 0, since: id.Index(d.Uvarint()), Changed: id.Index(d.Uvarint()), ResyncBefore: id.Index(d.Uvarint())}
	p.Unstored, p.initialCount, p.Lost = int(d.Uvarint()), d.Uvarint(), hlc.Timestamp(d.Uvarint())
	for len(d.Rest()) > 0 {
		p.Pins = append(p.Pins, RetentionPin{Pipe: d.Uvarint(), ResyncStart: op.DecodePosition(&d), At: op.DecodePosition(&d), After: id.Index(d.Uvarint())})
	}
	return p, d.End()
}

// loadPipeState loads the state of pipes, and checks the stream checkpoints and table tombstones.
func (s *State) loadPipeState(records store.Records) (err error) {
	s.pipes, err = parsePipeState(records.Get([]byte{catalog.KeyPipeState}))
	s.publishPipeState()
	_, unread := readStreamCheckpoints(records)
	return errors.Join(err, unread, catalog.WalkDrops(records, catalog.AllDrops, catalog.AllDrops, func(catalog.DropRecord) error { return nil }))
}

// PipeStateView is an immutable copy of a PipeState, for readers that do not hold the store's lock.
type PipeStateView struct {
	PipeState
	Outdated chan struct{} // closed when a newer view is published
}

// publishPipeState publishes a copy of s.pipes, and wakes the streams that wait for a change.
func (s *State) publishPipeState() {
	next := &PipeStateView{s.pipes, make(chan struct{})}
	next.Pins = slices.Clone(next.Pins)
	if old := s.pipesView.Swap(next); old != nil {
		close(old.Outdated)
	}
}

// setPipes applies op.KindSetPipes, which has three modes:
//
//	PipesSet      lists all outgoing pipes, possibly none; the pins of other pipes are released
//	PipesExist    there is at least one outgoing pipe
//	PipesResync   like PipesExist, and all outgoing streams must resync
func (a *applier) setPipes(d *unpack.Reader) (Outcome, error) {
	mode := d.Byte()
	var pipes []uint64
	for len(d.Rest()) > 0 {
		pipes = append(pipes, d.Uvarint())
	}
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	if mode == op.PipesSet {
		a.releasePins(pipes)
	}
	a.setPiped(mode != op.PipesSet || len(pipes) > 0)
	if mode == op.PipesResync {
		a.state.pipes.ResyncBefore = a.index()
	}
	return Outcome{}, nil
}

// setPiped records whether the database has outgoing pipes. A change makes all earlier removals
// local. The incoming streams of this vgroup then resync, and so deliver their own shared
// removals again.
func (a *applier) setPiped(on bool) {
	p, c := &a.state.pipes, a.state.catalog
	if p.Used = true; p.On == on {
		return
	}
	p.On, p.since = on, a.index()
	a.forceResync()
	for _, s := range c.StablesByID() {
		if s.ClearRetirements() {
			a.putChanged(s.ID, catalog.AppendStable(nil, s))
		}
	}
	for t := range c.AllStored { // only Apply changes the catalog
		if t.ClearRetirements() {
			a.putChanged(t.ID, catalog.AppendTable(nil, t))
		}
	}
}

// forceResync forces a full resync of all incoming and outgoing streams of this vgroup.
func (a *applier) forceResync() {
	if p := &a.state.pipes; p.Used {
		p.ResyncBefore = a.index()
		a.resetStreamCheckpoints(0)
	}
}

// advancePins is called after each entry; hasData reports whether the entry may have data to ship.
// It moves the pins that have caught up (At.Index >= Changed) past entries without data, so that an
// idle group retains no log. For example, with At.Index and Changed both at 10:
//
//	entry 11, no data   After = 11
//	entry 12, data      After = 11, Changed = 12
//	entry 13, no data   After = 11, because the sink has not confirmed entry 12
func (p *PipeState) advancePins(index id.Index, hasData bool) {
	if !p.On {
		return
	}
	hasData = hasData || p.ResyncBefore == index // the streams must notice a forced resync
	for i := range p.Pins {
		if pin := &p.Pins[i]; pin.At.Index >= p.Changed {
			if pin.After = index; hasData {
				pin.After = max(pin.At.Index, index-1)
			}
		}
	}
	if hasData {
		p.Changed = index
	}
}

// maxUnstored limits the catalog.KeyUnstored records to about 3 MB.
const maxUnstored = 1 << 16

// UnstoredKey returns the key for a statement, given its entry and its index in that entry.
func UnstoredKey(index id.Index, statement int) []byte {
	return catalog.ObjectKey(catalog.KeyUnstored, catalog.ObjectID(index)<<catalog.PositionBits|catalog.ObjectID(statement))
}

// markUnstored records that the rows of a statement in the current entry were not stored, because it was
// rejected or a duplicate. The log does not show that, and pipes must not ship those rows. Beyond
// maxUnstored records it deletes them all and forces a resync, which reads only stored rows.
func (a *applier) markUnstored(kind op.Kind, statement int) {
	p := &a.state.pipes
	if len(p.Pins) == 0 || kind != op.KindInsert && kind != op.KindDeliver {
		return
	}
	a.state.store.Set(UnstoredKey(a.index(), statement), []byte{1})
	if p.Unstored++; p.Unstored > maxUnstored {
		a.deleteUnstored(a.index())
		p.ResyncBefore = a.index()
	}
}

// deleteUnstored deletes the catalog.KeyUnstored records of the entries up to and including upTo.
func (a *applier) deleteUnstored(upTo id.Index) {
	var gone []catalog.ObjectID
	_ = catalog.WalkObjects(a.state.store.Records(), []byte{catalog.KeyUnstored}, func(at catalog.ObjectID, _ []byte) error { // scan.ErrStop only stops the walk
		if dedup.Position(at).Index() > upTo {
			return scan.ErrStop
		}
		gone = append(gone, at)
		return nil
	})
	for _, at := range gone {
		a.state.store.Delete(catalog.ObjectKey(catalog.KeyUnstored, at))
	}
	a.state.pipes.Unstored -= len(gone)
}

// RetentionPin keeps the log entries that an outgoing pipe still needs. It is replicated, so every
// replica retains the same entries and a new leader can resume from it.
//
// Invariant: ResyncStart.Index <= At.Index <= After.
type RetentionPin struct {
	Pipe uint64
	// ResyncStart is the entry at which log shipping starts. No earlier row has a larger HLC timestamp.
	ResyncStart op.Position
	At          op.Position // confirmed by every vgroup of the sink
	After       id.Index    // entries after this are retained; At, or later if there is nothing to ship
	Note        []byte      // opaque state of the sender; empty until the first AdvancePin
}

func (p *PipeState) pinOf(pipe uint64) *RetentionPin {
	if i := slices.IndexFunc(p.Pins, func(pin RetentionPin) bool { return pin.Pipe == pipe }); i >= 0 {
		return &p.Pins[i]
	}
	return nil
}

// Retained returns the index after which the pins need the log, or the largest index if there is no
// pin.
func (p *PipeState) Retained() id.Index {
	after := id.Index(math.MaxUint64)
	for _, pin := range p.Pins {
		after = min(after, pin.After)
	}
	return after
}

// pin applies op.KindPin, which has two forms:
//
//   - With a position, it advances the pipe's pin to that position and stores the sender's note. It
//     does nothing if the pipe has no pin, or the pin is already further.
//   - With a zero position, it starts a resync: the pipe gets a new pin at the current entry. If this
//     vgroup may have lost rows (mayHaveLost), its incoming streams resync too, to bring them back.
//
// The statement is alone in its entry, so its HLC timestamp is larger than that of every earlier
// statement.
func (a *applier) pin(d *unpack.Reader) (Outcome, error) {
	pipe, at, mayHaveLost, note := d.Uvarint(), op.DecodePosition(d), d.Byte() != 0, d.Prefixed()
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	p := &a.state.pipes
	if at.Index == 0 {
		at = op.Position{Index: a.index(), HLCTime: a.version.HLCTime}
		if a.setPiped(true); mayHaveLost {
			a.resetStreamCheckpoints(0)
			p.Lost, p.initialCount = a.version.HLCTime, uint64(a.version.HLCTime) // a stream without a checkpoint also repeats its handshake
		}
		p.Pins = append(slices.DeleteFunc(p.Pins, func(pin RetentionPin) bool { return pin.Pipe == pipe }), RetentionPin{Pipe: pipe, ResyncStart: at})
	}
	if pin := p.pinOf(pipe); pin != nil && at.Index >= pin.At.Index {
		pin.At, pin.After = at, max(pin.After, at.Index)
		a.state.store.Set(catalog.ObjectKey(catalog.KeyPinNote, catalog.ObjectID(pipe)), note)
		a.deleteUnstored(p.Retained())
	}
	return Outcome{}, nil
}

// releasePins removes the retention pins of all pipes that are not in keep.
func (a *applier) releasePins(keep []uint64) {
	p := &a.state.pipes
	p.Pins = slices.DeleteFunc(p.Pins, func(pin RetentionPin) bool {
		gone := !slices.Contains(keep, pin.Pipe)
		if gone {
			a.state.store.Delete(catalog.ObjectKey(catalog.KeyPinNote, catalog.ObjectID(pin.Pipe)))
		}
		return gone
	})
	a.deleteUnstored(p.Retained())
}

// followDate makes PipeState.On agree with the mnode. A statement about a super table carries an
// op.Date: when the mnode accepted it, and whether the database had an outgoing pipe then. Each vgroup
// learns of a pipe at a different moment, but all must agree on whether that statement is shared, so
// the mnode's answer wins. Other statements have a zero date and change nothing.
func (a *applier) followDate() {
	if a.date.HLCTime != 0 && a.date.Piped != a.state.pipes.On {
		a.releasePins(nil)
		a.setPiped(a.date.Piped)
	}
}
