package query

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file repairs the super tables ("stables") of a database after tnode recover. Every vgroup
// has its own copy of their definitions, and a recovered vgroup may have missed a CREATE, ALTER or
// DROP. Making the copies equal again is called alignment. At the request of the mnode, the
// metadata service, one vgroup's leader runs these steps:
//
//  1. It reads the definitions of every vgroup, by sending an op.AlignStable whose State is nil.
//  2. apply.PlanAlignment compares them and returns corrections, each an encoded super table.
//  3. It sends every correction to every vgroup, as the State of an op.AlignStable.
//
// No progress is stored here. After a failure the mnode repeats its request, so every step must be
// idempotent.

// methodAlign runs one step in aligning the super tables of a vgroup. See handleAlign for the response.
const methodAlign rpc.JSON[alignRequest, rpc.Raw] = "query.align"

// alignRequest is the request of methodAlign.
type alignRequest struct {
	Date op.Date // the mnode's timestamp for the change, the same in all vgroups
	Op   op.AlignStable
}

// alignStables runs the three steps for the vgroups in request.Align. The mnode delays other
// changes of the database's super tables until it succeeds.
func (e *Engine) alignStables(ctx context.Context, request plan.DefinitionRequest) error {
	// A super table that a correction drops goes to the trash, for a day if DropGrace is zero. Its drop
	// time is its ID there, so that time comes from the request and is equal in all attempts.
	until := e.graceOf(cmp.Or(e.config.DropGrace, 24*time.Hour)).Until
	grace := catalog.Grace{Dropped: request.Date.HLCTime.Time().UnixMilli(), Until: until}

	step := alignRequest{
		Date: op.Date(request.Date),
		Op:   op.AlignStable{Grace: grace, Numbered: op.Numbered{Number: request.Number, Floor: request.Floor}},
	}
	records, err := e.sendAlignStep(ctx, request.Align, step)
	if err != nil {
		return err
	}
	corrections, err := apply.PlanAlignment(records, grace)
	if err != nil {
		return err
	}
	for _, correction := range corrections {
		step.Op.State = correction
		if _, err := e.sendAlignStep(ctx, request.Align, step); err != nil {
			return err
		}
	}
	return nil
}

// sendAlignStep sends step to each vgroup in turn. If the step has no State, element i of the result
// lists the encoded super tables of groups[i].
func (e *Engine) sendAlignStep(ctx context.Context, groups []id.Group, step alignRequest) ([][][]byte, error) {
	records := make([][][]byte, len(groups))
	for i, g := range groups {
		reply, err := methodAlign.Call(ctx, e.cluster.Forward, g, step)
		if err == nil && step.Op.State == nil {
			err = json.Unmarshal(reply, &records[i])
		}
		if err != nil { // always report ErrNotRun: the mnode would not retry after a refusal
			return nil, fmt.Errorf("%w: align the super tables of vgroup %d: %s", outcome.ErrNotRun, g, err.Error())
		}
	}
	return records, nil
}

// handleAlign applies one step of an alignment to a vgroup that this host leads. If the request has
// no State, the response is a JSON list of the vgroup's encoded super tables.
func (e *Engine) handleAlign(ctx context.Context, g id.Group, a alignRequest) (rpc.Raw, error) {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if _, err := v.Write(ctx, op.Statement{Op: a.Date.Wrap(a.Op)}); err != nil || a.Op.State != nil {
		return nil, err
	}
	return json.Marshal(v.SuperTableRecords())
}
