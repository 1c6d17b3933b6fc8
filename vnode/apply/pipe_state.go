package apply

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file defines, encodes and publishes PipeState. A pipe replicates a database to another cluster,
// and a stream is its part for one source vgroup. In a resync, which forceResync requests, a stream
// compares all data with the other cluster and sends what is missing.
//
// Only Apply changes the state, LiveView.pipes, under the store's lock. It then publishes an immutable
// copy, which readers use without the lock.

// PipeState is a vgroup's replicated state of outgoing and incoming pipes.
type PipeState struct {
	Used bool // there has ever been an outgoing or incoming pipe; only then is the state stored

	// Outgoing pipes (pipe_source.go, pipe_sharing.go):
	HasOutgoing   bool           // there is one now
	sharedFrom    id.Index       // the entry that last changed HasOutgoing; earlier DROPs, RENAMEs and DELETEs are not shipped
	LastDataIndex id.Index       // the last entry that may have data to ship
	ResyncBefore  id.Index       // streams behind this index need a full resync
	Unstored      int            // number of rejected or duplicate writes that pipes must skip; see markUnstored
	Pins          []RetentionPin // the log that each pipe still needs; SenderState is stored separately, and unset here

	// Incoming pipes (pipe_sink.go):
	initialCount uint64        // the delivery count of a stream without a checkpoint; see resetStreamCheckpoints
	DataLossAt   hlc.Timestamp // when a resync last reported possible data loss here; older writes may be missing
}

const pipeStateVersion = 2

func (p *PipeState) append(dst []byte) []byte {
	dst = unpack.AppendBool(append(dst, pipeStateVersion), p.HasOutgoing)
	for _, n := range [...]uint64{
		uint64(p.sharedFrom), uint64(p.LastDataIndex), uint64(p.ResyncBefore), uint64(p.Unstored), p.initialCount, uint64(p.DataLossAt),
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, pin := range p.Pins {
		dst = binary.AppendUvarint(dst, pin.Pipe)
		dst = pin.ResyncStart.Append(dst)
		dst = pin.Confirmed.Append(dst)
		dst = binary.AppendUvarint(dst, uint64(pin.RetainAfter))
	}
	return dst
}

func parsePipeState(src []byte) (PipeState, error) {
	if len(src) == 0 {
		return PipeState{}, nil
	}
	d := unpack.Checked(src)
	d.Fail(unpack.CheckVersion("pipe state record", d.Byte(), pipeStateVersion))
	p := PipeState{
		Used:          true,
		HasOutgoing:   d.Byte() != 0,
		sharedFrom:    id.Index(d.Uvarint()),
		LastDataIndex: id.Index(d.Uvarint()),
		ResyncBefore:  id.Index(d.Uvarint()),
	}
	p.Unstored, p.initialCount, p.DataLossAt = int(d.Uvarint()), d.Uvarint(), hlc.Timestamp(d.Uvarint())
	for len(d.Rest()) > 0 {
		p.Pins = append(p.Pins, RetentionPin{
			Pipe:        d.Uvarint(),
			ResyncStart: op.DecodePosition(&d),
			Confirmed:   op.DecodePosition(&d),
			RetainAfter: id.Index(d.Uvarint()),
		})
	}
	return p, d.End()
}

// loadPipeState loads the state of pipes, and checks the stream checkpoints and table tombstones.
func (s *State) loadPipeState(records store.Records) (err error) {
	s.pipes, err = parsePipeState(records.Get([]byte{catalog.KeyPipeState}))
	s.publishPipeState()
	_, checkpointErr := readStreamCheckpoints(records)
	dropsErr := catalog.WalkDrops(records, catalog.AllDrops, catalog.AllDrops, func(catalog.DropRecord) error { return nil })
	return errors.Join(err, checkpointErr, dropsErr)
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

// forceResync forces a full resync of all incoming and outgoing streams of this vgroup.
func (a *applier) forceResync() {
	if p := &a.state.pipes; p.Used {
		p.ResyncBefore = a.index()
		a.resetStreamCheckpoints(0)
	}
}
