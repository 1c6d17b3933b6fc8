package main

import (
	"crypto/rand"
	"fmt"
	"io"
	randv2 "math/rand/v2"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// clusterID is the one cluster of every run.
const clusterID id.Cluster = 7

// cluster is one run: some boxes, the network between them, the clients, and the
// checker that looks at all of it. Everything in it happens in one goroutine.
type cluster struct {
	timeline
	seed uint64
	rng  *randv2.Rand
	conf core.Config

	net    *network
	hosts  []*host
	arbs   []*witness
	groups []*group
	load   load
	wire   bool            // frames are encoded and decoded
	skewed bool            // clocks on walls differ, and step
	gaps   []time.Duration // that a script looked at
	away   time.Duration   // how much longer the arbitrator's answers take than those of the others

	holdLeap   id.Index // see heldAfter; zero: no log is held
	holdBudget uint64   // bytes; zero: no bound

	copiesOffered, copiesBegun, copiesInstalled int           // of states, from host to host
	pieceTakes                                  time.Duration // of a copy, at most

	hash        uint64    // of everything that happened, in order
	trace       io.Writer // nil: off
	directories uint64    // made so far
}

// violation is the panic that ends a run in which something that must never
// happen did.
type violation struct {
	rule string // "I1", "R10", ...
	text string
}

func newCluster(seed uint64, trace io.Writer) *cluster {
	cl := &cluster{
		seed: seed, rng: randv2.New(randv2.NewPCG(seed, 0x9E3779B97F4A7C15)),
		conf: core.DefaultConfig(), pieceTakes: 15 * time.Millisecond,
		hash: 14695981039346656037, trace: trace,
	}
	cl.net = newNetwork(cl)
	cl.wire = seed%8 == 3
	cl.skewed = cl.chance(0.5)
	if cl.chance(0.4) {
		cl.conf.KeepForReplicaBytes = 64 << cl.pick(7) // so that copies are frequent
		// Without that time one copy may follow the other.
		cl.conf.ReturnWithin = time.Duration(seed%2) * 500 * time.Millisecond
	}
	return cl
}

// seedLibraries makes the Raft library's election time-outs depend on seed: it
// draws them from crypto/rand.Reader. It returns what undoes it.
func seedLibraries(seed uint64) (undo func()) {
	was := rand.Reader
	var key [32]byte
	for i := range 8 {
		key[i] = byte(seed >> (8 * i))
	}
	rand.Reader = randv2.NewChaCha8(key)
	return func() { rand.Reader = was }
}

// ---- chance ----

func (cl *cluster) chance(p float64) bool { return cl.rng.Float64() < p }

func (cl *cluster) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(cl.rng.Int64N(int64(hi-lo)+1))
}

func (cl *cluster) pick(n int) int { return cl.rng.IntN(n) }

// directory makes the identity of a new data directory.
func (cl *cluster) directory(name string) id.UUID {
	cl.directories++
	var u id.UUID
	u[0], u[1], u[15] = byte(cl.rng.Uint32()), name[0], byte(cl.directories)
	return u
}

// ---- time ----

// run lets d pass; nothing, if d is not positive.
func (cl *cluster) run(d time.Duration) {
	end := cl.now + max(d, 0)
	for {
		m, ok := cl.next(end)
		if !ok {
			return
		}
		if !m.void() {
			m.do()
		}
	}
}

// until lets time pass until ok holds, at most d, and reports whether it does.
// It looks every 5 ms.
func (cl *cluster) until(d time.Duration, ok func() bool) bool {
	for end := cl.now + d; cl.now < end; cl.run(5 * time.Millisecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

// closely is until, looking every 10 us.
func (cl *cluster) closely(d time.Duration, ok func() bool) bool {
	for end := cl.now + d; cl.now < end; cl.run(10 * time.Microsecond) {
		if ok() {
			return true
		}
	}
	return ok()
}

// ---- what happened ----

// fold adds to the hash of the run, which is equal for equal seeds.
func (cl *cluster) fold(xs ...uint64) {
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

// fail ends the run: rule was broken.
func (cl *cluster) fail(rule, format string, args ...any) {
	v := violation{rule, fmt.Sprintf(format, args...)}
	cl.tracef("VIOLATION %s: %s", v.rule, v.text)
	panic(v)
}

// box is what a host and an arbitrator have in common: an address, a process
// that lives, freezes and dies, and a directory.
type box struct {
	cluster *cluster
	name    string
	at      int     // its place in the network
	number  id.Host // zero: an arbitrator
	uuid    id.UUID
	former  []id.UUID // of directories that were wiped: a call for one reaches this box
	witness bool
	up      bool
	paused  bool
	life    uint64 // counts starts and deaths: what an earlier life has set going is void
	dialing map[int]bool
	linked  func(to *box, state peer.LinkState)

	// The admission of a handshake (R42).
	lineage   func() peer.Lineage
	verifies  func(other *box, l peer.Lineage) error
	refusedBy func(other *box, why error)
	heardOf   func(from peer.Remote, sequence uint64)
	told      uint64 // how far others were told that the log has come
	copied    bool   // the directory is a copy, or has one that runs
}

func (cl *cluster) box(name string, isWitness bool) box {
	b := box{cluster: cl, name: name, witness: isWitness, uuid: cl.directory(name), dialing: map[int]bool{}}
	if !isWitness {
		b.number = id.Host(len(cl.hosts) + 1)
	}
	return b
}

// later has do called d from now unless the process has died meanwhile.
func (b *box) later(d time.Duration, do func()) {
	b.cluster.put(d, moment{do: do, of: b, life: b.life})
}

// dialAll connects a box that has just come up.
func (b *box) dialAll() {
	for _, o := range b.cluster.net.boxes {
		b.cluster.net.dialSoon(b, o)
	}
}

// remote is what the other side of a connection knows of b.
func (b *box) remote() peer.Remote {
	return peer.Remote{Cluster: clusterID, UUID: b.uuid, Host: b.number, Addr: b.name, Start: b.lineage().Start}
}

func (b *box) String() string { return b.name }
