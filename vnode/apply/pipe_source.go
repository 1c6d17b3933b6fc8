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

// This file holds a vgroup's replicated state as the source of pipes: whether its database has
// outgoing pipes, which log entries they still need (RetentionPin), and which streams must resync.
// docs/internals/pipes.md describes the protocol.
//
// Only Apply changes View.pipes, under the store's lock. It then publishes an immutable copy, which
// readers use without the lock.

// PipeState is a replica's state of the outgoing pipes of its database.
//
// A DROP, RENAME or DELETE is shared if there was an outgoing pipe when it was applied, or if a
// pipe delivered it. It is local otherwise, and becomes local when the first pipe is created or
// the last one is removed. Pipes ship only shared removals, and a local removal never hides data
// that a pipe delivers later. Joining two clusters therefore removes no data from either.
type PipeState struct {
	Used  bool     // there has ever been an outgoing or incoming pipe, so the record is stored
	On    bool     // there is an outgoing pipe now
	since id.Index // the entry that last changed On

	Changed      id.Index       // the last entry that may have data for a pipe
	ResyncBefore id.Index       // streams behind this index need a full resync
	Unstored     int            // number of statements that pipes must not ship; see markUnstored
	Pins         []RetentionPin // retention pins, without their notes
	// initialCount is the initial delivery count of a new stream. Values are never reused.
	initialCount uint64
	Lost         hlc.Timestamp // rows written before this time may be lost; see vnode.Vnode.LostBefore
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

// setPipes applies op.KindSetPipes, which records the outgoing pipes of the database.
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

// advancePins is called after each entry. If the entry has nothing to ship, it advances the retention
// pins of the pipes that have caught up, so that an idle group retains no log.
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
// rejected or a duplicate. The log does not show that, and pipes must not ship those rows.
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

// pin applies op.KindPin, which advances the retention pin of a pipe to a position. A zero position
// starts a resync instead: the pin is replaced by one at the current entry. The statement is alone
// in its entry, so its HLC timestamp is larger than that of every earlier statement.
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

// followDate updates PipeState.On if the date of the current statement disagrees with it. All vgroups
// must make that change between the same two statements about a super table.
func (a *applier) followDate() {
	if a.date.HLCTime != 0 && a.date.Piped != a.state.pipes.On {
		a.releasePins(nil)
		a.setPiped(a.date.Piped)
	}
}
