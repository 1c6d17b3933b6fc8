package main

import (
	"crypto/rand"
	"fmt"
	"io"
	randv2 "math/rand/v2"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// clusterID is the cluster ID in every run.
const clusterID id.Cluster = 7

// cluster is the state of one run: the boxes, the network between them, the clients and the
// checker. It is used by a single goroutine.
type cluster struct {
	timeline
	seed uint64
	rng  *randv2.Rand
	conf core.Config

	net             *network
	hosts           []*host
	arbs            []*witness
	groups          []*group
	master          *master // nil unless the real planner chooses the members
	load            load
	shareHeartbeats bool            // of the next Placement
	wire            bool            // frames are encoded and decoded
	skewed          bool            // wall clocks differ and jump
	gaps            []time.Duration // the gaps that wantGap has checked
	witnessRTT      time.Duration   // extra round-trip time to the arbitrator

	witnessCloned bool // the arbitrator has run twice (scenarios_twin.go)
	witnessLies   bool // an arbitrator sends false messages (scenarios_liar.go)
	diverged      bool // a host has reported a divergence

	pinStep        id.Index // see pinnedAfter; zero disables retention pins
	pinBudgetBytes uint64   // zero means unlimited

	snapshotsOffered, snapshotsStarted, snapshotsInstalled int           // transfers between hosts
	maxChunkDelay                                          time.Duration // longest delay per snapshot chunk

	messagesSent int // limited by maxMessagesSent

	hash        uint64    // hash of all events, in order
	trace       io.Writer // nil disables tracing
	directories uint64    // number of directories created
}

// violation is the panic value that ends a run when an invariant or rule is broken.
type violation struct {
	rule string // "I1", "R10", ...
	text string
}

// usesDefaultTimeout reports whether a seed runs with the default failover timeout, which is the
// shortest. The other seeds use the longest.
func usesDefaultTimeout(seed uint64) bool { return seed%7 < 4 }

func newCluster(seed uint64, trace io.Writer) *cluster {
	cl := &cluster{
		seed: seed, rng: randv2.New(randv2.NewPCG(seed, 0x9E3779B97F4A7C15)),
		conf: core.DefaultConfig(), maxChunkDelay: 15 * time.Millisecond,
		hash: 14695981039346656037, trace: trace,
	}
	cl.net = newNetwork(cl)
	cl.wire = seed%8 == 3
	if !usesDefaultTimeout(seed) {
		cl.conf.FailoverAfter = cl.electionTimeout()
	}
	cl.skewed = cl.chance(0.5)
	if cl.chance(0.4) {
		cl.conf.KeepForReplicaBytes = 64 << cl.pick(7) // makes snapshots frequent
		// With a CatchUpTimeout of zero, one snapshot may directly follow another.
		cl.conf.CatchUpTimeout = time.Duration(seed%2) * 500 * time.Millisecond
	}
	return cl
}

// seedLibraries makes the Raft library's election timeouts depend on seed by replacing
// crypto/rand.Reader, from which it draws them. It returns a function that restores the reader.
func seedLibraries(seed uint64) (undo func()) {
	was := rand.Reader
	var key [32]byte
	for i := range 8 {
		key[i] = byte(seed >> (8 * i))
	}
	rand.Reader = randv2.NewChaCha8(key)
	return func() { rand.Reader = was }
}

// ---- randomness ----

func (cl *cluster) chance(p float64) bool { return cl.rng.Float64() < p }

func (cl *cluster) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(cl.rng.Int64N(int64(hi-lo)+1))
}

func (cl *cluster) pick(n int) int { return cl.rng.IntN(n) }

// newDirectoryID returns the identity of a new data directory.
func (cl *cluster) newDirectoryID(name string) id.UUID {
	cl.directories++
	var u id.UUID
	u[0], u[1], u[15] = byte(cl.rng.Uint32()), name[0], byte(cl.directories)
	return u
}

// ---- time ----

// run advances virtual time by d. Time stands still if d is not positive.
func (cl *cluster) run(d time.Duration) {
	end := cl.now + max(d, 0)
	for {
		m, ok := cl.next(end)
		if !ok {
			return
		}
		if !m.cancelled() {
			m.do()
		}
	}
}

// until advances time until ok returns true, for at most d, and reports whether it did. It polls
// every 5 ms.
func (cl *cluster) until(d time.Duration, ok func() bool) bool {
	for end := cl.now + d; cl.now < end; cl.run(5 * time.Millisecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

// untilPrecise is like until, but polls every 10 us.
func (cl *cluster) untilPrecise(d time.Duration, ok func() bool) bool {
	for end := cl.now + d; cl.now < end; cl.run(10 * time.Microsecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

// ---- tracing and failures ----

// addToHash mixes xs and the current time into the run's hash, which is equal for equal seeds.
func (cl *cluster) addToHash(xs ...uint64) {
	h := cl.hash
	for _, x := range xs {
		h = (h ^ x) * 1099511628211
		h ^= h >> 29
	}
	cl.hash = (h ^ uint64(cl.now)) * 1099511628211
}

func (cl *cluster) tracef(format string, args ...any) {
	if cl.trace != nil {
		fmt.Fprintf(cl.trace, "%12.6f %s\n", cl.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

// fail ends the run with a violation of rule.
func (cl *cluster) fail(rule, format string, args ...any) {
	if cl.witnessCloned && slices.Contains(needHonestWitness, rule) {
		return
	}
	v := violation{rule, fmt.Sprintf(format, args...)}
	cl.tracef("VIOLATION %s: %s", v.rule, v.text)
	panic(v)
}

// box is the part that a host and an arbitrator have in common: an address, a data directory,
// and a process that can run, freeze and die.
type box struct {
	cluster     *cluster
	name        string
	index       int     // position in network.boxes
	number      id.Host // zero for an arbitrator
	uuid        id.UUID
	formerUUIDs []id.UUID // wiped directories; frames for them still reach this box
	witness     bool
	up          bool
	paused      bool
	resumedAt   time.Duration // data hosts only
	incarnation uint64        // incremented at each start and death, which cancels older timers
	poweredOff  bool          // while it is not up: dials time out instead of being refused
	dialing     map[int]bool
	onLink      func(to *box, state peer.LinkState)

	// Handshake admission (R42).
	lineage      func() peer.Lineage
	verifyPeer   func(other *box, l peer.Lineage) error
	onRefused    func(other *box, why error)
	onSequence   func(from peer.Remote, sequence uint64)
	announcedSeq uint64 // the last log sequence announced to peers
	copied       bool   // the directory was restored from a backup, or a clone of it is running
}

func (cl *cluster) box(name string, isWitness bool) box {
	b := box{cluster: cl, name: name, witness: isWitness, uuid: cl.newDirectoryID(name), dialing: map[int]bool{}}
	if !isWitness {
		b.number = id.Host(len(cl.hosts) + 1)
	}
	return b
}

// later calls do after d, unless the process has died by then.
func (b *box) later(d time.Duration, do func()) {
	b.cluster.schedule(d, timer{do: do, owner: b, incarnation: b.incarnation})
}

// dialAll connects a box that has just started to all others.
func (b *box) dialAll() {
	for _, o := range b.cluster.net.boxes {
		b.cluster.net.dialSoon(b, o)
		b.cluster.net.reportFailedDial(b, o)
	}
}

// remote returns b as the other side of a connection sees it.
func (b *box) remote() peer.Remote {
	return peer.Remote{Role: b.role(), Cluster: clusterID, UUID: b.uuid, Host: b.number, Addr: b.name, Start: b.lineage().Start}
}

// role returns what a handshake tells a data host about b.
func (b *box) role() peer.Role {
	if b.witness {
		return peer.Arbitrator
	}
	return peer.Member
}

func (b *box) String() string { return b.name }
