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
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file aligns super tables ("stables"): it makes all vgroups of a database agree on their
// definitions again after tnode recover, which may leave some vgroups with an older state. The
// mnode starts this with a numbered request, called an order. One vgroup's leader then collects the
// definitions of all, and sends each the same corrections. Every step may be repeated.

// MethodAlign is the RPC method for one step in aligning the super tables of a vgroup.
const MethodAlign = "query.align"

// alignRequest is the request of MethodAlign.
type alignRequest struct {
	Date op.Date
	Op   op.AlignStable
}

// alignStables makes the vgroups in o.Align agree about their super tables. It first sends each
// vgroup a request without a state, which returns that vgroup's definitions. From these it computes
// the corrections, and sends every correction to every vgroup.
//
// The mnode repeats the order until it succeeds, and delays other changes of the database's super
// tables until then.
func (e *Engine) alignStables(ctx context.Context, o plan.DefinitionRequest) error {
	until := e.graceOf(cmp.Or(e.config.DropGrace, 24*time.Hour)).Until
	grace := catalog.Grace{Dropped: o.Date.HLCTime.Time().UnixMilli(), Until: until} // the same trash id in every attempt

	// states[i] holds the encoded super tables of vgroup o.Align[i].
	states := make([][][]byte, len(o.Align))
	send := func(state []byte) error {
		change := op.AlignStable{State: state, Grace: grace, Numbered: op.Numbered{Number: o.Number, Floor: o.Floor}}
		body, _ := json.Marshal(alignRequest{op.Date(o.Date), change}) // numbers and bytes always encode
		for i, g := range o.Align {
			reply, err := e.cluster.Forward(ctx, g, MethodAlign, body)
			if err == nil && state == nil {
				err = json.Unmarshal(reply, &states[i])
			}
			if err != nil { // not wrapped: a refusal would end the definition
				return fmt.Errorf("%w: align the super tables of vgroup %d: %s", outcome.ErrNotRun, g, err.Error())
			}
		}
		return nil
	}
	if err := send(nil); err != nil {
		return err
	}
	plan, err := apply.PlanAlignment(states, grace)
	for ; err == nil && len(plan) > 0; plan = plan[1:] {
		err = send(plan[0])
	}
	return err
}

// handleAlign applies one step of an alignment to a vgroup that this host leads. If the request has
// no state, the response is a JSON list of the vgroup's encoded super tables.
func (e *Engine) handleAlign(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	var a alignRequest
	if err := json.Unmarshal(body, &a); err != nil {
		return nil, fmt.Errorf("read alignment: %w", err)
	}
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if _, err := v.Write(ctx, op.Statement{Op: a.Date.On(a.Op)}); err != nil || a.Op.State != nil {
		return nil, err
	}
	return json.Marshal(v.StableStates())
}
