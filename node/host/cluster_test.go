package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

const (
	addrA, addrB, addrC, addrW = "a:6030", "b:6030", "c:6030", "w:6042"
	frameTime                  = 100 * time.Microsecond
	dialTime                   = 10 * time.Millisecond // until a host is connected to the arbitrator
)

// Hashing the password of root would otherwise be half of the work of these tests.
func init() { meta.CheapenHashesForTests() }

// testCluster runs a few hosts and an arbitrator in one synctest bubble. It uses the real consensus,
// WAL, mnode and host code, with a network that can be partitioned and an in-memory disk.
type testCluster struct {
	t   *testing.T
	mu  sync.Mutex
	all map[string]*testHost // by address
	arb *testArbitrator
	cut map[[2]string]bool
}

// testArbitrator is an arbitrator state machine with a simulated network endpoint.
type testArbitrator struct {
	uuid    id.UUID
	up      bool
	machine *arbitrator.Machine
	writes  []arbitrator.Write // all that machine has stored
	start   time.Time
	known   map[string]peer.Identity // end points of hosts that have connected
	site    lookupResponse           // if Known, the response to every lookup: another site with the same addresses
}

// testHost is a simulated machine: a directory, a disk, a network, and the Host that runs there.
type testHost struct {
	cluster *testCluster
	addr    string
	dir     string
	disk    *waltest.Disk
	first   string // firstEp in its configuration
	alias   string // another name of addr
	edit    func(*Config)

	openShard func(Spec) (Shard, error) // for the next start

	mu        sync.Mutex
	dropReply string // the method whose next response is dropped
	up        bool
	uuid      id.UUID
	identity  peer.Identity
	peers     []peer.Peer
	dialled   time.Time // when the arbitrator was added to peers
	handlers  map[string]registered
	*Host
	groups *consensus.Host
	stop   context.CancelFunc
	ended  chan struct{}
	err    error

	losesMnodeFeeds atomic.Bool // the arbitrator receives no log positions of the metadata from it
	diskIsShort     atomic.Bool
}

type registered struct {
	public bool
	run    peer.OpenHandler
}

func newTestCluster(t *testing.T) *testCluster {
	tc := &testCluster{t: t, all: map[string]*testHost{}, cut: map[[2]string]bool{}}
	tc.buildArbitrator(id.UUID{0xee})
	t.TempDir() // registers the directory cleanup first, so that it runs after the hosts stop
	t.Cleanup(tc.stopAll)
	return tc
}

func (tc *testCluster) buildArbitrator(u id.UUID) {
	tc.arb = &testArbitrator{
		uuid: u, up: true, start: time.Now(), known: map[string]peer.Identity{},
		machine: arbitrator.NewMachine(arbitrator.DefaultConfig(), u, 0, nil),
	}
}

// addHost adds a machine to the cluster without starting it.
func (tc *testCluster) addHost(addr string, seed uint64) *testHost {
	h := &testHost{cluster: tc, addr: addr, dir: tc.t.TempDir(), disk: waltest.NewDisk(seed), first: addrA, openShard: openFakeShard}
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.all[addr] = h
	return h
}

// start starts a host from the machine's existing directory and disk.
func (h *testHost) start() {
	t := h.cluster.t
	t.Helper()
	rec, err := record.Open(h.dir)
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	if testing.Verbose() {
		log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("at", h.addr)
	}
	file, err := wal.Open(h.disk, wal.Options{SegmentBytes: 1 << 16})
	if err != nil {
		t.Fatal(err)
	}
	if err := rec.Begin(file.StartSequence()); err != nil {
		t.Fatal(err)
	}
	var groups *consensus.Host
	writer := wal.NewWriter(file, wal.WriterConfig{Done: func(seq uint64) { groups.Durable(seq) }})
	groups = consensus.New(consensus.DefaultConfig(), rec.Identity().UUID, consensus.Log{LogReader: file, Appender: writer}, h, log)
	h.mu.Lock()
	h.uuid, h.identity, h.peers, h.handlers = rec.Identity().UUID, peer.Identity{}, nil, map[string]registered{}
	h.dialled = time.Time{}
	h.mu.Unlock()
	for method, run := range groups.Methods() {
		h.Handle(method, run)
	}
	cfg := Config{
		ReplaceStaleAfter: func() time.Duration { return time.Minute },
		DataDir:           h.dir, EndPoint: h.addr, FirstEP: h.first, SecondEP: addrB, Arbitrator: addrW,
		Interval: time.Second, Version: "test", Cores: 2, Settings: defaultSettings,
		Retention: func() (time.Duration, bool) { return testGrace, h.diskIsShort.Load() },
	}
	if h.edit != nil {
		h.edit(&cfg)
	}
	host, err := New(cfg, rec, h, groups, h.openShard, log)
	if err != nil {
		t.Fatal(err)
	}
	h.HandleAll(callVouchedJoin, func(ctx context.Context, from peer.Remote, body []byte) ([]byte, error) {
		q := joinForward{UUID: from.UUID, Vouched: true}
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, err
		}
		return host.forwardJoin(ctx, q)
	})
	ctx, stop := context.WithCancel(context.Background())
	h.mu.Lock()
	h.up = true
	h.Host, h.groups, h.stop, h.ended = host, groups, stop, make(chan struct{})
	h.mu.Unlock()
	var wg sync.WaitGroup
	wg.Go(func() { _ = writer.Run(ctx) })
	wg.Go(func() { _ = groups.Run(ctx) })
	wg.Go(func() { h.err = host.Run(ctx); stop() })
	for _, other := range h.cluster.neighbours(h.addr) {
		other.notifyLink(h.uuid, peer.LinkUp)
		h.notifyLink(other.uuid, peer.LinkUp)
	}
	ended := h.ended
	go func() {
		wg.Wait()
		_ = file.Abandon()
		_ = rec.Close()
		close(ended)
	}()
}

// kill stops a host abruptly. The other hosts see their connections refused.
func (h *testHost) kill() {
	h.mu.Lock()
	h.up = false
	h.mu.Unlock()
	h.disk.Kill()
	h.stop()
	<-h.ended
	for _, other := range h.cluster.neighbours(h.addr) {
		other.notifyLink(h.uuid, peer.LinkRefused)
	}
}

func (tc *testCluster) neighbours(addr string) []*testHost {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	var out []*testHost
	for a, h := range tc.all {
		if a != addr && h.alive() {
			out = append(out, h)
		}
	}
	return out
}

func (h *testHost) alive() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.up
}

// current returns the Host that runs there now.
func (h *testHost) current() (*Host, *consensus.Host) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.Host, h.groups
}

// notifyLink reports the state of the connection to u to h's groups.
func (h *testHost) notifyLink(u id.UUID, state peer.LinkState) {
	_, groups := h.current()
	groups.LinkChanged(peer.Remote{Role: peer.Member, UUID: u, Host: 1, Level: level.Newest}, state)
}

func (h *testHost) receive(from peer.Remote, msgs []peer.Message) {
	_, groups := h.current()
	groups.Receive(from, msgs)
}

func (h *testHost) hasUUID(u id.UUID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.uuid == u
}

// stopAll stops all hosts, so that the bubble can end.
func (tc *testCluster) stopAll() {
	for _, h := range tc.all {
		if h.alive() {
			h.kill()
		}
	}
}

// reach returns the running host at addr, or nil if there is none or the link is cut.
func (tc *testCluster) reach(from, addr string) *testHost {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	h := tc.all[addr]
	if h == nil || tc.cut[[2]string{from, addr}] || tc.cut[[2]string{addr, from}] || !h.alive() {
		return nil
	}
	return h
}

// connections returns the peers of h. A host without any still accepts the connections
// of the hosts that dial it.
func (h *testHost) connections() []peer.Peer {
	h.mu.Lock()
	peers, self := h.peers, h.uuid
	h.mu.Unlock()
	if len(peers) > 0 {
		return peers
	}
	for _, other := range h.cluster.neighbours(h.addr) {
		other.mu.Lock()
		if slices.ContainsFunc(other.peers, func(p peer.Peer) bool { return p.UUID == self && slices.Contains(p.Addrs, h.addr) }) {
			peers = append(peers, peer.Peer{UUID: other.uuid, Addrs: []string{other.addr}})
		}
		other.mu.Unlock()
	}
	return peers
}

// member returns the host with directory u if h is connected to it, or nil.
func (h *testHost) member(u id.UUID) *testHost {
	var addr string
	for _, p := range h.connections() {
		if p.UUID == u {
			addr = p.Addrs[0]
		}
	}
	h.mu.Lock()
	self := h.identity
	h.mu.Unlock()
	other := h.cluster.reach(h.addr, addr)
	if other == nil || self.Cluster == 0 {
		return nil
	}
	other.mu.Lock()
	defer other.mu.Unlock()
	if other.uuid != u || other.identity.Cluster != self.Cluster || other.identity.Secret != self.Secret {
		return nil
	}
	return other
}

// ---- the Net implementation ----

func (h *testHost) SetIdentity(self peer.Identity) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.identity = self
}

func (h *testHost) SetPeers(peers []peer.Peer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range peers {
		if p.Arbitrator && !slices.ContainsFunc(h.peers, func(old peer.Peer) bool { return old.UUID == p.UUID }) {
			h.groups.LinkChanged(peer.Remote{Role: peer.Arbitrator, UUID: p.UUID, Level: level.Newest}, peer.LinkUp)
		}
	}
	h.peers = peers
	if !slices.ContainsFunc(peers, func(p peer.Peer) bool { return p.Arbitrator }) {
		h.dialled = time.Time{}
	} else if h.dialled.IsZero() {
		h.dialled = time.Now()
	}
}

func (h *testHost) Handle(method string, run peer.Handler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.handlers[method] = registered{run: func(ctx context.Context, from peer.Remote, req []byte) ([]byte, error) {
		return run(ctx, from.UUID, req)
	}}
}

func (h *testHost) HandleAll(method string, run peer.OpenHandler) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.handlers[method] = registered{public: true, run: run}
}

func (h *testHost) Links() []peer.Link {
	var out []peer.Link
	for _, p := range h.connections() {
		up := p.Arbitrator && h.reachesArbitrator(p.UUID) || h.member(p.UUID) != nil
		state := peer.LinkDown
		if up {
			state = peer.LinkUp
		}
		out = append(out, peer.Link{Remote: peer.Remote{UUID: p.UUID, Level: level.Newest}, State: state})
	}
	return out
}

// reachesArbitrator reports whether this host can reach the arbitrator with directory u. A zero u
// stands for an unauthenticated call, which accepts any directory.
func (h *testHost) reachesArbitrator(u id.UUID) bool {
	h.mu.Lock()
	since := h.dialled
	h.mu.Unlock()
	if !u.IsZero() && (since.IsZero() || time.Since(since) < dialTime) {
		return false
	}
	tc := h.cluster
	tc.mu.Lock()
	defer tc.mu.Unlock()
	return tc.arb.up && (u.IsZero() || u == tc.arb.uuid) && !tc.cut[[2]string{h.addr, addrW}]
}

func (h *testHost) Call(ctx context.Context, to id.UUID, method string, req []byte) ([]byte, error) {
	other := h.member(to)
	if other == nil {
		return nil, peer.ErrUnreachable
	}
	return h.call(ctx, other, method, req, peer.Remote{Cluster: 1})
}

func (*testHost) CallArbitrator(context.Context, id.UUID, string, []byte) ([]byte, error) {
	return nil, peer.ErrNoMethod
}

func (h *testHost) Lookup(ctx context.Context, addr string, key peer.Secret, req []byte) ([]byte, id.UUID, error) {
	if addr == addrW && h.reachesArbitrator(id.UUID{}) {
		body, err := h.cluster.lookup(req)
		h.cluster.mu.Lock()
		defer h.cluster.mu.Unlock()
		return body, h.cluster.arb.uuid, err
	}
	body, err := h.CallPinned(ctx, addr, id.UUID{}, key, peer.CallLookup, req)
	return body, id.UUID{}, err
}

func (h *testHost) CallPinned(ctx context.Context, addr string, _ id.UUID, _ peer.Secret, method string, req []byte) ([]byte, error) {
	if addr == h.alias || addr == h.addr {
		return nil, fmt.Errorf("%w: %w", peer.ErrUnreachable, peer.ErrSelf)
	}
	other := h.cluster.reach(h.addr, addr)
	if other == nil {
		return nil, peer.ErrUnreachable
	}
	if method == callJoin {
		method = callVouchedJoin
	}
	return h.call(ctx, other, method, req, peer.Remote{})
}

// callVouchedJoin is like callJoin from the same machine. With it, CreateDnode and RestoreDnode need no proof.
const callVouchedJoin = "test.join"

func (h *testHost) CreateDnode(ctx context.Context, endPoint, proof string) (id.Host, error) {
	r, err := h.exec(ctx, command.CreateDnode{EndPoint: endPoint, Proof: proof})
	return id.Host(r.Number), err
}

func (h *testHost) RestoreDnode(ctx context.Context, n id.Host, proof string) error {
	return h.Exec(ctx, command.RestoreDnode{Dnode: n, Proof: proof})
}

func (tc *testCluster) lookup(req []byte) ([]byte, error) {
	var q lookupRequest
	if err := json.Unmarshal(req, &q); err != nil {
		return nil, err
	}
	tc.mu.Lock()
	defer tc.mu.Unlock()
	if tc.arb.site.Known {
		tc.arb.site.Witness = tc.arb.uuid.String()
		return json.Marshal(tc.arb.site)
	}
	i, known := tc.arb.known[q.EndPoint]
	a := lookupResponse{Known: known, Cluster: i.Cluster, Dnode: i.Host, Witness: tc.arb.uuid.String()}
	for addr := range tc.arb.known {
		if known && addr != q.EndPoint {
			a.Others = append(a.Others, addr)
		}
	}
	return json.Marshal(a)
}

// call runs a handler of another host. The connection breaks if either host dies.
func (h *testHost) call(ctx context.Context, other *testHost, method string, req []byte, from peer.Remote) ([]byte, error) {
	h.mu.Lock()
	mine := h.ended
	from.UUID = h.uuid
	h.mu.Unlock()
	other.mu.Lock()
	r, ok := other.handlers[method]
	theirs := other.ended
	other.mu.Unlock()
	if !ok || from.Cluster == 0 && !r.public {
		return nil, peer.ErrNoMethod
	}
	type answer struct {
		body []byte
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	got := make(chan answer, 1)
	time.AfterFunc(frameTime, func() {
		body, err := r.run(ctx, from, req)
		got <- answer{body, err}
	})
	select {
	case a := <-got:
		h.mu.Lock()
		lost := h.dropReply == method
		if lost {
			h.dropReply = ""
		}
		h.mu.Unlock()
		if lost {
			return nil, peer.ErrBroken
		}
		var coded *peer.CallError
		if a.err != nil && !errors.As(a.err, &coded) {
			a.err = &peer.CallError{Text: a.err.Error()}
		}
		return a.body, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-theirs:
	case <-mine:
	}
	return nil, peer.ErrBroken
}

// Send implements consensus.Transport.
func (h *testHost) Send(to id.UUID, class peer.Class, msgs []peer.Message) bool {
	if h.reachesArbitrator(to) {
		return h.sendToArbitrator(msgs)
	}
	other := h.member(to)
	if other == nil {
		return false
	}
	h.mu.Lock()
	from := h.uuid
	h.mu.Unlock()
	time.AfterFunc(frameTime, func() {
		if h.member(to) == other && other.alive() {
			other.receive(peer.Remote{Role: peer.Member, UUID: from}, msgs)
		}
	})
	return true
}

// sendToArbitrator delivers a frame to the arbitrator.
func (h *testHost) sendToArbitrator(msgs []peer.Message) bool {
	tc := h.cluster
	h.mu.Lock()
	self, u := h.identity, h.uuid
	h.mu.Unlock()
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.arb.known[h.addr] = self
	if h.losesMnodeFeeds.Load() {
		msgs = slices.DeleteFunc(slices.Clone(msgs), func(m peer.Message) bool { return m.Group == id.Mnode && m.Feed != nil })
	}
	events := []arbitrator.Event{arbitrator.Received{Cluster: self.Cluster, From: u, To: tc.arb.uuid, Messages: msgs}}
	for len(events) > 0 {
		effects := tc.arb.machine.Step(time.Since(tc.arb.start), events)
		events = nil
		for _, e := range effects {
			switch e := e.(type) {
			case arbitrator.Write:
				tc.arb.writes = append(tc.arb.writes, e)
				events = append(events, arbitrator.Synced{Seq: e.Seq})
			case arbitrator.Send:
				tc.deliverFromArbitrator(e)
			}
		}
	}
	return true
}

func (tc *testCluster) deliverFromArbitrator(e arbitrator.Send) {
	from := tc.arb.uuid
	for _, h := range tc.all {
		if h.hasUUID(e.To) {
			time.AfterFunc(frameTime, func() {
				if h.alive() && h.reachesArbitrator(from) {
					h.receive(peer.Remote{Role: peer.Arbitrator, UUID: from}, e.Messages)
				}
			})
		}
	}
}

// fakeShard is a Shard that records the entries that it applies.
type fakeShard struct {
	consensus.Snapshotter // never called: the logs are too short to be compacted

	mu      sync.Mutex
	path    string
	applied []string
	index   id.Index
	closed  chan struct{}
	damaged atomic.Bool
	rotten  atomic.Bool // a scrub would find damage
}

func openFakeShard(s Spec) (Shard, error) {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return nil, err
	}
	return &fakeShard{path: filepath.Join(s.Dir, "toy"), closed: make(chan struct{})}, nil
}

func (s *fakeShard) Apply(entries []consensus.Entry) ([]any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	results := make([]any, len(entries))
	for i, e := range entries {
		s.applied = append(s.applied, string(e.Data))
		s.index = e.Index
		results[i] = fmt.Sprintf("%d", len(s.applied))
	}
	return results, nil
}

func (s *fakeShard) Applied() id.Index                            { return 0 }
func (s *fakeShard) Checkpoint(context.Context) (id.Index, error) { return 0, nil }
func (s *fakeShard) LeaderChanged(id.Term, id.UUID, bool)         {}
func (s *fakeShard) Counts() (tables, stables int)                { return 1, 0 }
func (s *fakeShard) Abandon()                                     {}

func (s *fakeShard) Size() (stored, applied uint64) { return 0, 0 }
func (s *fakeShard) Close() error                   { close(s.closed); return nil }
func (s *fakeShard) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-s.closed:
	}
	return nil
}

func (s *fakeShard) list() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string(nil), s.applied...)
}

// waitFor waits in fake time until ok returns true, and returns how long that took.
func (tc *testCluster) waitFor(what string, ok func() bool) time.Duration {
	tc.t.Helper()
	start := time.Now()
	for !ok() {
		if time.Since(start) > 2*time.Minute {
			tc.t.Fatalf("timed out after 2 minutes waiting for: %s", what)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(start)
}

// startPair starts a cluster of two hosts and an arbitrator, with the metadata on both hosts.
func startPair(t *testing.T) (tc *testCluster, a, b *testHost) {
	tc = newTestCluster(t)
	a, b = tc.addHost(addrA, 1), tc.addHost(addrB, 2)
	a.start()
	tc.waitFor("cluster bootstrapped", func() bool { return a.View().Cluster.ID != 0 })
	if _, err := a.CreateDnode(t.Context(), addrB, ""); err != nil {
		t.Fatal(err)
	}
	b.start()
	// Wait for the metadata too: b depends on a until the joint configuration has ended.
	tc.waitFor("mnode on both", func() bool {
		return countVoters(a, id.Mnode) == 3 && countVoters(b, id.Mnode) == 3 && settled(a) && settled(b)
	})
	return tc, a, b
}

// countVoters returns the number of voters in the configuration of g that h has applied.
func countVoters(h *testHost, g id.Group) int {
	s, _ := h.groups.Status(g)
	n := 0
	for _, m := range s.Members {
		if !m.Learner {
			n++
		}
	}
	return n
}

// createDemo creates the database demo, with two replicas of each vgroup.
func createDemo(t *testing.T, h *testHost, vgroups int) meta.Database {
	t.Helper()
	if err := h.CreateDatabase(t.Context(), "demo", twoReplicas(vgroups), ""); err != nil {
		t.Fatal(err)
	}
	db, _ := h.View().Database("demo")
	return db
}

func twoReplicas(vgroups int) meta.Options {
	o := meta.DefaultOptions()
	o.Replica, o.Vgroups = 2, vgroups
	return o
}

func bubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, test)
}

func defaultSettings() mnode.Settings {
	return mnode.Settings{NumOfMnodes: 3, Shared: map[string]string{"arbitrator": addrW, "electionTimeout": "500"}}
}

// editSettings returns the settings of c, for changes before the host starts.
func editSettings(c *Config) *mnode.Settings {
	s := c.Settings()
	c.Settings = func() mnode.Settings { return s }
	return &s
}

func (h *Host) CreateDatabase(ctx context.Context, name string, o meta.Options, owner string) error {
	return h.Exec(ctx, command.CreateDatabase{Name: name, Options: o, Owner: owner})
}
