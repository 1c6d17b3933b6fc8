package consensus

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus/core"
)

// RollCall finds out on whom this host could count now (R48). It takes at most
// core.RollCallWithin.
func (h *Host) RollCall(ctx context.Context) (core.Roll, error) {
	ticket, out := h.replies.begin(nil)
	defer h.replies.take(ticket)
	if !h.inbox.put(core.RollCall{Ticket: ticket}) {
		return core.Roll{}, core.ErrStopped
	}
	select {
	case o := <-out:
		roll, _ := o.result.(core.Roll)
		return roll, o.err
	case <-ctx.Done():
		return core.Roll{}, context.Cause(ctx)
	}
}

func (r *replies) rollCalled(e core.RollCalled) {
	if c, ok := r.take(e.Ticket); ok {
		c.out <- outcome{result: e.Roll}
	}
}
