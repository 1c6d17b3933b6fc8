package recovery

import (
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// Rewrite makes this host the only member of its groups. What an interrupted run
// has begun is ended as it was begun.
func (r *StoppedHost) Rewrite(now time.Time) error {
	plan, begun := r.record.Recovery()
	if !begun || plan.Done {
		command, err := r.view.Survive(r.record.Identity().UUID)
		if err != nil {
			return err
		}
		plan = host.Recovery{At: now.UTC(), On: r.config.EndPoint(), Survivor: command.Survivor, Replicas: command.Replicas, History: r.view.NextHistory()}
		for _, d := range r.Lost() {
			if !d.UUID.IsZero() {
				plan.GivenUp = append(plan.GivenUp, d.UUID)
			}
		}
		if err := r.record.BeginRecovery(plan); err != nil {
			return err
		}
	}
	if err := r.rewriteLog(plan); err != nil {
		return err
	}
	return r.record.EndRecovery(r.over)
}

// rewriteLog does to the log what the plan says, in one write, unless that is
// done.
func (r *StoppedHost) rewriteLog(plan host.Recovery) error {
	last, err := mnode.Envelope{
		At: plan.At, Command: mnode.Recover{Survivor: plan.Survivor, Replicas: plan.Replicas, History: plan.History},
	}.Encode()
	if err != nil {
		return err
	}
	var ops []wal.Op
	for _, n := range plan.Replicas {
		g, ok := r.remains(n.Group)
		switch {
		case !ok:
			return fmt.Errorf("the log has lost the replica of group %d: it can't go on", n.Group)
		case g.Replica == n.To:
			continue // by the run that was interrupted
		case n.Group == id.Mnode:
			ops = append(ops, g.Only(n.To, r.record.Identity().UUID, last))
		default:
			ops = append(ops, g.Only(n.To, r.record.Identity().UUID))
		}
	}
	err = r.log.Append(ops)
	if err == nil {
		err = r.log.Flush()
	}
	if err == nil {
		err = r.log.Sync()
	}
	if err != nil {
		return fmt.Errorf("rewrite the log: %w", err)
	}
	return nil
}
