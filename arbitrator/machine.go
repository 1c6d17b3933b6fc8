package arbitrator

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file has the Machine and its Step, which dispatches messages to the vote records and
// collects their changes into at most one Write. A feed is a message with a leader's log positions.
// A lease is a short time after a leader's message in which other candidates get no vote. Hosts and
// arbitrators are identified by the UUIDs of their data directories. Rules such as R26 are in
// docs/internals/quorum.md.
//
// A vote record is all that the arbitrator stores as a member of one Raft group: its term, its vote
// and the last log position. The group counts it as a replica, so its type is named replica.
//
//	enrolled ──▶ votes ── lost acknowledged state ──▶ tainted: never votes again
//	               └───── removed from its group ──▶ retired: only a tombstone remains

// Machine decides which state the arbitrator stores and how it responds. It reads no clock, starts
// no goroutine and does no I/O. Its owner calls Step and performs the effects in order. It is not
// safe for concurrent use.
//
// Invariant: no vote or acknowledgement is sent before the last Write of its record is durable, so a
// crash cannot lose it. Other responses wait at least until the record's term and vote are durable.
type Machine struct {
	cfg      Config
	self     id.UUID
	clusters map[id.Cluster]*cluster
	counts   Counts
	step     uint64 // number of the current Step
	common   int    // bytes used of the shared budget (budget.go)

	lastWrite uint64           // Seq of the last Write emitted
	durable   uint64           // Seq of the last Write known to be durable; hosts use it to detect a restored disk
	waiting   []queuedResponse // responses that wait for a Write, oldest first
	speed     syncTimer        // how long Writes take
	probes    pendingResponses // to clusters without records

	// Changes for the next Write.
	dirty      []*replica    // changed records; a new commit index alone waits here for a later Write
	removed    []Key         // records to delete
	write      bool          // this Step must emit a Write
	deferred   bool          // a pulse or a probe waits for a Write
	deferUntil time.Duration // earliest time of a Write that holds only those

	survivors []Survivor // hosts that were just allowed to continue alone (tnode recover)
	stale     bool       // a known cluster has reported this directory as stale
	sends     []Send
	sendIndex map[recipient]int // position in sends
	reports   []Report
}

// Counts holds the machine's record counts, and its counters since startup.
type Counts struct {
	// Stored records.
	Clusters int `json:"clusters"`
	Voting   int `json:"clusters_voting"` // clusters with a live record
	Replicas int `json:"replicas"`        // live
	Retired  int `json:"retired"`
	Tainted  int `json:"tainted"`

	Votes      uint64 `json:"votes"`        // votes and pre-votes considered
	Leased     uint64 `json:"votes_leased"` // vote requests ignored because of a lease (R26)
	Heartbeats uint64 `json:"heartbeats"`
	Feeds      uint64 `json:"position_updates"`
	Superseded uint64 `json:"position_updates_superseded"` // dropped for a newer one in the same batch (R12)
	Refusals   uint64 `json:"refusals"`
	Dropped    uint64 `json:"responses_dropped"` // responses dropped because maxPendingResponses was reached
}

// cluster is the machine's state for one cluster.
type cluster struct {
	id      id.Cluster
	groups  map[id.Group][]*replica
	live    int        // records that are not retired
	retired int        // tombstones
	dropped []id.Group // groups that have only tombstones, sorted
	bytes   int        // budget charged for all records
	full    bool       // a refusal for lack of capacity has been logged
	// election is the election timeout that the cluster's hosts last reported.
	election time.Duration
	// forgotten holds the range tombstone, if any (forget.go). A crash can leave more than one.
	forgotten    []*replica
	lastFailover time.Duration // for status output; zero: none since this process started

	pendingResponses // pending responses to forced recovery requests
	probes           pendingResponses
	survivor         Survivor // zero: there was never a forced recovery
	recoveryWait     recoveryWait
}

// replica is a Record with its in-memory state.
type replica struct {
	Record                         // the stored part: Key, Term, Vote and the log positions
	leaseUntil       time.Duration // end of the leader's lease (R26); zero: none
	leaseFrom        id.UUID       // the host of the most recent leader
	activity         activity      // recent messages, for status output
	pendingResponses               // provides due, the Write that responses wait for, and numPending
	termDue          uint64        // Seq of the last Write that changes Term or Vote
	inDirty          bool          // listed in Machine.dirty
	changed          change        // set by a handler, and reset by queueChanges
	newest           newestFeed    // older feeds in the same Step are skipped
	reported         peer.Refusal  // the last refusal that was logged
}

// newestFeed names the newest feed for a record among the events of one Step.
type newestFeed struct {
	step uint64 // the other fields are valid only if this equals Machine.step
	term id.Term
	seq  uint64
}

// after reports whether n is newer than f.
func (n newestFeed) after(f *peer.Feed) bool {
	return n.term > f.Term || n.term == f.Term && n.seq > f.Seq
}

// change describes how a record differs from its stored version.
type change uint8

const (
	unchanged change = iota
	syncLater        // only the commit index: deferred to the next Write (R25, step 6)
	syncSoon         // a pulse: responses wait for the Write, which may wait for Config.PulseDelay
	mustSync         // log: votes and acknowledgements wait for the Write
	newTerm          // term or vote: all responses wait for the Write
)

// NewMachine returns a machine for directory self, initialized with the durable records and
// survivors of its store. generation is the Seq of the last Write, or zero if there was none.
func NewMachine(cfg Config, self id.UUID, generation uint64, records []Record, survivors ...Survivor) *Machine {
	m := &Machine{
		cfg: cfg, self: self, lastWrite: generation, durable: generation, sendIndex: make(map[recipient]int),
		clusters: make(map[id.Cluster]*cluster),
	}
	for _, rec := range records {
		m.add(m.cluster(rec.Cluster), &replica{Record: rec})
	}
	for _, s := range survivors {
		m.cluster(s.Cluster).survivor = s
	}
	return m
}

// Step processes events in order and returns the resulting effects. now is a monotonic time.
func (m *Machine) Step(now time.Duration, events []Event) []Effect {
	m.step++
	m.findNewestFeeds(events)

	for _, e := range events {
		switch e := e.(type) {
		case Synced:
			m.synced(now, e.Seq)
		case RolledBack:
			m.rolledBack(e.Cluster)
		case Received:
			for i := range e.Messages {
				m.receive(now, &e, &e.Messages[i])
			}
		}
	}

	// Pulses and probes share any Write that is needed anyway. On their own, they get at most one Write per
	// PulseDelay (R19).
	deferredDue := m.deferred && now >= m.deferUntil
	if m.write || deferredDue {
		m.write, m.deferred, m.deferUntil = true, false, now+m.cfg.PulseDelay
	}

	effects := m.takeEffects()
	m.speed.start(now, m.lastWrite, m.durable)
	return effects
}

// Deadline returns the time at which Step must be called even without events, if there is one.
func (m *Machine) Deadline() (at time.Duration, ok bool) { return m.deferUntil, m.deferred }

// receive handles one message.
func (m *Machine) receive(now time.Duration, r *Received, msg *peer.Message) {
	switch msg.Kind {
	case peer.KindPing:
		m.handlePing(r, msg)
	case peer.KindProbe:
		m.handleProbe(r, msg)
	case peer.KindHostHeartbeat:
		m.handleHostHeartbeat(now, r, msg)
	case peer.KindGoodbye:
		m.handleGoodbye(r.Cluster, r.From)
	case peer.KindEnroll, peer.KindRetire:
		if msg.Enroll != nil && msg.Group != 0 && isValidReplicaID(msg.To) {
			m.enroll(r, msg)
		}
	case peer.KindRecoveryRequest:
		if msg.RecoveryRequest != nil && !r.ClusterLimit {
			m.handleRecovery(now, r, msg.RecoveryRequest)
		}
	case peer.KindPosition:
		if rep := m.identify(r, msg); rep != nil {
			m.respond(rep, r.From, peer.Message{
				Kind: peer.KindPosition, Group: msg.Group, From: msg.To, To: msg.From, Term: rep.termAt(rep.Last), Index: rep.Last,
			})
		}
	case peer.KindRaft, peer.KindFeed:
		if !isValidReplicaID(msg.From) || msg.From == msg.To || (msg.Kind == peer.KindFeed) != (msg.Feed != nil) {
			return
		}

		rep := m.identify(r, msg)
		switch {
		case rep == nil:
		case msg.Kind == peer.KindFeed:
			m.handleFeed(now, rep, r.From, msg)
		default:
			m.handleRaft(now, rep, r.From, msg)
		}
	}
}

// findNewestFeeds marks the newest feed for each record among events, so that older ones can be
// skipped (R12).
func (m *Machine) findNewestFeeds(events []Event) {
	for _, e := range events {
		r, ok := e.(Received)
		if !ok {
			continue
		}

		for i := range r.Messages {
			msg := &r.Messages[i]
			if msg.Feed == nil {
				continue
			}
			rep := m.lookup(Key{r.Cluster, msg.Group, msg.To})
			if rep == nil {
				continue
			}
			if rep.newest.step != m.step || !rep.newest.after(msg.Feed) {
				rep.newest = newestFeed{m.step, msg.Feed.Term, msg.Feed.Seq}
			}
		}
	}
}

// maxElectionTimeout caps the election timeout that a cluster may report. It equals the maximum that
// hosts can be configured with.
const maxElectionTimeout = time.Minute

// leaseDuration returns the duration of a leader lease in cluster c: eight tenths of the election
// timeout, so that the lease has expired when a follower campaigns (R26).
func (m *Machine) leaseDuration(c id.Cluster) time.Duration { return m.electionTimeout(c) * 8 / 10 }

func (m *Machine) electionTimeout(c id.Cluster) time.Duration {
	if cl := m.clusters[c]; cl != nil && cl.election > 0 {
		return cl.election
	}
	return m.cfg.Election
}

// setLease grants or ends a lease, as requested by the leader of the current term. Leases are not
// stored: losing one may cost an election, but never data (R26).
func (r *replica) setLease(now, length time.Duration, from id.UUID, wanted bool) {
	r.leaseFrom = from
	r.leaseUntil = 0
	if wanted {
		r.leaseUntil = now + length
	}
}

// handleGoodbye ends the leases of a host that has stopped, so that its groups can elect a new leader
// immediately (R32).
func (m *Machine) handleGoodbye(c id.Cluster, from id.UUID) {
	if m.clusters[c] == nil {
		return
	}
	for _, replicas := range m.clusters[c].groups {
		for _, rep := range replicas {
			if rep.leaseFrom == from {
				rep.leaseUntil = 0
			}
		}
	}
}

// taint permanently disables a record that is behind its own acknowledgements. The mnode then
// replaces the replica (R25, R23).
func (m *Machine) taint(rep *replica, args ...any) {
	m.markTainted(rep)
	m.report(true, "vote record has lost acknowledged state: replace this replica", rep.Key, args...)
}

func (m *Machine) markTainted(rep *replica) {
	m.counts.Tainted++
	rep.Tainted, rep.changed = true, mustSync
	m.queueChanges(rep, nil)
}

// rolledBack taints all live records of a cluster that has found this directory stale. Any of them
// may have lost state, and the host that detected this may be down at the next election (R30).
// Other clusters are unaffected until one of their own hosts reports the same.
func (m *Machine) rolledBack(c id.Cluster) {
	cl := m.clusters[c]
	if cl == nil {
		return
	}
	m.stale = true

	ended := 0
	for _, g := range slices.Sorted(maps.Keys(cl.groups)) {
		for _, rep := range cl.groups[g] {
			if !rep.Tainted && !rep.Retired {
				m.markTainted(rep)
				ended++
			}
		}
	}

	if ended > 0 {
		m.reports = append(m.reports, Report{
			Message: "data directory is stale: voting disabled for the cluster",
			Args:    []any{"cluster", uint64(c), "records", ended}, IsError: true,
		})
	}
}

// CanReinitialize reports whether this directory is stale and has no record left that can vote, in any
// cluster. It can then be reinitialized without loss.
func (m *Machine) CanReinitialize() bool {
	if !m.stale {
		return false
	}

	for _, cl := range m.clusters {
		for _, g := range cl.groups {
			for _, rep := range g {
				if !rep.Tainted && !rep.Retired {
					return false
				}
			}
		}
	}
	return true
}

// queueChanges queues the changes to rep for the next Write. A non-nil err, from replica.run, taints the
// record instead (R5).
func (m *Machine) queueChanges(rep *replica, err error) {
	if err != nil {
		m.taint(rep, "err", err)
		return
	}
	if rep.changed == unchanged {
		return
	}

	rep.trimRuns(m.cfg.Runs) // a run is a range of log entries with the same term
	if !rep.inDirty {
		rep.inDirty = true
		m.dirty = append(m.dirty, rep)
	}

	switch rep.changed {
	case syncSoon:
		rep.due, m.deferred = m.lastWrite+1, true
	case mustSync:
		rep.due, m.write = m.lastWrite+1, true
	case newTerm:
		rep.due, m.write = m.lastWrite+1, true
		rep.termDue = rep.due
	}
	rep.changed = unchanged
}

// report emits a log message about one record.
func (m *Machine) report(isError bool, msg string, k Key, args ...any) {
	args = append([]any{"cluster", uint64(k.Cluster), "group", uint32(k.Group), "replica", uint64(k.Replica)}, args...)
	m.reports = append(m.reports, Report{Message: msg, Args: args, IsError: isError})
}

// takeEffects returns the effects collected during this Step.
func (m *Machine) takeEffects() []Effect {
	out := make([]Effect, 0, 1+len(m.sends)+len(m.reports))
	if m.write {
		m.lastWrite++
		w := Write{Seq: m.lastWrite, Survivors: m.survivors, Records: make([]Record, len(m.dirty)), Removed: m.removed}
		for i, rep := range m.dirty {
			w.Records[i], rep.inDirty = rep.Record, false
		}
		out = append(out, w)
		m.dirty, m.removed, m.survivors, m.write = m.dirty[:0], nil, nil, false
	}

	for _, s := range m.sends {
		out = append(out, s)
		delete(m.sendIndex, recipient{s.Cluster, s.To})
	}
	clear(m.sends) // release the messages

	for _, r := range m.reports {
		out = append(out, r)
	}
	m.sends, m.reports = m.sends[:0], nil
	return out
}

// Generation returns the Seq of the last Write known to be durable (R30).
func (m *Machine) Generation() uint64 { return m.durable }

// Counts returns the current record counts and counters.
func (m *Machine) Counts() Counts {
	c := m.counts
	for _, cl := range m.clusters {
		if len(cl.groups) > 0 || len(cl.forgotten) == 0 {
			c.Clusters++
		}
		if cl.live > 0 {
			c.Voting++
		}
		c.Replicas += cl.live
		c.Retired += cl.retired
	}
	return c
}

// ClusterCounts returns how many records of one cluster are live, retired and
// tainted.
func (m *Machine) ClusterCounts(c id.Cluster) (live, retired, tainted int) {
	cl := m.clusters[c]
	if cl == nil {
		return 0, 0, 0
	}
	for _, replicas := range cl.groups {
		for _, rep := range replicas {
			if rep.Tainted {
				tainted++
			}
		}
	}
	return cl.live, cl.retired, tainted
}
