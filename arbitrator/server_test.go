package arbitrator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// testServer is a server under test.
type testServer struct {
	*Server
	addr string
	stop func() error
}

func serve(t *testing.T, fs wal.FS) *testServer {
	t.Helper()
	return serveKeyed(t, fs, peer.Secret{})
}

// serveKeyed serves with an enrolment key.
func serveKeyed(t *testing.T, fs wal.FS, key peer.Secret) *testServer {
	t.Helper()
	store, err := OpenStore(fs, wal.Options{SegmentBytes: 64 << 10, CacheBytes: 4 << 10})
	if err != nil {
		t.Fatal(err)
	}
	// A new server creates the WAL's reserve in the background. A test must not fill the disk before that.
	for more := true; more; {
		if more, err = store.Log().Maintain(); err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	records := store.Records()
	store.RequireKey(key)
	s := NewServer(store, records, l.Addr().String(), slog.New(slog.DiscardHandler))
	s.Alerts = workingAlerts{}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx, l) }()
	r := &testServer{Server: s, addr: l.Addr().String()}
	r.stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	t.Cleanup(func() { _ = r.stop() })
	return r
}

// client is a host connected to an arbitrator.
type client struct {
	*peer.Net
	witness id.UUID
	answers chan peer.Message
	refused chan string // reason of the first rejection as stale
}

// fleetKey is the enrolment key of an arbitrator that serves several clusters.
var fleetKey = peer.Secret{77}

func connect(t *testing.T, addr string, witness id.UUID, self peer.Identity) *client {
	t.Helper()
	return connectKeyed(t, addr, witness, self, peer.Secret{})
}

func connectKeyed(t *testing.T, addr string, witness id.UUID, self peer.Identity, key peer.Secret) *client {
	t.Helper()
	c := &client{witness: witness, answers: make(chan peer.Message, 100), refused: make(chan string, 1)}
	up := make(chan struct{}, 100)
	c.Net = peer.NewNet(peer.Config{
		Key: peer.Key{8: byte(self.Host)}, Addr: "host:6030",
		OnFrame: func(_ peer.Remote, _ peer.Class, msgs []peer.Message) {
			for _, m := range msgs {
				if m.Kind != peer.KindDiskResponse { // it precedes the answer to a vote request
					c.answers <- m
				}
			}
		},
		OnRejectedAsStale: func(_ peer.Remote, _ peer.StaleCause, why string) {
			select {
			case c.refused <- why:
			default:
			}
		},
		OnLink: func(_ peer.Remote, s peer.LinkState) {
			if s == peer.LinkUp {
				up <- struct{}{}
			}
		},
	}, self, slog.New(slog.DiscardHandler))
	c.SetPeers([]peer.Peer{{UUID: witness, Addrs: []string{addr}, Arbitrator: true, AdmissionKey: key}})
	runNet(t, c.Net)
	select {
	case <-up:
	case <-time.After(wait.Limit):
		t.Fatalf("no link to the arbitrator: %+v", c.Links())
	}
	return c
}

// runNet runs the connections of a host until the test ends.
func runNet(t *testing.T, n *peer.Net) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = n.Run(ctx, l)
	}()
	t.Cleanup(func() { cancel(); <-done })
}

// roundTrip sends a message and waits for its answer.
func (c *client) roundTrip(t *testing.T, m peer.Message) peer.Message {
	t.Helper()
	if !c.Send(c.witness, peer.Beats, []peer.Message{m}) {
		t.Fatal("not connected")
	}
	select {
	case a := <-c.answers:
		return a
	case <-time.After(wait.Limit):
		t.Fatalf("no answer to %+v", m)
		return peer.Message{}
	}
}

func (c *client) enroll(t *testing.T, g id.Group, r id.Replica) peer.Message {
	t.Helper()
	return c.roundTrip(t, peer.Message{Kind: peer.KindEnroll, Group: g, To: r, Enroll: &peer.Enroll{Witness: c.witness}})
}

func (c *client) vote(t *testing.T, g id.Group, from, to id.Replica, term uint64) peer.Message {
	t.Helper()
	return c.roundTrip(t, peer.Message{Kind: peer.KindRaft, Group: g, From: from, To: to, Raft: &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), From: new(uint64(from)), To: new(uint64(to)), Term: &term,
		Index: new(uint64(1)), LogTerm: new(uint64(1)),
	}})
}

func status(t *testing.T, s *Server) Status {
	t.Helper()
	rec := httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/status", nil))
	var st Status
	if err := json.NewDecoder(rec.Body).Decode(&st); err != nil {
		t.Fatal(err)
	}
	return st
}

var hostOne = peer.Identity{Cluster: testCluster, Host: 1, Secret: peer.Secret{42}}

// TestVoteSurvivesPowerLoss checks that a cluster can enrol and vote, that the status reflects
// this, and that the vote is still there after a power cut.
func TestVoteSurvivesPowerLoss(t *testing.T) {
	disk := waltest.NewDisk(1)
	s := serve(t, disk)
	uuid := s.store.UUID()
	a := connect(t, s.addr, uuid, hostOne)
	if got := a.vote(t, 7, 1, 3, 2); got.Kind != peer.KindRefusal || got.Refusal != peer.UnknownGroup {
		t.Errorf("vote before enrolment: %+v", got)
	}
	if _, known := s.store.VotesKeys(testCluster); known {
		t.Error("a cluster is known before it has enrolled")
	}
	if got := a.enroll(t, 7, 3); got.Kind != peer.KindEnrolled {
		t.Fatalf("enrol: %+v", got)
	}
	if got := a.vote(t, 7, 1, 3, 2); got.Raft.GetType() != raftpb.MsgVoteResp || got.Raft.GetReject() {
		t.Fatalf("vote: %+v", got)
	}
	st := status(t, s.Server)
	if st.Identity != uuid.String() || st.Disk.State != DiskOK || len(st.Clusters) != 1 || st.Clusters[0].Replicas != 1 ||
		len(st.Clusters[0].Hosts) != 1 || !st.Clusters[0].Hosts[0].Connected || st.Clusters[0].Hosts[0].EndPoint != "host:6030" {
		t.Errorf("status: %+v", st)
	}
	if d := st.Clusters[0].Data; d != (DataStatus{Groups: 1}) {
		t.Errorf("status without a leader: %+v", d)
	}
	a.roundTrip(t, peer.Message{Kind: peer.KindFeed, Group: 7, From: 1, To: 3, Feed: &peer.Feed{
		Seq: 1, Term: 2, Base: 1, BaseTerm: 2, BaseCommitted: true, Last: 1, Commit: 1,
	}})
	if c := status(t, s.Server).Clusters[0]; c.Data != (DataStatus{Groups: 1, Sync: 1}) || c.Hosts[0].Leads != 1 {
		t.Errorf("status after a pulse: %+v", c)
	}
	disk.PowerOff()
	if err := s.stop(); err == nil {
		t.Error("a server whose disk is gone stops without an error")
	}

	s = serve(t, disk)
	if s.store.UUID() != uuid || s.store.Generation() == 0 {
		t.Fatalf("after the power cut: uuid %v, generation %d", s.store.UUID(), s.store.Generation())
	}
	b := connect(t, s.addr, uuid, peer.Identity{Cluster: testCluster, Host: 2, Secret: peer.Secret{42}})
	if got := b.vote(t, 7, 2, 3, 2); !got.Raft.GetReject() {
		t.Errorf("a second vote in one term: %+v", got)
	}
	if got, ok := s.store.Lookup("host:6030", 0); !ok || got.Cluster != testCluster || got.Dnode == 0 {
		t.Errorf("lookup: %+v %v", got, ok)
	}
}

// TestLookup checks that an unauthenticated peer can look up the cluster of an endpoint.
func TestLookup(t *testing.T) {
	s := serve(t, waltest.NewDisk(2))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	unauthenticated := peer.NewNet(peer.Config{Key: peer.Key{8: 7}}, peer.Identity{}, slog.New(slog.DiscardHandler))
	for addr, want := range map[string]lookupReply{
		"host:6030": {Known: true, Cluster: testCluster, Dnode: 1, Witness: s.store.UUID().String()},
		"else:6030": {Witness: s.store.UUID().String(), ServesOther: true},
	} {
		req, _ := json.Marshal(lookupRequest{EndPoint: addr})
		body, err := unauthenticated.CallAddr(t.Context(), s.addr, peer.Secret{}, "cluster.lookup", req)
		var got lookupReply
		if err := errors.Join(err, json.Unmarshal(body, &got)); err != nil || got.Known != (got.SinceContact > 0) {
			t.Errorf("lookup of %s: %s, %v", addr, body, err)
		}
		if got.SinceContact = 0; !reflect.DeepEqual(got, want) {
			t.Errorf("lookup of %s: %s", addr, body)
		}
	}
}

// TestLookupListsOtherHosts checks that a lookup returns the endpoints of the cluster's other
// hosts, which can readmit the caller.
func TestLookupListsOtherHosts(t *testing.T) {
	s := serve(t, waltest.NewDisk(2))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	for host, addr := range map[id.Host]string{1: "host:6030", 2: "other:6030", 3: "third:6030"} {
		s.store.RecordHost(peer.Remote{Cluster: testCluster, Host: host, UUID: id.UUID{byte(host)}, Addr: addr})
	}
	got, ok := s.store.Lookup("other:6030", 0)
	if want := []string{"host:6030", "third:6030"}; !ok || got.Cluster != testCluster || got.Dnode != 2 || !slices.Equal(got.Others, want) {
		t.Errorf("got %+v, %v, want %v", got, ok, want)
	}
}

// TestLookupOfTwoSites uses two clusters with the same private addresses. A lookup without a
// cluster returns the host that has been silent longest. With a cluster, it returns that cluster.
func TestLookupOfTwoSites(t *testing.T) {
	s := serveKeyed(t, waltest.NewDisk(2), fleetKey)
	other := peer.Identity{Cluster: testCluster - 1, Host: 1, Secret: peer.Secret{43}}
	for _, site := range []peer.Identity{hostOne, other} {
		connectKeyed(t, s.addr, s.store.UUID(), site, fleetKey).enroll(t, 7, 3)
	}
	now := time.Now()
	alive := func(c id.Cluster) {
		for _, m := range s.store.Clusters()[c] {
			s.store.MarkAlive(peer.Remote{Cluster: c, Host: 1, UUID: m.UUID}, now)
		}
	}
	for range 2 {
		for _, c := range []id.Cluster{testCluster, testCluster - 1} {
			now = now.Add(time.Hour)
			alive(c)
			if got, ok := s.store.Lookup("host:6030", 0); !ok || got.Cluster == c {
				t.Errorf("got %+v, want the cluster other than %d", got, c)
			}
			if got, ok := s.store.Lookup("host:6030", c); !ok || got.Cluster != c {
				t.Errorf("got %+v, want cluster %d", got, c)
			}
		}
	}
}

// TestFirstEnrolmentWins checks that if two clusters claim one ID, the first to enrol owns it.
func TestFirstEnrolmentWins(t *testing.T) {
	s := serve(t, waltest.NewDisk(3))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	impostor := connect(t, s.addr, s.store.UUID(), peer.Identity{Cluster: testCluster, Host: 2, Secret: peer.Secret{1}})
	if got := a.enroll(t, 7, 3); got.Kind != peer.KindEnrolled {
		t.Fatalf("enrol: %+v", got)
	}
	impostor.Send(impostor.witness, peer.Beats, []peer.Message{{Kind: peer.KindPing}})
	if got := a.roundTrip(t, peer.Message{Kind: peer.KindPing}); got.Kind != peer.KindPong {
		t.Errorf("ping: %+v", got)
	}
	select {
	case m := <-impostor.answers:
		t.Errorf("the impostor got a response: %+v", m)
	default:
	}
}

// TestClusterLimit checks that at MaxClusters a new cluster is refused and the status reports it.
// Known clusters can still enrol replicas.
func TestClusterLimit(t *testing.T) {
	s := serveKeyed(t, waltest.NewDisk(5), fleetKey)
	a := connectKeyed(t, s.addr, s.store.UUID(), hostOne, fleetKey)
	a.enroll(t, 7, 3)
	for c := range id.Cluster(MaxClusters - 1) {
		if _, ok := s.store.RegisterCluster(1000+c, peer.VotesKeys{Newest: peer.VotesKey{1}}); !ok {
			t.Fatalf("cluster %d was refused below the limit", c)
		}
	}
	late := peer.Identity{Cluster: testCluster + 1, Host: 3, Secret: peer.Secret{43}}
	if got := connectKeyed(t, s.addr, s.store.UUID(), late, fleetKey).enroll(t, 7, 3); got.Refusal != peer.Full {
		t.Errorf("enrolment beyond the limit: %+v", got)
	}
	if got := a.enroll(t, 8, 3); got.Kind != peer.KindEnrolled {
		t.Errorf("enrolment by a known cluster: %+v", got)
	}
	st := status(t, s.Server)
	if found := st.Findings(); !slices.ContainsFunc(found, func(f alarm.Finding) bool { return f.Code == alarm.ArbitratorRefuses }) {
		t.Errorf("findings: %+v", found)
	}
}

// TestEnrolmentKey checks that a new cluster needs the enrolment key, if one is set. A cluster
// that enrolled before the key was set is not affected.
func TestEnrolmentKey(t *testing.T) {
	disk, key := waltest.NewDisk(6), peer.Secret{77}
	open := serve(t, disk)
	if !status(t, open.Server).Open {
		t.Error("the status does not report open enrolment")
	}
	connect(t, open.addr, open.store.UUID(), hostOne).enroll(t, 7, 3)
	if err := open.stop(); err != nil {
		t.Fatal(err)
	}
	s := serveKeyed(t, disk, key)
	if status(t, s.Server).Open {
		t.Error("the status reports open enrolment despite the key")
	}
	if got := connect(t, s.addr, s.store.UUID(), hostTwo).enroll(t, 8, 3); got.Kind != peer.KindEnrolled {
		t.Errorf("a cluster that has enrolled before: %+v", got)
	}
	for _, c := range []struct {
		key  peer.Secret
		want error // nil: enrolled
	}{{peer.Secret{}, peer.ErrNeedsKey}, {peer.Secret{78}, peer.ErrOtherKey}, {key, nil}} {
		n := peer.NewNet(peer.Config{Key: peer.Key{9}, Addr: "new:6030"}, peer.Identity{Cluster: testCluster + 1, Host: 3, Secret: peer.Secret{43}}, slog.New(slog.DiscardHandler))
		n.SetPeers([]peer.Peer{{UUID: s.store.UUID(), Addrs: []string{s.addr}, Arbitrator: true, AdmissionKey: c.key}})
		runNet(t, n)
		var link peer.Link
		for end := time.Now().Add(wait.Limit); link.State != peer.LinkUp && link.Cause == nil && time.Now().Before(end); time.Sleep(time.Millisecond) {
			if l := n.Links(); len(l) > 0 {
				link = l[0]
			}
		}
		if up := link.State == peer.LinkUp; up != (c.want == nil) || !errors.Is(link.Cause, c.want) {
			t.Errorf("with key %x: %v, %v, want %v", c.key[0], link.State, link.Cause, c.want)
		}
		if _, err := n.CallAddr(t.Context(), s.addr, c.key, "cluster.lookup", []byte("{}")); !errors.Is(err, c.want) {
			t.Errorf("lookup with key %x: %v, want %v", c.key[0], err, c.want)
		}
	}
}

// awaitRefusal waits until the handshake of c fails with want.
func (c *client) awaitRefusal(t *testing.T, want error) {
	t.Helper()
	poll := time.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for end := time.Now().Add(wait.Limit); !errors.Is(c.Links()[0].Cause, want); <-poll.C {
		if time.Now().After(end) {
			t.Fatalf("the link is %+v, want the error %v", c.Links()[0], want)
		}
	}
}

func (c *client) requestEnrolment() {
	c.Send(c.witness, peer.Beats, []peer.Message{{Kind: peer.KindEnroll, Group: 7, To: 3, Enroll: &peer.Enroll{Witness: c.witness}}})
}

// TestOnlyFirstClusterWithoutKey checks that a made-up cluster cannot enrol, and so cannot cause an alert, even if
// it has connected before the first enrolment. Forgetting the first cluster frees its place.
func TestOnlyFirstClusterWithoutKey(t *testing.T) {
	disk := waltest.NewDisk(8)
	s := serve(t, disk)
	madeUp := peer.Identity{Cluster: 7000, Host: 3, Secret: peer.Secret{43}}
	second := connect(t, s.addr, s.store.UUID(), madeUp)
	t.Run("first", func(t *testing.T) { connect(t, s.addr, s.store.UUID(), hostOne).enroll(t, 7, 3) })
	second.requestEnrolment()
	second.awaitRefusal(t, peer.ErrOtherCluster)
	if st := status(t, s.Server); len(st.Clusters) != 1 || st.Clusters[0].Cluster != testCluster {
		t.Errorf("the arbitrator serves %+v", st.Clusters)
	}
	for cluster, want := range map[id.Cluster]bool{testCluster: false, madeUp.Cluster: true} {
		req, _ := json.Marshal(lookupRequest{EndPoint: "else:6030", Cluster: cluster})
		body, err := s.lookup(t.Context(), peer.Remote{}, req)
		if err != nil || strings.Contains(string(body), "serves_other") != want {
			t.Errorf("lookup by cluster %d: %s, %v", cluster, body, err)
		}
	}

	if err := s.stop(); err != nil {
		t.Fatal(err)
	}
	s = serve(t, disk)
	if _, open := s.store.Admission(); open {
		t.Error("a restart has opened enrolment")
	}
	if err := s.Forget(t.Context(), testCluster, true); err != nil {
		t.Fatal(err)
	}
	if got := connect(t, s.addr, s.store.UUID(), madeUp).enroll(t, 7, 3); got.Kind != peer.KindEnrolled {
		t.Errorf("after forget: %+v", got)
	}
}

// TestKeyAppliesToOpenConnections sets the key after a cluster has connected without one.
func TestKeyAppliesToOpenConnections(t *testing.T) {
	s := serve(t, waltest.NewDisk(9))
	early := connect(t, s.addr, s.store.UUID(), hostOne)
	s.store.RequireKey(fleetKey)
	early.requestEnrolment()
	early.awaitRefusal(t, peer.ErrNeedsKey)
	if st := status(t, s.Server); len(st.Clusters) != 0 {
		t.Errorf("the arbitrator serves %+v", st.Clusters)
	}
}

// TestEnrolledClustersStayWithoutKey uses a directory with two clusters, which an older release has enrolled without a key.
func TestEnrolledClustersStayWithoutKey(t *testing.T) {
	s := serveKeyed(t, waltest.NewDisk(10), fleetKey)
	sites := []peer.Identity{hostOne, {Cluster: testCluster + 1, Host: 3, Secret: peer.Secret{43}}}
	for _, site := range sites {
		connectKeyed(t, s.addr, s.store.UUID(), site, fleetKey).enroll(t, 7, 3)
	}
	s.store.RequireKey(peer.Secret{})
	for _, site := range sites {
		site.Host++
		if got := connect(t, s.addr, s.store.UUID(), site).enroll(t, 8, 3); got.Kind != peer.KindEnrolled {
			t.Errorf("cluster %d: %+v", site.Cluster, got)
		}
	}
}

// TestDiskFull checks that voting continues on a full disk, using the WAL's reserve.
func TestDiskFull(t *testing.T) {
	disk := waltest.NewDisk(4)
	s := serve(t, disk)
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	disk.SetCapacity(disk.Used())
	for term := range uint64(3000) {
		if got := a.vote(t, 7, 1, 3, term+2); got.Raft.GetReject() {
			t.Fatalf("vote of term %d: %+v", term+2, got)
		}
	}
	if err := s.stop(); err != nil {
		t.Error(err)
	}
}

// TestStatusOfStaleDirectory checks the status of a stale directory that is not reinitialized,
// because another cluster still has votes in it. The status has exactly one finding.
func TestStatusOfStaleDirectory(t *testing.T) {
	s := serveKeyed(t, waltest.NewDisk(7), fleetKey)
	a := connectKeyed(t, s.addr, s.store.UUID(), hostOne, fleetKey)
	a.enroll(t, 7, 3)
	other := connectKeyed(t, s.addr, s.store.UUID(), peer.Identity{Cluster: testCluster + 1, Host: 3, Secret: peer.Secret{43}}, fleetKey)
	other.enroll(t, 7, 3)
	s.store.RecordHost(peer.Remote{Cluster: testCluster, Host: 2, UUID: peer.Key{8: 2}.UUID(), Addr: "knows:6030"})
	refuser := peer.NewNet(peer.Config{
		Key: peer.Key{8: 2}, Addr: "knows:6030",
		Verify: func(id.Cluster, id.UUID, peer.Lineage) error { return errors.New("old copy") },
	}, peer.Identity{Cluster: testCluster, Host: 2, Secret: peer.Secret{42}}, slog.New(slog.DiscardHandler))
	refuser.SetPeers([]peer.Peer{{UUID: s.store.UUID(), Addrs: []string{s.addr}, Arbitrator: true}})
	runNet(t, refuser)
	var st Status
	for end := time.Now().Add(wait.Limit); len(st.Clusters) == 0 || !st.Clusters[0].Stale; time.Sleep(10 * time.Millisecond) {
		if st = status(t, s.Server); time.Now().After(end) {
			t.Fatalf("the status does not report a stale directory: %+v", st)
		}
	}
	if found := st.Findings(); len(found) != 1 || found[0].Code != alarm.StaleDirectory || !strings.Contains(found[0].Action, "stop the arbitrator, move the contents of its directory aside and start it again") {
		t.Errorf("found %+v", found)
	}
	if c := st.Clusters; !c[0].Hosts[1].Refuses || c[0].Tainted != 1 || c[1].Stale || c[1].Tainted != 0 {
		t.Errorf("clusters %+v", c)
	}
}

// freeSpaceDisk is a disk that reports a settable amount of free space.
type freeSpaceDisk struct {
	*waltest.Disk
	free atomic.Uint64
}

func (d *freeSpaceDisk) FreeBytes() (uint64, error) { return d.free.Load(), nil }

// TestLowSpaceStatus checks that the status reports a full disk while voting continues and
// /healthz succeeds.
func TestLowSpaceStatus(t *testing.T) {
	disk := &freeSpaceDisk{Disk: waltest.NewDisk(4)}
	disk.free.Store(minFreeBytes - 1)
	s := serve(t, disk)
	await := func(want DiskState) {
		t.Helper()
		for end := time.Now().Add(wait.Limit); status(t, s.Server).Disk.State != want; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatalf("the disk is %q, want %q", status(t, s.Server).Disk, want)
			}
		}
	}
	await(DiskFull)
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	if got := a.vote(t, 7, 1, 3, 2); got.Raft.GetReject() {
		t.Errorf("vote: %+v", got)
	}
	rec := httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/healthz", nil))
	if rec.Code != 200 {
		t.Errorf("healthz of an arbitrator that votes: %d %s", rec.Code, rec.Body)
	}
	disk.free.Store(2 * minFreeBytes)
	await(DiskOK)
}

// TestFailedSync checks that a failed sync stops the server, because the disk state is unknown.
func TestFailedSync(t *testing.T) {
	disk := waltest.NewDisk(5)
	s := serve(t, disk)
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	disk.FailSyncs(1)
	a.Send(a.witness, peer.Beats, []peer.Message{{Kind: peer.KindEnroll, Group: 8, To: 3, Enroll: &peer.Enroll{Witness: a.witness}}})
	if err := s.stop(); err == nil || !strings.Contains(err.Error(), "vote store") {
		// If the server stops before it writes this batch, its final sync fails instead.
		t.Errorf("after a failed sync: %v", err)
	}
}

// Requests for the status need no login, so they must not pile up in front of the loop that votes.
func TestStatusRequestsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := new(Server).Handler() // its loop never responds
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, path := range []string{"/status", "/alarms", "/healthz", "/metrics"} {
			for range 4 {
				go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", path, nil))
			}
			synctest.Wait()
			rec := httptest.NewRecorder()
			h.ServeHTTP(rec, httptest.NewRequestWithContext(ctx, "GET", path, nil))
			if !strings.Contains(rec.Body.String(), "too many requests") {
				t.Errorf("%s: the fifth request got %q", path, rec.Body)
			}
		}
	})
}

func TestMetrics(t *testing.T) {
	s := serve(t, waltest.NewDisk(6))
	connect(t, s.addr, s.store.UUID(), hostOne).enroll(t, 7, 3)
	perCluster := fmt.Sprintf("tarbitrator_cluster_groups{cluster_id=\"%d\"} 1\n", testCluster)
	rec := httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics", nil))
	body, _ := io.ReadAll(rec.Body)
	for _, want := range []string{perCluster, "# HELP tarbitrator_clusters ", "# TYPE tarbitrator_position_updates_total counter\ntarbitrator_position_updates_total 0\n", "tarbitrator_disk_ok 1\n", "tarbitrator_disk_full 0\n"} {
		if !strings.Contains(string(body), want) {
			t.Errorf("metrics lack %q:\n%s", want, body)
		}
	}
	rec = httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), "GET", "/healthz", nil))
	if rec.Code != 200 {
		t.Errorf("healthz: %d", rec.Code)
	}
}

// TestIntakeIsFair checks that a cluster that floods the intake does not delay other clusters.
func TestIntakeIsFair(t *testing.T) {
	in := newIntake()
	flood := frame{peer.Remote{Cluster: 1}, make([]peer.Message, 600)}
	frames := 0
	for in.offer(flood) == nil {
		if frames++; frames > maxFrames {
			t.Fatal("a cluster's queue is unbounded")
		}
	}
	in.put(t.Context(), frame{peer.Remote{Cluster: 2}, make([]peer.Message, 1)})
	count := map[id.Cluster]int{}
	for _, f := range in.take() {
		count[f.remote.Cluster] += len(f.messages)
	}
	if count[1] != maxQuota || count[2] != 1 {
		t.Errorf("one step takes %v", count)
	}
	total := count[1]
	for range maxFrames {
		for _, f := range in.take() {
			total += len(f.messages)
		}
	}
	if total != frames*600 || len(in.mu.queues) != 0 {
		t.Errorf("%d messages came through, %d queues are left", total, len(in.mu.queues))
	}
}

// FuzzLookup checks that a lookup on an empty store either fails or returns only the arbitrator's
// identity.
func FuzzLookup(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"end_point":"host:6030"}`))
	f.Add([]byte(`{"end_point":7}`))
	s := &Server{store: newTestStore()}
	f.Fuzz(func(t *testing.T, req []byte) {
		body, err := s.lookup(t.Context(), peer.Remote{}, req)
		var got lookupReply
		if err == nil && (json.Unmarshal(body, &got) != nil || !reflect.DeepEqual(got, lookupReply{Witness: id.UUID{}.String()})) {
			t.Errorf("%q: got %s", req, body)
		}
	})
}

// A retirement leaves a tombstone, so its cluster must count towards MaxClusters.
func TestRetirementRegistersItsCluster(t *testing.T) {
	s := serve(t, waltest.NewDisk(5))
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.roundTrip(t, peer.Message{Kind: peer.KindRetire, Group: 7, To: 3, Enroll: &peer.Enroll{Witness: a.witness}})
	if st := status(t, s.Server); len(st.Clusters) != st.Counts.Clusters {
		t.Errorf("%d clusters are registered, but %d have records", len(st.Clusters), st.Counts.Clusters)
	}
}

// A connection may claim a cluster's ID before that cluster enrols. It must not get a host into the cluster's record.
func TestImpostorRecordsNoHost(t *testing.T) {
	s := serve(t, waltest.NewDisk(3))
	connect(t, s.addr, s.store.UUID(), hostOne).enroll(t, 7, 3)

	impostor := peer.Identity{Cluster: testCluster, Host: 1, Secret: peer.Secret{1}}
	keys := impostor.VotesKeys()
	s.onSequence(peer.Remote{Role: peer.Client, Cluster: testCluster, UUID: id.UUID{6}, Host: 1, Addr: "impostor:6030", Proved: keys.Newest}, 9)
	if got := s.store.Clusters()[testCluster][1]; got.Addr != "host:6030" {
		t.Errorf("dnode 1 is recorded as %+v", got)
	}
}
