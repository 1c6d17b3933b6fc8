package arbitrator

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Survivor is the host of a cluster that the arbitrator let go on alone last.
type Survivor struct {
	Cluster   id.Cluster
	Directory id.UUID
	Dnode     id.Host // of Directory, and when by its clock: for texts
	At        uint64  // seconds since 1970
	// Grown: a replica was enrolled since. So the cluster has a master again, and
	// the permission is used up.
	Grown bool
	// Over is the survivor before, which an operator called lost; zero: none. If it
	// comes back and serves, it is refused.
	Over id.UUID
}

// Present is a host that is connected to the arbitrator.
type Present struct {
	Directory id.UUID
	Dnode     id.Host
}

// A host that asks to go on alone is made to wait for Config.Watch, for others
// may be about to connect: they lost their connection just now, or this process
// has just started. The host repeats itself several times in watchGap; after a
// longer silence the wait begins anew, for nobody was looked for meanwhile.
const watchGap = time.Second

// watch is how long one host has been asking while no other one was there.
type watch struct {
	by          id.UUID
	since, last time.Duration
}

// over reports whether by has asked for long enough.
func (w *watch) over(now time.Duration, by id.UUID, long time.Duration) bool {
	if w.by != by || now-w.last > watchGap {
		*w = watch{by: by, since: now}
	}
	w.last = now
	return now-w.since >= long
}

// survive answers a host that wants to go on alone, and remembers it before it
// says yes (R35). With the same Write all replicas of the cluster are retired:
// nobody who comes back gets a vote, and nobody else can show one that lives.
func (m *Machine) survive(now time.Duration, r *Received, ask *peer.Survive) {
	if r.To != m.self || ask.Witness != m.self {
		return // the handshake saw to that
	}
	c := m.cluster(r.Cluster)
	answer, group := m.permit(now, c, r, ask)
	if answer.Permission == peer.Permitted && (!c.permitted(r.From) || c.live > 0) { // a crash can leave the first part of the Write
		m.note(c, c.survivor.next(r, ask))
		m.retireAll(c)
		m.reports = append(m.reports, Report{What: "a host goes on alone", Args: []any{
			"cluster", uint64(c.id), "host", uint32(ask.Dnode), "directory", r.From.Short(), "others_lost", ask.OthersLost,
		}})
	}
	if answer.Permission == peer.Permitted {
		answer.Directory = c.survivor.Over // also when it asks once more
	}
	m.owe(&c.owed, c.id, r.From, peer.Message{Kind: peer.KindSurvivor, Group: group, Survivor: &answer})
}

// permit decides whether a host may go on alone; if not, what stands in its way,
// and for LeftBehind in which group.
//
// A host that shows live votes belongs to the cluster as it is now. So a survivor
// whose cluster has grown again is no obstacle to whoever outlives it, and a host
// that was given up stays out.
func (m *Machine) permit(now time.Duration, c *cluster, r *Received, ask *peer.Survive) (peer.Survivor, id.Group) {
	if len(r.Others) > 0 {
		c.watch = watch{}
		return peer.Survivor{Permission: peer.OtherLives, Directory: r.Others[0].Directory, Dnode: r.Others[0].Dnode}, 0
	}
	if !c.watch.over(now, r.From, m.cfg.Watch) {
		return peer.Survivor{Permission: peer.AskAgain}, 0
	}
	if ask.OthersLost || c.permitted(r.From) {
		return peer.Survivor{Permission: peer.Permitted}, 0
	}
	dead := slices.IndexFunc(ask.Seats, func(s peer.Seat) bool {
		rep := c.groups[s.Group][s.Replica]
		return rep == nil || rep.Retired || rep.Tainted // a tainted record may have forgotten a survivor
	})
	s := c.survivor
	switch {
	case dead < 0 && (len(ask.Seats) > 0 || s.Directory.IsZero()):
		return peer.Survivor{Permission: peer.Permitted}, 0
	case !s.Directory.IsZero() && s.Directory != r.From:
		return peer.Survivor{Permission: peer.OtherWentOn, Directory: s.Directory, Dnode: s.Dnode, At: s.At}, 0
	case dead < 0: // it went on alone, and others have joined it since
		return peer.Survivor{Permission: peer.LeftBehind}, 0
	}
	return peer.Survivor{Permission: peer.LeftBehind}, ask.Seats[dead].Group
}

// next returns who goes on alone after s: r.From, perhaps again.
func (s Survivor) next(r *Received, ask *peer.Survive) Survivor {
	n := Survivor{Cluster: r.Cluster, Directory: r.From, Dnode: ask.Dnode, At: ask.At}
	switch {
	case s.Directory == r.From:
		n.Over = s.Over
	case ask.OthersLost:
		n.Over = s.Directory
	}
	return n
}

// permitted reports whether a directory has permission already: it was interrupted, or
// did not hear the answer.
func (c *cluster) permitted(directory id.UUID) bool {
	return c.survivor.Directory == directory && !c.survivor.Grown
}

// note enters a survivor into the Write under way. Permission that somebody else was
// given, and was not told yet, is void.
func (m *Machine) note(c *cluster, s Survivor) {
	m.forgetAnswers(&c.owed)
	m.survivors = slices.DeleteFunc(m.survivors, func(x Survivor) bool { return x.Cluster == c.id })
	m.survivors = append(m.survivors, s)
	c.survivor, c.due, m.write = s, m.handed+1, true
}

// grown notes that a replica is enrolled, by whoever leads the cluster now.
func (m *Machine) grown(c *cluster) {
	if s := c.survivor; !s.Directory.IsZero() && !s.Grown {
		s.Grown = true
		m.note(c, s)
	}
}

// retireAll turns every record of a cluster into a tombstone. There are no more
// records than before, so that needs no room.
func (m *Machine) retireAll(c *cluster) {
	for _, g := range slices.Sorted(maps.Keys(c.groups)) {
		for _, r := range slices.Sorted(maps.Keys(c.groups[g])) {
			if rep := c.groups[g][r]; !rep.Retired {
				m.leaveTombstone(c, rep)
			}
		}
	}
}

// maxTools bounds the processes of tnode recover that are remembered.
const maxTools = 64

// noteTool remembers that a process is tnode recover: nobody else asks for
// positions.
func (m *Machine) noteTool(r *Received) {
	c := m.clusters[r.Cluster]
	if c == nil {
		return
	}
	if c.tools == nil || len(c.tools) >= maxTools {
		c.tools = make(map[id.UUID]uint64)
	}
	c.tools[r.From] = r.Process
}

// isTool reports whether a process is tnode recover. Before there was KindSurvive
// it had the replicas retired and took that for permission. A host that serves retires
// replicas, too, and may.
func (m *Machine) isTool(r *Received) bool {
	c := m.clusters[r.Cluster]
	if c == nil {
		return false
	}
	process, is := c.tools[r.From]
	return is && process == r.Process
}
