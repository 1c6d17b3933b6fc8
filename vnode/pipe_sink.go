package vnode

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is a replica's role as the sink of a pipe, which replicates a database from another
// cluster. Each source vgroup sends its log as one stream of batches. The sink validates each batch,
// and stores a stream checkpoint: the position in the source's log from which to resume. A
// delivery is the part of a batch that is sent to one vgroup of the sink.
//
// Package apply owns the stream checkpoints, which change only through the log. All methods are safe
// for concurrent use.

// StreamCheckpoints returns the checkpoints of all incoming streams of this vgroup.
func (v *Vnode) StreamCheckpoints() map[op.StreamID]op.StreamCheckpoint {
	return v.current.Load().StreamCheckpoints()
}

// StreamCheckpoint returns the checkpoint of a stream. Before its first delivery, only Count is set.
func (v *Vnode) StreamCheckpoint(of op.StreamID) op.StreamCheckpoint {
	return v.current.Load().StreamCheckpoint(of)
}

// maxAhead is how far the clock of another cluster may be ahead of the local clock.
const maxAhead = time.Hour

// AdmitBatch decodes and validates the payload of a delivery. owns reports whether a table belongs
// to this vgroup. All later statements of this leader get larger HLC timestamps than the batch has,
// so AdmitBatch returns fault.ErrAhead if those are too far in the future.
func (v *Vnode) AdmitBatch(source id.Cluster, payload []byte, owns func(table string) bool) (*op.PipeBatch, error) {
	d, x := unpack.Checked(payload), v.newValidator()
	defer x.release()
	in := x.decodePipeBatch(&d, sourceSchemas{&v.pipeSchemas, source})
	if err := d.End(); err != nil {
		return nil, err
	}
	for i := range in.Tables {
		if !owns(in.Tables[i].Name) {
			return nil, unpack.Corruptf("table %s belongs to another vgroup", in.Tables[i].Name)
		}
	}
	newest, now := in.Newest(), v.now()
	if newest > v.AppliedHLCTime() && newest.Ahead(now.UnixNano()) > maxAhead {
		return nil, fmt.Errorf("%w: %s at the source, %s at the sink",
			fault.ErrAhead, newest.Time().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	v.batcher.raiseFloor(newest)
	return in, nil
}
