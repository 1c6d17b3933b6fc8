package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// Horizons maps vgroups to the time until which this host has all their writes, or to zero if that is
// unknown. It is the time of a watermark (node/host/masterless.go), as in the answer to a stale read.
type Horizons map[id.Group]hlc.Timestamp

// FormatHorizon returns t rounded down to a second, or "-" for zero.
func FormatHorizon(t hlc.Timestamp) string {
	if t == 0 {
		return "-"
	}
	return t.Time().Format("2006-01-02 15:04:05 MST")
}

// Sentence states the earliest horizon, which holds for all vgroups, without a full stop. It returns "" if none is known.
func (h Horizons) Sentence() string {
	var known []hlc.Timestamp
	var unknown []string
	for _, g := range slices.Sorted(maps.Keys(h)) {
		if h[g] == 0 {
			unknown = append(unknown, fmt.Sprintf("vgroup %d", g))
		} else {
			known = append(known, h[g])
		}
	}
	if len(known) == 0 {
		return ""
	}

	text := "This host's copy is complete until " + FormatHorizon(slices.Min(known))
	if len(unknown) > 0 {
		text += ", except possibly in " + printable.List(unknown, maxNames) + " (unavailable here)"
	}
	return text
}

// adviseStaleRead precedes the advice to recover, because looking at the data needs no irreversible step.
const adviseStaleRead = ". Meanwhile, Trends in the console and tnode sql --stale read this host's copy: " +
	"see tnode help repair/disaster-recovery#look-at-the-data-first"

// adviseRecovery returns the sentences that end the remedy for groups without a leader, or "" if
// tnode recover would help none of them. Only the operator knows whether a missing replica can
// return, so the advice begins with the choice that loses nothing.
func (o Overview) adviseRecovery() string {
	var names, stopped []string
	horizons := Horizons{}
	for _, g := range o.allGroups() {
		if g.Status != meta.Formed || g.hasLeader() {
			continue
		}
		if g.Group != id.Mnode {
			horizons[g.Group] = o.Horizons[g.Group]
		}
		for _, n := range o.hostsToAbandon(g) {
			name := DnodeName(n)
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
			if g.isStoppedOn(n) && !slices.Contains(stopped, name) {
				stopped = append(stopped, name)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}

	kept := horizons.Sentence()
	if kept != "" {
		kept = ". " + kept
	}

	// The files of a stopped replica still exist. If its host has served alone, they have rows that no other host has.
	if len(stopped) > 0 {
		return kept + fmt.Sprintf(". The files of %s may have the only copy of the newest rows, so keep them, "+
			"and first follow the alarm FAULTY. Only if there is no master although all remaining machines run, "+
			"stop tnode on all hosts, and run tnode recover on each without confirming. Then recover the host that loses least. "+
			"If that is another host, first save the rows of %[1]s with tnode salvage; "+
			"see tnode help reference/rare-failures#the-wal-is-damaged",
			strings.Join(stopped, " and "))
	}
	return kept + fmt.Sprintf(". Nothing is lost if you wait until the data of %s is back. "+
		"Only if that data is permanently lost, and there is no master although all remaining machines run, "+
		"keep %[1]s switched off and use tnode recover on a survivor: "+
		"it loses the acknowledged writes that were stored only there, and shows that loss before it changes anything; "+
		"see tnode help repair/disaster-recovery",
		strings.Join(names, " and "))
}

// isStoppedOn reports whether the replica of g on host n has stopped.
func (g GroupRow) isStoppedOn(n id.Host) bool {
	return slices.ContainsFunc(g.Members, func(m MemberRow) bool { return m.Dnode == n && m.Fault != "" })
}

// hostsToAbandon returns the hosts whose voting replica of g is offline, stopped or lost. It returns
// nil if no voting replica is left to recover from.
func (o Overview) hostsToAbandon(g GroupRow) (missing []id.Host) {
	group, _ := o.View.Group(g.Group)
	survivors := 0
	for _, m := range group.DataMembers() {
		offline := slices.ContainsFunc(o.Dnodes, func(d DnodeRow) bool { return d.ID == m.Dnode && d.Status != DnodeReady && !d.Connected })
		switch {
		case m.Joining:
		case offline, g.isStoppedOn(m.Dnode), o.View.DirectoryLost(m):
			missing = append(missing, m.Dnode)
		default:
			survivors++
		}
	}
	if survivors == 0 {
		return nil
	}
	return missing
}
