package meta

import (
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the records in View.Failovers, the history of leader changes that operators
// see. The history has no influence on elections. mnode/plan/failover.go builds the records from
// the reports of the hosts.

// A Failover is one leader change, covering all groups that moved from one host to another within a
// second. It merges the observations of both hosts. The former leader reports once it is back.
type Failover struct {
	Name        consensus.Leadership   // unique key: the first group that moved, and its new term
	Groups      int                    // number of groups that moved
	Ended       []consensus.Leadership // the former leader's terms, only for the groups with the lowest IDs
	From        id.Host                // zero if the new leader knew of no former leader
	To          id.Host
	At          time.Time // when the first group had its new leader, by that leader's clock
	LastContact time.Time `json:"Heard"` // last message from the former leader, by the same clock
	Cause       consensus.Cause
	Mode        consensus.Mode // replication mode at the time, such as sync or async
	// Detection is the time from LastContact to the first election campaign, and Vote the time from
	// then until all groups had a leader. FirstWrite is the time from LastContact to the first
	// committed client write, or zero if there was none yet.
	Detection, Vote, FirstWrite time.Duration
	// StalledFor is how long the former leader's process or disk was unresponsive.
	StalledFor time.Duration `json:"Stood"`
	// Boot is the former leader's start count, or zero if unknown. A higher count in a later report
	// shows that it has restarted.
	Boot uint64
	// OldLeaderReported is set once the former leader has reported its observations.
	OldLeaderReported bool `json:"Told"`
}

// MaxFailovers bounds View.Failovers and View.Blackouts. It covers years of normal operation plus a long outage.
const MaxFailovers = 100

// FailoverIndex returns the index of the record with this name in list, or -1.
func FailoverIndex(list []Failover, name consensus.Leadership) int {
	return slices.IndexFunc(list, func(f Failover) bool { return f.Name == name })
}

// Times returns when the former leader was last known to be healthy, and the delays from then to
// the election campaign and to the first write. A host with a hung disk keeps sending messages, so
// in that case the times count from the disk's last response.
//
// All results are zero if no other host saw the outage begin. A leader that has just started, or
// that follows itself, counts only from when it noticed, however long it was down or paused.
func (f Failover) Times() (lastHealthy time.Time, detection, firstWrite time.Duration) {
	if f.From == 0 || f.From == f.To {
		return time.Time{}, 0, 0
	}

	lastHealthy, detection, firstWrite = f.LastContact, f.Detection, f.FirstWrite
	if f.Cause == consensus.CauseDiskHung && !lastHealthy.IsZero() {
		lastHealthy, detection = lastHealthy.Add(-f.StalledFor), detection+f.StalledFor
		if firstWrite > 0 {
			firstWrite += f.StalledFor
		}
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
		return fmt.Sprintf("dnode %d was paused for %.1f s", f.From, f.StalledFor.Seconds())
	case consensus.CausePartitioned:
		return fmt.Sprintf("dnode %d was healthy but could not reach the other hosts", f.From)
	case consensus.CauseDiskHung:
		if f.StalledFor == 0 {
			return fmt.Sprintf("the disk of dnode %d hung", f.From)
		}
		return fmt.Sprintf("the disk of dnode %d hung for %.1f s", f.From, f.StalledFor.Seconds())
	case consensus.CauseDiskFull:
		return fmt.Sprintf("the disk of dnode %d was full", f.From)
	case consensus.CauseDiskSlow:
		return fmt.Sprintf("the disk of dnode %d was much slower than that of dnode %d", f.From, f.To)
	case consensus.CauseMoved:
		return "moved back to the host of the mnode master"
	case consensus.CausePreferred:
		return "moved to the primary site or to a preferred host"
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
