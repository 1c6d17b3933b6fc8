package mnode

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file keeps the history of leader changes in View.Failovers. The new leader reports a
// consensus.Failover, and the former leader reports a consensus.Deposition. The planner merges both
// into one record. The history is for operators; elections belong to package consensus.

// A Failover is one leader change, covering all groups that moved from one host to another within a
// second. It merges the observations of both hosts. The former leader reports once it is back.
type Failover struct {
	Name        consensus.Leadership // the first group's new leadership; unique key
	Groups      int
	Ended       []consensus.Leadership // the former leader's terms, for the lowest groups only
	From        id.Host                // zero if the new leader knew of no former leader
	To          id.Host
	At          time.Time // when the first group had its new leader, by that leader's clock
	LastContact time.Time `json:"Heard"` // last message from the former leader, by the same clock
	Cause       consensus.Cause
	Mode        consensus.Mode // mode at the time
	// As in consensus.Failover and consensus.Deposition.
	Detection, Vote, FirstWrite, Stood time.Duration
	// Boot is the Report.Boot of the former leader, or zero if unknown.
	Boot uint64
	// OldLeaderReported is set once the former leader has reported its observations.
	OldLeaderReported bool `json:"Told"`
}

// maxFailovers bounds View.Failovers. It covers years of normal operation plus a long outage.
const maxFailovers = 100

// NoteFailover records a leader change or updates its record.
type NoteFailover struct{ Failover Failover }

func (c NoteFailover) apply(v *View, _ time.Time) Result {
	if err := checkFailover(c.Failover); err != nil {
		return rejectWith(err)
	}
	if i := failoverIndex(v.Failovers, c.Failover.Name); i >= 0 {
		v.Failovers[i] = c.Failover
		return Result{}
	}
	v.Failovers = append(v.Failovers, c.Failover)
	if over := len(v.Failovers) - maxFailovers; over > 0 {
		v.Failovers = slices.Delete(v.Failovers, 0, over)
	}
	return Result{}
}

// maxEnded bounds Failover.Ended. A new leader reports fewer entries.
const maxEnded = 64

func checkFailover(f Failover) error {
	if f.Name.Group == 0 || f.Name.Term == 0 || f.To == 0 || len(f.Ended) > maxEnded {
		return fmt.Errorf("invalid master change: term %d, group %d, to dnode %d, %d ended terms", f.Name.Term, f.Name.Group, f.To, len(f.Ended))
	}
	return nil
}

func failoverIndex(list []Failover, name consensus.Leadership) int {
	return slices.IndexFunc(list, func(f Failover) bool { return f.Name == name })
}

// withNewLeaderReport returns f updated with the new leader's report. It keeps a cause that the
// former leader reported or that was inferred from its restart.
func withNewLeaderReport(f Failover, c consensus.Failover) Failover {
	f.Groups, f.Ended, f.Mode = c.Groups, c.Ended, c.Mode
	f.Detection, f.Vote, f.FirstWrite = c.Detection, c.Vote, c.FirstWrite
	if !f.OldLeaderReported && c.Cause != consensus.CauseSilent || f.Cause == consensus.CauseUnknown {
		f.Cause = c.Cause
	}
	return f
}

// withOldLeaderReport returns f updated with the former leader's report. That report explains a
// silence and rules out a crash. A cause that was announced before the change is kept.
func withOldLeaderReport(f Failover, d consensus.Deposition) Failover {
	f.OldLeaderReported = true
	if f.From == f.To {
		return f
	}
	f.Stood = d.StalledFor
	switch f.Cause {
	case consensus.CauseSilent, consensus.CauseKilled, consensus.CauseUnknown:
		f.Cause = d.Cause
	}
	return f
}

// matchesDeposition reports whether d, reported by the host from, describes this failover.
func matchesDeposition(f Failover, from id.Host, d consensus.Deposition) bool {
	return f.From == from && slices.ContainsFunc(d.Ended, func(l consensus.Leadership) bool { return slices.Contains(f.Ended, l) })
}

func sameFailover(f, o Failover) bool {
	ended := slices.Equal(f.Ended, o.Ended)
	return ended && f.At.Equal(o.At) && f.LastContact.Equal(o.LastContact) && f.Name == o.Name && f.Groups == o.Groups && f.From == o.From && f.To == o.To && f.Cause == o.Cause &&
		f.Mode == o.Mode && f.Detection == o.Detection && f.Vote == o.Vote && f.FirstWrite == o.FirstWrite && f.Stood == o.Stood &&
		f.Boot == o.Boot && f.OldLeaderReported == o.OldLeaderReported
}

// Times returns when the former leader was last known to be healthy, and the delays from then to
// the election campaign and to the first write. A host with a hung disk keeps sending messages, so
// in that case the times count from the disk's last response.
func (f Failover) Times() (lastHealthy time.Time, detection, firstWrite time.Duration) {
	lastHealthy, detection, firstWrite = f.LastContact, f.Detection, f.FirstWrite
	if f.Cause == consensus.CauseDiskHung && !lastHealthy.IsZero() {
		lastHealthy, detection = lastHealthy.Add(-f.Stood), detection+f.Stood
		if firstWrite > 0 {
			firstWrite += f.Stood
		}
	}
	if f.From == 0 {
		lastHealthy = time.Time{}
	}
	return lastHealthy, detection, firstWrite
}

// Info returns a user-visible explanation of the cause.
func (f Failover) Info() string {
	switch f.Cause {
	case consensus.CauseSilent:
		return fmt.Sprintf("dnode %d stopped responding; the cause is not known yet", f.From)
	case consensus.CauseKilled:
		return fmt.Sprintf("the process of dnode %d exited unexpectedly", f.From)
	case consensus.CauseStopped:
		return fmt.Sprintf("dnode %d was shut down", f.From)
	case consensus.CauseFrozen:
		if f.From == f.To {
			return fmt.Sprintf("dnode %d was paused and is master again", f.From)
		}
		return fmt.Sprintf("dnode %d was paused for %.1f s", f.From, f.Stood.Seconds())
	case consensus.CausePartitioned:
		return fmt.Sprintf("dnode %d was healthy but could not reach the other hosts", f.From)
	case consensus.CauseDiskHung:
		if f.Stood == 0 {
			return fmt.Sprintf("the disk of dnode %d hung", f.From)
		}
		return fmt.Sprintf("the disk of dnode %d hung for %.1f s", f.From, f.Stood.Seconds())
	case consensus.CauseDiskFull:
		return fmt.Sprintf("the disk of dnode %d was full", f.From)
	case consensus.CauseMoved:
		return "moved back to the host of the mnode master"
	case consensus.CauseRequested:
		return "a transfer was requested"
	case consensus.CauseMembers:
		return fmt.Sprintf("dnode %d was being removed from the groups", f.From)
	case consensus.CauseStart:
		return fmt.Sprintf("dnode %d had just started and found no master", f.To)
	case consensus.CauseNoQuorum:
		return fmt.Sprintf("dnode %d temporarily lost its quorum and is master again", f.From)
	}
	return ""
}

// UnrecordedHistory returns the part of a host's history that is not in v yet.
func UnrecordedHistory(v *View, host id.Host, h consensus.History) consensus.History {
	var unrecorded consensus.History
	for _, f := range h.Failovers {
		if i := failoverIndex(v.Failovers, f.Leadership); i < 0 || !sameFailover(v.Failovers[i], withNewLeaderReport(v.Failovers[i], f)) {
			unrecorded.Failovers = append(unrecorded.Failovers, f)
		}
	}
	for _, d := range h.Depositions {
		if !slices.ContainsFunc(v.Failovers, func(f Failover) bool { return f.OldLeaderReported && matchesDeposition(f, host, d) }) {
			unrecorded.Depositions = append(unrecorded.Depositions, d)
		}
	}
	return unrecorded
}

// logFailover logs the cause and the timing of a leader change.
func (s *Master) logFailover(f Failover) {
	lastHealthy, detection, write := f.Times()
	log := s.log
	if !lastHealthy.IsZero() {
		log = log.With("last_contact", lastHealthy)
	}
	log.Info("master change recorded", "from", f.From, "to", f.To, "cause", f.Cause.String(), "info", f.Info(), "groups", f.Groups,
		"detection", detection.Round(time.Millisecond), "vote", f.Vote.Round(time.Millisecond), "first_write", write.Round(time.Millisecond), "mode", f.Mode.String())
}

// failovers merges the leader changes reported by hosts and proposes new or changed records.
func (p *planner) failovers() {
	list := slices.Clone(p.v.Failovers)
	for _, d := range p.v.Dnodes {
		r, ok := p.f.Fresh(p.now, d.ID)
		if !ok {
			continue
		}
		for _, f := range r.History.Failovers {
			list = p.mergeFailover(list, d, f)
		}
	}
	for i, f := range list {
		r, ok := p.f.Fresh(p.now, f.From)
		if !ok {
			continue
		}
		for _, d := range r.History.Depositions {
			if !f.OldLeaderReported && matchesDeposition(f, f.From, d) {
				list[i] = withOldLeaderReport(f, d)
			}
		}
		if list[i].Cause == consensus.CauseSilent && f.Boot > 0 && r.Boot > f.Boot {
			list[i].Cause = consensus.CauseKilled // it has restarted since
		}
	}
	for _, f := range list {
		if i := failoverIndex(p.v.Failovers, f.Name); i < 0 || !sameFailover(p.v.Failovers[i], f) {
			p.addAction(Propose{NoteFailover{f}})
		}
	}
}

// mergeFailover merges the report of a new leader into list.
func (p *planner) mergeFailover(list []Failover, to Dnode, c consensus.Failover) []Failover {
	if i := failoverIndex(list, c.Leadership); i >= 0 {
		list[i] = withNewLeaderReport(list[i], c)
		return list
	}
	if len(list) >= maxFailovers && c.At.Before(list[0].At) {
		return list // already evicted from the list
	}
	from, _ := p.v.DnodeOf(c.From)
	f := Failover{Name: c.Leadership, From: from.ID, To: to.ID, At: c.At, LastContact: c.Heard}
	if h, ok := p.f.Hosts[from.ID]; ok {
		f.Boot = h.Report.Boot
	}
	return append(list, withNewLeaderReport(f, c))
}
