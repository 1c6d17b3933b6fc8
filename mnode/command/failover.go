package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the command that maintains View.Failovers, the history of leader changes that
// operators see. The history has one record per Failover.Name (the first group that changed its
// leader, and its new term), and drops the oldest when it is full.

// NoteFailover records a leader change or updates its record.
type NoteFailover struct{ Failover meta.Failover }

func (c NoteFailover) apply(v *meta.View, _ time.Time) meta.Result {
	if err := checkFailover(c.Failover); err != nil {
		return RejectWith(err)
	}

	if i := meta.FailoverIndex(v.Failovers, c.Failover.Name); i >= 0 {
		v.Failovers[i] = c.Failover
		return meta.Result{}
	}

	v.Failovers = append(v.Failovers, c.Failover)
	if over := len(v.Failovers) - meta.MaxFailovers; over > 0 {
		v.Failovers = slices.Delete(v.Failovers, 0, over)
	}
	return meta.Result{}
}

// maxEnded bounds Failover.Ended, which lists the former leader's terms by group. A new leader
// reports fewer than that.
const maxEnded = 64

func checkFailover(f meta.Failover) error {
	if f.Name.Group == 0 || f.Name.Term == 0 || f.To == 0 || len(f.Ended) > maxEnded {
		return fmt.Errorf("invalid master change: term %d, group %d, to dnode %d, %d ended terms",
			f.Name.Term, f.Name.Group, f.To, len(f.Ended))
	}
	return nil
}
