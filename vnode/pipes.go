package vnode

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file holds a vgroup's replicated state as the source of pipes: whether its database has
// outgoing pipes, which log entries they still need (RetentionPin), and which streams must resync.
// docs/internals/pipes.md describes the protocol.
//
// Only Apply changes state.pipes, under the store's lock. It then publishes an immutable copy,
// which readers use without the lock.

// The statements of pipes are described in docs/internals/format/pipe.md.
const (
	opDated       opKind = 27
	opMergeStable opKind = 28
	// These kinds are internal; they have no Op type.
	opSetPipes    opKind = 29
	opPin         opKind = 30
	opMergeTables opKind = 31
	opDeliver     opKind = 32
	opAdoptDrops  opKind = 33
	opNewSeries   opKind = 34
)

// pipeState is a replica's state of the outgoing pipes of its database.
//
// A DROP, RENAME or DELETE is shared if there was an outgoing pipe when it was applied, or if a
// pipe delivered it. It is local otherwise, and becomes local when the first pipe is created or
// the last one is removed. Pipes ship only shared removals, and a local removal never hides data
// that a pipe delivers later. Joining two clusters therefore removes no data from either.
type pipeState struct {
	used  bool     // there has ever been an outgoing or incoming pipe, so the record is stored
	on    bool     // there is an outgoing pipe now
	since id.Index // the entry that last changed on

	changed      id.Index       // the last entry that may have data for a pipe
	resyncBefore id.Index       // streams behind this index need a full resync
	unstored     int            // number of keyUnstored records
	pins         []RetentionPin // retention pins, without their notes
	// initialCount is the initial delivery count of a new stream. Values are never reused.
	initialCount uint64
	lost         hlc.Timestamp // see LostBefore
}

// shares reports whether a removal that was shared at the given entry is still shared.
func (p *pipeState) shares(entry id.Index) bool { return entry >= p.since }

const pipeStateVersion = 2

func (p *pipeState) append(dst []byte) []byte {
	dst = unpack.AppendBool(append(dst, pipeStateVersion), p.on)
	for _, n := range [...]uint64{uint64(p.since), uint64(p.changed), uint64(p.resyncBefore), uint64(p.unstored), p.initialCount, uint64(p.lost)} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, h := range p.pins {
		dst = binary.AppendUvarint(h.At.append(h.ResyncStart.append(binary.AppendUvarint(dst, h.Pipe))), uint64(h.After))
	}
	return dst
}

func parsePipeState(src []byte) (pipeState, error) {
	if len(src) == 0 {
		return pipeState{}, nil
	}
	d := unpack.Checked(src)
	d.Fail(unpack.CheckVersion("pipe state record", d.Byte(), pipeStateVersion))
	p := pipeState{used: true, on: d.Byte() != 0, since: id.Index(d.Uvarint()), changed: id.Index(d.Uvarint()), resyncBefore: id.Index(d.Uvarint())}
	p.unstored, p.initialCount, p.lost = int(d.Uvarint()), d.Uvarint(), hlc.Timestamp(d.Uvarint())
	for len(d.Rest()) > 0 {
		p.pins = append(p.pins, RetentionPin{Pipe: d.Uvarint(), ResyncStart: decodePosition(&d), At: decodePosition(&d), After: id.Index(d.Uvarint())})
	}
	return p, d.End()
}

// loadPipeState loads the state of pipes, and checks the stream checkpoints and table tombstones.
func (s *machine) loadPipeState(records store.Records) (err error) {
	s.pipes, err = parsePipeState(records.Get([]byte{keyPipeState}))
	s.publishPipeState()
	_, unread := readStreamCheckpoints(records)
	return errors.Join(err, unread, walkDrops(records, allDrops, allDrops, func(dropRecord) error { return nil }))
}

// pipeStateView is an immutable copy of a pipeState, for readers that do not hold the store's lock.
type pipeStateView struct {
	pipeState
	outdated chan struct{} // closed when a newer view is published
}

func (s *machine) publishPipeState() {
	next := &pipeStateView{s.pipes, make(chan struct{})}
	next.pins = slices.Clone(next.pins)
	if old := s.pipesView.Swap(next); old != nil {
		close(old.outdated)
	}
}

// LastPipeEntry returns the index of the last entry that may have data for a pipe. The channel is closed
// when that index may have changed.
func (v *Vnode) LastPipeEntry() (id.Index, <-chan struct{}) {
	p := v.current.Load().Pipes()
	return p.changed, p.outdated
}

// Piped reports whether the database has outgoing pipes according to the log, and returns the
// pipes that have a retention pin.
func (v *Vnode) Piped() (on bool, pipes []uint64) {
	p := v.current.Load().Pipes()
	for _, h := range p.pins {
		pipes = append(pipes, h.Pipe)
	}
	return p.on, pipes
}

// SetPipes records the outgoing pipes of the database, and releases the retention pins of all
// other pipes. The caller's view of the metadata must be the newest.
func (v *Vnode) SetPipes(ctx context.Context, pipes []uint64) error {
	body := []byte{pipesSet}
	for _, n := range pipes {
		body = binary.AppendUvarint(body, n)
	}
	_, err := v.Propose(ctx, opSetPipes, body)
	return err
}

// ShareRemovals makes later removals shared if piped is true, that is, if the caller knows of
// an outgoing pipe. A new leader may get a removal before SetPipes has been called on it.
func (v *Vnode) ShareRemovals(ctx context.Context, piped bool) (err error) {
	if on, _ := v.Piped(); piped && !on {
		_, err = v.Propose(ctx, opSetPipes, []byte{pipesExist})
	}
	return err
}

// The first byte of opSetPipes.
const (
	pipesSet    = 1 // the numbers of all outgoing pipes follow
	pipesExist  = 2 // there is at least one outgoing pipe
	pipesResync = 3 // like pipesExist, and the outgoing streams resync
)

func (a *applier) setPipes(d *unpack.Reader) (outcome, error) {
	what := d.Byte()
	var pipes []uint64
	for len(d.Rest()) > 0 {
		pipes = append(pipes, d.Uvarint())
	}
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	if what == pipesSet {
		a.releasePins(pipes)
	}
	a.setPiped(what != pipesSet || len(pipes) > 0)
	if what == pipesResync {
		a.state.pipes.resyncBefore = a.index()
	}
	return outcome{}, nil
}

// setPiped records whether the database has outgoing pipes. A change makes all earlier removals
// local. The incoming streams of this vgroup then resync, and so deliver their own shared
// removals again.
func (a *applier) setPiped(on bool) {
	p, c := &a.state.pipes, a.state.catalog
	if p.used = true; p.on == on {
		return
	}
	p.on, p.since = on, a.index()
	a.forceResync()
	for _, s := range c.stablesByID() {
		if s.clearRetirements() {
			a.putChanged(s.id, appendStable(nil, s))
		}
	}
	for t := range c.storedLocked { // only Apply changes the catalog
		if t.clearRetirements() {
			a.putChanged(t.id, appendTable(nil, t))
		}
	}
}

// clearRetirements removes the retirements of a schema, and reports whether it had any.
func clearRetirements(of *atomic.Pointer[Schema]) bool {
	s := of.Load()
	if s == nil || len(s.naming.retired) == 0 {
		return false
	}
	next := *s
	next.naming.retired = nil
	of.Store(&next)
	return true
}

// forceResync forces a full resync of all incoming and outgoing streams of this vgroup.
func (a *applier) forceResync() {
	if p := &a.state.pipes; p.used {
		p.resyncBefore = a.index()
		a.resetStreamCheckpoints(0)
	}
}

// hasPipeData reports whether a statement may have data for a pipe.
func hasPipeData(kind opKind, body []byte) bool {
	switch kind {
	case opSetPipes, opPin, opAge, opSetKeep, opSeal, opPurge, opNewSeries:
		return false
	case opDeliver:
		d := unpack.Checked(body)
		decodeDeliveryHeader(&d)
		return len(d.Rest()) > 0
	}
	return true
}

// advancePins is called after each entry. If the entry has nothing to ship, it advances the retention
// pins of the pipes that have caught up, so that an idle group retains no log.
func (p *pipeState) advancePins(index id.Index, hasData bool) {
	if hasData = hasData || p.resyncBefore == index; !p.on {
		return
	}
	for i := range p.pins {
		if h := &p.pins[i]; h.At.Index >= p.changed {
			if h.After = index; hasData {
				h.After = max(h.At.Index, index-1)
			}
		}
	}
	if hasData {
		p.changed = index
	}
}

// maxUnstored limits the keyUnstored records to about 3 MB.
const maxUnstored = 1 << 16

// unstoredKey returns the key for a statement, given its entry and its index in that entry.
func unstoredKey(index id.Index, statement int) []byte {
	return objectKey(keyUnstored, objectID(index)<<positionBits|objectID(statement))
}

// markUnstored records that the rows of a statement in the current entry were not stored, because it was
// rejected or a duplicate. The log does not show that, and pipes must not ship those rows.
func (a *applier) markUnstored(kind opKind, statement int) {
	p := &a.state.pipes
	if len(p.pins) == 0 || kind != opInsert && kind != opDeliver {
		return
	}
	a.state.store.Set(unstoredKey(a.index(), statement), []byte{1})
	if p.unstored++; p.unstored > maxUnstored {
		a.deleteUnstored(a.index())
		p.resyncBefore = a.index()
	}
}

// deleteUnstored deletes the keyUnstored records of the entries up to and including upTo.
func (a *applier) deleteUnstored(upTo id.Index) {
	var gone []objectID
	_ = walkObjects(a.state.store.Records(), []byte{keyUnstored}, func(at objectID, _ []byte) error { // errStop only stops the walk
		if dedup.Position(at).Index() > upTo {
			return errStop
		}
		gone = append(gone, at)
		return nil
	})
	for _, at := range gone {
		a.state.store.Delete(objectKey(keyUnstored, at))
	}
	a.state.pipes.unstored -= len(gone)
}

// Position identifies a log entry. Its HLC timestamp distinguishes it from an entry that had the
// same index before the log lost its tail. The zero Position identifies no entry.
type Position struct {
	Index   id.Index
	HLCTime hlc.Timestamp `json:"Stamp"`
}

// PositionOf returns the position of an entry, or zero if the entry has no statements.
func PositionOf(e consensus.Entry) Position {
	d := unpack.Checked(e.Data)
	if head := decodeEntryHeader(&d); d.Err() == nil {
		return Position{e.Index, head.first}
	}
	return Position{}
}

func (p Position) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(p.Index)), uint64(p.HLCTime))
}

func decodePosition(d *unpack.Reader) Position {
	return Position{id.Index(d.Uvarint()), hlc.Timestamp(d.Uvarint())}
}

// RetentionPin keeps the log entries that an outgoing pipe still needs. It is replicated, so every
// replica retains the same entries and a new leader can resume from it.
type RetentionPin struct {
	Pipe uint64
	// ResyncStart is the entry at which log shipping starts. No earlier row has a larger HLC timestamp.
	ResyncStart Position
	At          Position // confirmed by every vgroup of the sink
	After       id.Index // entries after this are retained; At, or later if there is nothing to ship
	Note        []byte   // opaque state of the sender; empty until the first AdvancePin
}

// RetentionPin returns the retention pin of a pipe, or the zero value if it has none.
func (s *View) RetentionPin(pipe uint64) RetentionPin {
	s.store.Lock()
	defer s.store.Unlock()
	h := s.pipes.pinOf(pipe)
	if h == nil {
		return RetentionPin{}
	}
	pinned := *h
	pinned.Note = s.store.Records().Get(objectKey(keyPinNote, objectID(pipe)))
	return pinned
}

func (p *pipeState) pinOf(pipe uint64) *RetentionPin {
	if i := slices.IndexFunc(p.pins, func(h RetentionPin) bool { return h.Pipe == pipe }); i >= 0 {
		return &p.pins[i]
	}
	return nil
}

var _ consensus.Retainer = (*Vnode)(nil)

// Retained reports whether any pipe pins the log, and returns the index after which entries must
// be kept. It never blocks.
func (v *Vnode) Retained() (after id.Index, pinned bool) {
	p := v.current.Load().Pipes()
	return p.retained(), len(p.pins) > 0
}

func (p *pipeState) retained() id.Index {
	after := id.Index(math.MaxUint64)
	for _, h := range p.pins {
		after = min(after, h.After)
	}
	return after
}

// StartResync proposes a new entry and pins the log for a pipe from that entry on. Set mayHaveLost
// if this vgroup may have lost entries; its incoming streams then resync too.
func (v *Vnode) StartResync(ctx context.Context, pipe uint64, mayHaveLost bool) (RetentionPin, error) {
	_, err := v.Propose(ctx, opPin, appendPin(pipe, Position{}, mayHaveLost, nil))
	return v.RetentionPin(pipe), err
}

// LostBefore returns the HLC timestamp of the last StartResync with mayHaveLost set. Rows that were
// written in this vgroup before that time may be missing from it.
func (v *Vnode) LostBefore() hlc.Timestamp { return v.current.Load().Pipes().lost }

// AdvancePin moves the retention pin of a pipe forward and stores note with it. It has no effect if
// the pipe has no pin or the pin is already past to.
func (v *Vnode) AdvancePin(ctx context.Context, pipe uint64, to Position, note []byte) error {
	_, err := v.Propose(ctx, opPin, appendPin(pipe, to, false, note))
	return err
}

func appendPin(pipe uint64, at Position, mayHaveLost bool, note []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(at.append(binary.AppendUvarint(nil, pipe)), mayHaveLost), note)
}

// pin applies StartResync and AdvancePin. It is a barrier, so its HLC timestamp is larger than that
// of every earlier statement.
func (a *applier) pin(d *unpack.Reader) (outcome, error) {
	pipe, at, mayHaveLost, note := d.Uvarint(), decodePosition(d), d.Byte() != 0, d.Prefixed()
	if err := d.End(); err != nil {
		return outcome{}, err
	}
	p := &a.state.pipes
	if at.Index == 0 {
		at = Position{a.index(), a.version.hlcTime}
		if a.setPiped(true); mayHaveLost {
			a.resetStreamCheckpoints(0)
			p.lost, p.initialCount = a.version.hlcTime, uint64(a.version.hlcTime) // a stream without a checkpoint also repeats its handshake
		}
		p.pins = append(slices.DeleteFunc(p.pins, func(h RetentionPin) bool { return h.Pipe == pipe }), RetentionPin{Pipe: pipe, ResyncStart: at})
	}
	if h := p.pinOf(pipe); h != nil && at.Index >= h.At.Index {
		h.At, h.After = at, max(h.After, at.Index)
		a.state.store.Set(objectKey(keyPinNote, objectID(pipe)), note)
		a.deleteUnstored(p.retained())
	}
	return outcome{}, nil
}

// releasePins removes the retention pins of all pipes that are not in keep.
func (a *applier) releasePins(keep []uint64) {
	p := &a.state.pipes
	p.pins = slices.DeleteFunc(p.pins, func(h RetentionPin) bool {
		gone := !slices.Contains(keep, h.Pipe)
		if gone {
			a.state.store.Delete(objectKey(keyPinNote, objectID(h.Pipe)))
		}
		return gone
	})
	a.deleteUnstored(p.retained())
}

// RetentionPin returns the retention pin of a pipe, or the zero value if it has none.
func (v *Vnode) RetentionPin(pipe uint64) RetentionPin { return v.current.Load().RetentionPin(pipe) }
