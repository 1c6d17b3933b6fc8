package apply

import (
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file keeps a vgroup's log usable for outgoing pipes, which ship it to another cluster, the sink.
// A RetentionPin keeps the entries that a pipe still needs, and markUnstored flags the statements in
// them that must not be shipped.
//
// A pipe starts with a resync, which compares all data with the sink and sends what is missing. It then
// ships log entries. The three positions of its pin divide the log:
//
//	                 ResyncStart               Confirmed           RetainAfter
//	covered by the resync │ confirmed by the sink  │  nothing to ship   │  retained
//
// Only Apply changes the pins (PipeState.Pins), under the store's lock. docs/internals/pipes.md
// describes the protocol.

// RetentionPin keeps the log entries that an outgoing pipe still needs. It is replicated, so every
// replica retains the same entries and a new leader can resume from it.
//
// Invariant: ResyncStart.Index <= Confirmed.Index <= RetainAfter.
type RetentionPin struct {
	Pipe uint64
	// ResyncStart is the entry at which log shipping starts. No earlier row has a larger HLC timestamp.
	ResyncStart op.Position
	Confirmed   op.Position // confirmed by every vgroup of the sink; starts at ResyncStart, before any confirmation
	RetainAfter id.Index    // entries after this are retained; Confirmed, or later if there is nothing to ship
	SenderState []byte      // opaque state of the sender
}

func (p *PipeState) pinOf(pipe uint64) *RetentionPin {
	if i := slices.IndexFunc(p.Pins, func(pin RetentionPin) bool { return pin.Pipe == pipe }); i >= 0 {
		return &p.Pins[i]
	}
	return nil
}

// RetainAfter returns the index after which the pins need the log, or the largest index if there is no
// pin.
func (p *PipeState) RetainAfter() id.Index {
	after := id.Index(math.MaxUint64)
	for _, pin := range p.Pins {
		after = min(after, pin.RetainAfter)
	}
	return after
}

// applyPin applies op.KindPin, which has two forms:
//
//   - With a position, it advances the pipe's pin to that position and stores the sender's state. It
//     does nothing if the pipe has no pin, or the pin is already further.
//   - With a zero position, it starts a resync: the pipe gets a new pin at the current entry. All three
//     positions of the pin start there.
//
// The second form may report that this vgroup has possibly lost rows (mayHaveLost). Other clusters may
// still have them, so the checkpoints of the incoming streams are reset, which makes those resync too.
//
// The statement is alone in its entry, so its HLC timestamp is larger than that of every earlier
// statement.
func (a *applier) applyPin(d *unpack.Reader) (Outcome, error) {
	pipe, at, mayHaveLost, senderState := d.Uvarint(), op.DecodePosition(d), d.Byte() != 0, d.Prefixed()
	if err := d.End(); err != nil {
		return Outcome{}, err
	}
	p := &a.state.pipes
	if at.Index == 0 {
		at = op.Position{Index: a.index(), HLCTime: a.version.HLCTime}
		a.setHasOutgoing(true)
		if mayHaveLost {
			a.resetStreamCheckpoints(0)
			p.DataLossAt = a.version.HLCTime
			// A delivery must match its stream's delivery count, which is initialCount if the stream
			// has no checkpoint yet. Changing it makes those streams repeat their handshakes too.
			p.initialCount = uint64(a.version.HLCTime)
		}
		p.Pins = slices.DeleteFunc(p.Pins, func(pin RetentionPin) bool { return pin.Pipe == pipe })
		p.Pins = append(p.Pins, RetentionPin{Pipe: pipe, ResyncStart: at})
	}
	if pin := p.pinOf(pipe); pin != nil && at.Index >= pin.Confirmed.Index {
		pin.Confirmed, pin.RetainAfter = at, max(pin.RetainAfter, at.Index)
		a.state.store.Set(catalog.ObjectKey(catalog.KeySenderState, catalog.ObjectID(pipe)), senderState)
		a.deleteUnstored(p.RetainAfter())
	}
	return Outcome{}, nil
}

// advancePins is called after each entry; hasData reports whether the entry may have data to ship.
// It moves the pins that have caught up (Confirmed.Index >= LastDataIndex) past entries without data,
// so that an idle group retains no log. For example, with Confirmed.Index and LastDataIndex both at 10:
//
//	entry 11, no data   RetainAfter = 11
//	entry 12, data      RetainAfter = 11, LastDataIndex = 12
//	entry 13, no data   RetainAfter = 11, because the sink has not confirmed entry 12
func (p *PipeState) advancePins(index id.Index, hasData bool) {
	if !p.HasOutgoing {
		return
	}
	hasData = hasData || p.ResyncBefore == index // the streams must notice a forced resync
	for i := range p.Pins {
		if pin := &p.Pins[i]; pin.Confirmed.Index >= p.LastDataIndex {
			pin.RetainAfter = index
			if hasData {
				pin.RetainAfter = max(pin.Confirmed.Index, index-1)
			}
		}
	}
	if hasData {
		p.LastDataIndex = index
	}
}

// releasePins removes the retention pins of all pipes that are not in keep.
func (a *applier) releasePins(keep []uint64) {
	p := &a.state.pipes
	p.Pins = slices.DeleteFunc(p.Pins, func(pin RetentionPin) bool {
		gone := !slices.Contains(keep, pin.Pipe)
		if gone {
			a.state.store.Delete(catalog.ObjectKey(catalog.KeySenderState, catalog.ObjectID(pin.Pipe)))
		}
		return gone
	})
	a.deleteUnstored(p.RetainAfter())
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
	p.Unstored++
	if p.Unstored > maxUnstored {
		a.deleteUnstored(a.index())
		p.ResyncBefore = a.index()
	}
}

// deleteUnstored deletes the catalog.KeyUnstored records of the entries up to and including upTo.
func (a *applier) deleteUnstored(upTo id.Index) {
	var gone []catalog.ObjectID
	// The only error is scan.ErrStop, which stops the walk.
	_ = catalog.WalkObjects(a.state.store.Records(), []byte{catalog.KeyUnstored}, func(at catalog.ObjectID, _ []byte) error {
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
