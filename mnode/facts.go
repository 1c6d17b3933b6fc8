package mnode

import (
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Heard is a report and when it came.
type Heard struct {
	Report Report
	At     time.Time
	// Hearsay came from the former master with its age: good enough to show,
	// not to act on.
	Hearsay bool
	// Unready says why the host does not count as ready although it reports.
	Unready
}

// Facts is what a master knows that is not replicated.
type Facts struct {
	NumOfMnodes int
	Interval    time.Duration // of status reports
	// OfflineThreshold is how long a dnode may be away before it is removed;
	// zero: for ever.
	OfflineThreshold time.Duration
	Began            time.Time // of this leadership
	Hosts            map[id.Host]Heard
	// RefusedJoins is when a dropped dnode last reported from the end point of a dnode
	// that has not joined yet.
	RefusedJoins map[id.Host]time.Time
	// Asked holds who answers at end points that are no arbitrator's yet.
	Asked map[string]Answered
	// Known is since when this master has known of a dnode's directory.
	Known map[id.UUID]time.Time
	// Changing is when this master last asked for a change of a group's members.
	Changing map[id.Group]time.Time
	// Transferred is when it last asked for a group to be handed over.
	Transferred map[id.Group]time.Time
	// Linked holds former arbitrators, and directories of dnodes that are to be
	// restored, that are connected all the same.
	Linked map[id.UUID]bool
	// Arbitrator is the last answer of the one in force: it says nothing about another.
	Arbitrator Answered
	// Enrolled and Retired hold what the arbitrator has confirmed to this
	// master. Another master asks again: asking twice is harmless.
	Enrolled map[Enrolment]bool
	Retired  map[Enrolment]bool
	// NoRoom holds what it had no room for when it was asked last.
	NoRoom map[Enrolment]bool
	// Defined holds what vgroups have done of definitions, with their refusal if
	// they did not. Another master asks again: each number is carried out once.
	Defined map[Step]*Error
	Balance BalanceFacts
}

// notice updates Known, and deletes the facts about groups, dnodes and definitions that
// no longer exist. It replaces Known, because snapshots of the facts share that map.
func (f *Facts) notice(now time.Time, v *View) {
	for _, records := range []map[Enrolment]bool{f.Enrolled, f.Retired, f.NoRoom} {
		maps.DeleteFunc(records, func(e Enrolment, _ bool) bool { return v.group(e.Group) == nil })
	}
	maps.DeleteFunc(f.Changing, func(n id.Group, _ time.Time) bool { return v.group(n) == nil })
	maps.DeleteFunc(f.Transferred, func(n id.Group, _ time.Time) bool { return v.group(n) == nil })
	gone := func(n id.Host) bool { d, ok := v.Dnode(n); return !ok || d.Dropped }
	maps.DeleteFunc(f.Hosts, func(n id.Host, _ Heard) bool { return gone(n) })
	maps.DeleteFunc(f.RefusedJoins, func(n id.Host, _ time.Time) bool { return gone(n) })
	known := make(map[id.UUID]time.Time, len(v.Dnodes))
	for _, d := range v.Live() {
		if at, ok := f.Known[d.UUID]; ok {
			known[d.UUID] = at
		} else if !d.UUID.IsZero() {
			known[d.UUID] = now
		}
	}
	f.Known = known
	unfinished := func(s Step) bool { is, _ := v.definition(s.Number); return is }
	maps.DeleteFunc(f.Defined, func(s Step, _ *Error) bool { return !unfinished(s) })
}

// silent is for how long this master has waited for a word of a dnode.
func (f *Facts) silent(now time.Time, d Dnode) time.Duration {
	last := now
	if at, ok := f.Known[d.UUID]; ok {
		last = at
	}
	if h, ok := f.Hosts[d.ID]; ok && !h.Hearsay && h.Report.UUID == d.UUID && h.At.After(last) {
		last = h.At
	}
	return now.Sub(last)
}

// quietIntervals is how many status intervals a host may miss and still count
// as ready.
const quietIntervals = 3

// Fresh returns the report of a host that has told this master lately.
func (f *Facts) Fresh(now time.Time, n id.Host) (*Report, bool) {
	h, ok := f.Hosts[n]
	if !ok || h.Hearsay || now.Sub(h.At) > quietIntervals*f.Interval {
		return nil, false
	}
	return &h.Report, true
}

// stillAt returns the member that an end point is recorded for, if it has said
// lately that it is there.
func (f *Facts) stillAt(now time.Time, v *View, endPoint string) (Dnode, bool) {
	d, taken := v.DnodeAt(endPoint)
	if !taken {
		return Dnode{}, false
	}
	r, ok := f.Fresh(now, d.ID)
	return d, ok && r.UUID == d.UUID && r.EndPoint == endPoint
}

// usable reports whether a host may be given something new.
func (f *Facts) usable(now time.Time, d Dnode) bool {
	r, ok := f.Fresh(now, d.ID)
	return ok && !d.Dropped && !d.Dropping && r.UUID == d.UUID && f.Hosts[d.ID].Reason == ""
}

// answering returns the hosts that may be given something new. It is not known yet
// who they are while one has not reported to this master, and may still do.
func (f *Facts) answering(now time.Time, v *View) (hosts []id.Host, known bool) {
	known = true
	for _, d := range v.Live() {
		_, reports := f.Fresh(now, d.ID)
		switch {
		case d.Dropping || d.UUID.IsZero():
		case f.usable(now, d):
			hosts = append(hosts, d.ID)
		case !reports && f.silent(now, d) <= quietIntervals*f.Interval:
			known = false
		}
	}
	return hosts, known
}

// leader returns the freshest claim to lead a group, with the host that makes it.
func (f *Facts) leader(now time.Time, v *View, g Group) (GroupReport, Dnode, bool) {
	var best GroupReport
	var host Dnode
	for _, m := range g.Members {
		r, ok := f.Fresh(now, m.Dnode)
		if m.Witness || !ok || r.UUID != m.UUID {
			continue
		}
		if line, has := r.Group(g.ID); has && line.Role == consensus.RoleMaster && line.Term > best.Term {
			best = line
			host, _ = v.Dnode(m.Dnode)
		}
	}
	return best, host, best.Term > 0
}

// unheard reports whether the arbitrator, which was needed since some time, has not
// answered for longer than a host may be silent.
func (f *Facts) unheard(now time.Time, v *View, needed time.Time) bool {
	last := needed
	for _, at := range []time.Time{f.Began, v.Arbitrator.Since} {
		if at.After(last) {
			last = at
		}
	}
	if f.Arbitrator.EndPoint == v.Arbitrator.EndPoint && f.Arbitrator.At.After(last) {
		last = f.Arbitrator.At
	}
	return now.Sub(last) > quietIntervals*f.Interval
}

// Answered is an arbitrator's directory that has answered, where and when.
type Answered struct {
	EndPoint string
	UUID     id.UUID
	At       time.Time
}

// settingArbitrator is the key of Report.Settings that names the arbitrator.
const settingArbitrator = "arbitrator"

// configured returns the arbitrator that the configuration of every host names,
// if all of them say so and say the same.
func (f *Facts) configured(now time.Time, v *View) (endPoint string, agreed bool) {
	for _, d := range v.Live() {
		if d.UUID.IsZero() {
			continue
		}
		r, ok := f.Fresh(now, d.ID)
		if !ok || agreed && r.Settings[settingArbitrator] != endPoint {
			return "", false
		}
		endPoint, agreed = r.Settings[settingArbitrator], true
	}
	return endPoint, agreed
}

// Enrolment names a record that the arbitrator keeps, or must forget.
type Enrolment struct {
	Group   id.Group
	Replica id.Replica
	Witness id.UUID
}
