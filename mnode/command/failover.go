package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file holds the commands that maintain View.Failovers and View.Blackouts, the history of outages that
// operators see. It has one record per Failover.Name (the first group that changed its leader, and its
// new term) and one per Blackout.From. Each list drops the oldest when it is full.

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

// NoteBlackout records a blackout or corrects its end. One without an end is removed, because its clock was wrong.
type NoteBlackout struct{ Blackout meta.Blackout }

func (c NoteBlackout) apply(v *meta.View, _ time.Time) meta.Result {
	v.Blackouts = slices.DeleteFunc(v.Blackouts, func(b meta.Blackout) bool { return b.From.Equal(c.Blackout.From) })
	if !c.Blackout.Until.IsZero() {
		v.Blackouts = append(v.Blackouts, c.Blackout)
	}
	v.Blackouts = v.Blackouts[max(0, len(v.Blackouts)-meta.MaxFailovers):]
	return meta.Result{}
}
