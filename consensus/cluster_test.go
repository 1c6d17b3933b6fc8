package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

var arbUUID = id.UUID{0xee}

const clusterID = id.Cluster(7)

// cluster is a few hosts and an arbitrator in one process, with a perfect network.
type cluster struct {
	mu             sync.Mutex
	hosts          map[id.UUID]*testHost
	arb            *arbitrator.Machine
	arbitratorDown atomic.Bool              // messages to the arbitrator are dropped
	isolated       atomic.Pointer[testHost] // messages from and to this host are dropped
	start          time.Time
	conf           Config
	bulkDelay      atomic.Int64 // extra latency of Bulk messages, in nanoseconds
}

// testHost is one Host with its log and state machine.
type testHost struct {
	*Host
	cluster *cluster
	uuid    id.UUID
	log     *lockedLog
	list    *listMachine
	stop    context.CancelFunc
	done    chan struct{}
}

// lockedLog is a waltest.MemoryLog with a lock. Its writes become durable after 100 µs.
type lockedLog struct {
	mu   sync.Mutex
	mem  *waltest.MemoryLog
	host *Host
}

func (l *lockedLog) Append(seq uint64, ops []wal.Op) {
	l.mu.Lock()
	l.mem.Do(ops)
	l.mu.Unlock()
	time.AfterFunc(100*time.Microsecond, func() { l.host.Durable(seq) })
}

func (l *lockedLog) Groups() []wal.GroupState {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mem.Groups()
}

func (l *lockedLog) Entries(g id.Group, lo, hi id.Index, n uint64) ([]wal.Entry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mem.Entries(g, lo, hi, n)
}

func (l *lockedLog) Term(g id.Group, i id.Index) (id.Term, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mem.Term(g, i)
}

func (l *lockedLog) CompactableIndex(g id.Group, keepBytes uint64) id.Index {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mem.CompactableIndex(g, keepBytes)
}

func (l *lockedLog) DamagedIndex(g id.Group) id.Index { return l.mem.DamagedIndex(g) }

func (l *lockedLog) Pinned(g id.Group, after id.Index) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mem.Pinned(g, after)
}

// listMachine is a state machine that appends each entry to a list and returns the list's length.
type listMachine struct {
	mu      sync.Mutex
	applied []string
	index   id.Index
	leading bool
	closed  bool
	fail    error
	disk    *fakeDisk
}

func (m *listMachine) Apply(entries []Entry) ([]any, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fail != nil {
		return nil, m.fail
	}
	var results []any
	for _, e := range entries {
		m.applied = append(m.applied, string(e.Data))
		m.index = e.Index
		results = append(results, len(m.applied))
	}
	return results, nil
}

func (m *listMachine) Applied() id.Index {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index
}

func (m *listMachine) Checkpoint(context.Context) (id.Index, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.disk != nil {
		m.disk.save(m.index, m.applied)
	}
	return m.index, nil
}

func (m *listMachine) LeaderChanged(_ id.Term, _ id.UUID, self bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leading = self
}

func (m *listMachine) Close() error { m.closed = true; return nil }

func (m *listMachine) list() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.applied)
}

// newCluster returns a cluster without hosts. Hosts that still run when the test ends are stopped.
func newCluster(t *testing.T) *cluster {
	cl := &cluster{hosts: map[id.UUID]*testHost{}, arb: arbitrator.NewMachine(arbitrator.DefaultConfig(), arbUUID, 0, nil), start: time.Now(), conf: DefaultConfig()}
	t.Cleanup(func() {
		for _, r := range cl.hosts {
			r.stop()
			<-r.done
		}
	})
	return cl
}

// newPair returns a cluster of two hosts that replicate group 2.
func newPair(t *testing.T) (cl *cluster, master, other *testHost) {
	t.Helper()
	cl = newCluster(t)
	master, other = cl.pair(t, cl.add('a'), cl.add('b'))
	return cl, master, other
}

func (cl *cluster) add(name byte) *testHost {
	return cl.startHost(id.UUID{name}, waltest.NewMemoryLog(), newFakeDisk())
}

// startHost starts a host on the given WAL and disk, which may come from an earlier host.
func (cl *cluster) startHost(u id.UUID, mem *waltest.MemoryLog, s *fakeDisk) *testHost {
	r := &testHost{cluster: cl, uuid: u, log: &lockedLog{mem: mem}, list: s.open(mem)}
	r.Host = New(cl.conf, r.uuid, Log{r.log, r.log}, r, slog.New(slog.DiscardHandler))
	r.log.host = r.Host
	ctx, stop := context.WithCancel(context.Background())
	r.stop, r.done = stop, make(chan struct{})
	cl.mu.Lock()
	cl.hosts[r.uuid] = r
	cl.mu.Unlock()
	go func() { _ = r.Run(ctx); close(r.done) }() // ends with ctx
	return r
}

// Send implements Transport.
func (r *testHost) Send(to id.UUID, class peer.Class, msgs []peer.Message) bool {
	cl := r.cluster
	cl.mu.Lock()
	defer cl.mu.Unlock()
	if alone := cl.isolated.Load(); alone != nil && (alone == r || alone.uuid == to) {
		return true
	}
	if to == arbUUID {
		cl.sendToArbitrator(r, msgs)
	} else if h := cl.hosts[to]; h != nil {
		delay := 50 * time.Microsecond
		if class == peer.Bulk {
			delay += time.Duration(cl.bulkDelay.Load())
		}
		time.AfterFunc(delay, func() { h.Receive(peer.Remote{Role: peer.Member, UUID: r.uuid}, msgs) })
	}
	return true
}

func (cl *cluster) sendToArbitrator(from *testHost, msgs []peer.Message) {
	if cl.arbitratorDown.Load() {
		return
	}
	events := []arbitrator.Event{arbitrator.Received{Cluster: clusterID, From: from.uuid, To: arbUUID, Messages: msgs}}
	for len(events) > 0 {
		effects := cl.arb.Step(time.Since(cl.start), events)
		events = nil
		for _, e := range effects {
			switch e := e.(type) {
			case arbitrator.Write:
				events = append(events, arbitrator.Synced{Seq: e.Seq})
			case arbitrator.Send:
				if to := cl.hosts[e.To]; to != nil {
					time.AfterFunc(50*time.Microsecond, func() { to.Receive(peer.Remote{Role: peer.Arbitrator, UUID: arbUUID}, e.Messages) })
				}
			}
		}
	}
}

// kill stops a host without a goodbye, and reports LinkRefused to the other hosts.
func (cl *cluster) kill(r *testHost) {
	r.stop()
	<-r.done
	cl.mu.Lock()
	delete(cl.hosts, r.uuid)
	rest := make([]*testHost, 0, len(cl.hosts))
	for _, h := range cl.hosts {
		rest = append(rest, h)
	}
	cl.mu.Unlock()
	for _, h := range rest {
		h.LinkChanged(peer.Remote{Role: peer.Member, UUID: r.uuid, Host: 1, Level: level.Newest}, peer.LinkRefused)
	}
}

// pair creates group 2 on two hosts and returns the leader and the follower.
func (cl *cluster) pair(t *testing.T, a, b *testHost) (master, other *testHost) {
	t.Helper()
	ctx := t.Context()
	members := []Member{{Replica: 1, UUID: a.uuid}, {Replica: 2, UUID: b.uuid}, {Replica: 3, UUID: arbUUID, Witness: true}}
	if err := a.Enroll(ctx, 2, 3, arbUUID); err != nil {
		t.Fatal(err)
	}
	for i, r := range []*testHost{a, b} {
		spec := GroupSpec{Group: 2, Replica: id.Replica(i + 1), Members: members}
		if err := r.Create(ctx, spec, r.list); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range []*testHost{a, b} {
		if err := r.Form(ctx, 2); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(5 * time.Second)
	if s, _ := a.Status(2); s.Role == RoleMaster {
		return a, b
	}
	return b, a
}

// Call implements Transport.
func (r *testHost) Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error) {
	r.cluster.mu.Lock()
	h := r.cluster.hosts[to]
	r.cluster.mu.Unlock()
	if h == nil {
		return nil, peer.ErrUnreachable
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := make(chan outcome, 1)
	go func() { // until ctx ends
		b, err := h.Methods()[method](ctx, r.uuid, req)
		out <- outcome{b, err}
	}()
	select {
	case o := <-out:
		return o.result.([]byte), o.err
	case <-h.done:
		return nil, peer.ErrBroken
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// restart starts a killed host again and attaches group 2.
func (cl *cluster) restart(t *testing.T, r *testHost) *testHost {
	t.Helper()
	n := cl.startHost(r.uuid, r.log.mem, r.list.disk)
	cl.mu.Lock()
	var others []*testHost
	for _, h := range cl.hosts {
		if h != n {
			others = append(others, h)
		}
	}
	cl.mu.Unlock()
	for _, h := range others {
		h.LinkChanged(peer.Remote{Role: peer.Member, UUID: n.uuid, Host: 1, Level: level.Newest}, peer.LinkUp)
		n.LinkChanged(peer.Remote{Role: peer.Member, UUID: h.uuid, Host: 1, Level: level.Newest}, peer.LinkUp)
	}
	if err := n.Attach(t.Context(), 2, n.list); err != nil {
		t.Fatal(err)
	}

	s, _ := n.Status(2)
	for _, m := range s.Members {
		if !m.Witness && !slices.ContainsFunc(append(others, n), func(h *testHost) bool { return h.uuid == m.UUID }) {
			n.LinkChanged(peer.Remote{UUID: m.UUID}, peer.LinkUnreachable)
		}
	}
	return n
}

// laggingPair creates a pair of hosts. The second is stopped, and the first has compacted the
// entries that the second lacks.
func (cl *cluster) laggingPair(t *testing.T, entries int) (master, other *testHost) {
	t.Helper()
	cl.conf.KeepForReplicaBytes = 500 // five entries of a waltest.MemoryLog
	a, b := cl.add('a'), cl.add('b')
	master, other = cl.pair(t, a, b)
	cl.kill(other)
	for i := range entries {
		if _, err := master.Propose(t.Context(), 2, fmt.Append(nil, "value ", i)); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(2 * checkpointInterval)
	if start := master.log.Groups()[0].Start.Index; start < id.Index(entries/2) {
		t.Fatalf("the log starts after %d, so no snapshot is needed", start)
	}
	return master, other
}

func (cl *cluster) shutDown(t *testing.T, hosts ...*testHost) {
	t.Helper()
	for _, h := range hosts {
		cl.kill(h)
		if n := h.list.disk.opened.Load(); n != 0 {
			t.Errorf("%d snapshots were left open", n)
		}
	}
}

// waitClosed waits up to a minute for c to be closed.
func waitClosed(t *testing.T, c <-chan struct{}) {
	t.Helper()
	select {
	case <-c:
	case <-time.After(time.Minute):
		t.Fatal("the snapshot transfer did not get there within a minute")
	}
}

func wantSameLists(t *testing.T, a, b *testHost) {
	t.Helper()
	if x, y := a.list.list(), b.list.list(); !slices.Equal(x, y) {
		t.Errorf("%d values on one host, %d on the other", len(x), len(y))
	}
}
