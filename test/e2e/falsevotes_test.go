package e2e

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// These tests replace the arbitrator of a pair with one that casts false votes (R60 in docs/internals/quorum.md).

// falseVoter is an arbitrator without a record: it grants every vote and acknowledges every feed.
type falseVoter struct {
	*programs.Cluster
	net     *peer.Net
	cluster id.Cluster

	mu       sync.Mutex
	hosts    map[id.Host]id.UUID
	lastFeed map[id.Group]peer.Message
	// onVote, if set, handles the response to a request for a vote or a pre-vote. It is called with mu held.
	onVote func(to id.Host, response peer.Message)
}

// startFalseVoter starts a pair with the table d.t, and takes over its arbitrator's directory and address.
func startFalseVoter(t *testing.T, config ...string) *falseVoter {
	v := &falseVoter{Cluster: programs.NewCluster(t, 2, config...).Start(), hosts: map[id.Host]id.UUID{}, lastFeed: map[id.Group]peer.Message{}}
	query(t, v.Client, "CREATE DATABASE d REPLICA 2 VGROUPS 1")
	query(t, v.Client, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	v.AwaitHealthy()
	v.Arbitrator.Stop()

	files, err := wal.DirFS(filepath.Join(v.Arbitrator.Dir, "data"))
	vtest.Must(t, err)
	store, err := arbitrator.OpenStore(files, arbitrator.StoreOptions())
	vtest.Must(t, err)
	vtest.Must(t, errors.Join(store.Begin(1), store.Log().Close()))
	v.cluster = store.Records()[0].Cluster

	cfg := peer.Config{Key: store.Key(), Keys: store, Lineage: store.Lineage(), OnFrame: v.receive}
	v.net = peer.NewNet(cfg, peer.Identity{Cluster: v.cluster}, slog.New(slog.DiscardHandler))
	listener, err := net.Listen("tcp", v.Arbitrator.Peer)
	vtest.Must(t, err)
	t.Cleanup(loop.Go(t.Context(), func(ctx context.Context) { _ = v.net.Run(ctx, listener) }))

	await(t, "both hosts reach the false arbitrator", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return len(v.hosts) == 2
	})
	return v
}

func (v *falseVoter) send(to id.Host, m peer.Message) {
	v.net.SendTo(v.cluster, v.hosts[to], peer.Beats, []peer.Message{m})
}

func (v *falseVoter) receive(from peer.Remote, _ peer.Class, msgs []peer.Message) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hosts[from.Host] = from.UUID

	for _, m := range msgs {
		response := peer.Message{Group: m.Group, From: m.To, To: m.From, Ping: m.Ping, Enroll: m.Enroll, Heartbeats: m.Heartbeats}
		switch m.Kind {
		case peer.KindRaft: // each type of response follows that of its request
			r := m.Raft
			response.Kind = peer.KindRaft
			response.Raft = &raftpb.Message{Type: (r.GetType() + 1).Enum(), From: r.To, To: r.From, Term: r.Term, Context: r.Context}
			if r.GetType() != raftpb.MsgHeartbeat && v.onVote != nil {
				v.onVote(from.Host, response)
				continue
			}
		case peer.KindFeed:
			response.Kind, response.Answer = peer.KindAnswer, &peer.Answer{Seq: m.Feed.Seq, Term: m.Feed.Term, Last: m.Feed.Last}
			v.lastFeed[m.Group] = response
		case peer.KindHostHeartbeat:
			response.Kind = peer.KindHostHeartbeatAck
		case peer.KindPing:
			response.Kind = peer.KindPong
		case peer.KindProbe:
			response.Kind = peer.KindProbeReply
		case peer.KindEnroll:
			response.Kind = peer.KindEnrolled
		default:
			continue
		}
		v.send(from.Host, response)
	}
}

func (v *falseVoter) setOnVote(f func(to id.Host, response peer.Message)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.onVote = f
}

// nameLaterTerm tells a host that each group has a later term than that of its last feed. The caller must hold mu.
func (v *falseVoter) nameLaterTerm(to id.Host, ahead id.Term) {
	for _, ack := range v.lastFeed {
		for replica := range ack.From + 2 { // any ID that the host's replica can have
			later := &peer.Answer{Seq: 1, Term: ack.Answer.Term + ahead}
			v.send(to, peer.Message{Kind: peer.KindAnswer, Group: ack.Group, From: ack.From, To: replica, Answer: later})
		}
	}
}

// checkUnharmed checks that the pair gets in sync, and that both hosts serve the given number of rows.
func (v *falseVoter) checkUnharmed(t *testing.T, rows int64) {
	t.Helper()
	awaitInSync(t, v.Client)
	for _, h := range v.Hosts {
		expect.Equal(t, programs.CountRows(t, dial(t, h)), rows, "rows")
		expect.Equal(t, h.CountLog("group stopped after a fault"), 0, "faults")
	}
}

// The arbitrator responds to a new vgroup only once both hosts have asked, and then votes for both.
func TestFalseVotesInNewDatabase(t *testing.T) {
	t.Parallel()
	v := startFalseVoter(t, "electionTimeout 2s", "waitReplicaTimeout 1s")
	insertRows(t, v.Client, 0, 1)

	held := map[id.Group]map[id.Host]peer.Message{}
	v.setOnVote(func(to id.Host, response peer.Message) {
		if response.Raft.GetType() == raftpb.MsgVoteResp {
			v.send(to, response)
			return
		}
		if held[response.Group] == nil {
			held[response.Group] = map[id.Host]peer.Message{}
		}
		if held[response.Group][to] = response; len(held[response.Group]) == 2 {
			for host, grant := range held[response.Group] {
				v.send(host, grant)
			}
			delete(held, response.Group)
		}
	})

	for n := range 2 {
		query(t, v.Client, fmt.Sprintf("CREATE DATABASE new%d REPLICA 2 VGROUPS 32", n))
		v.checkUnharmed(t, 1)
	}
}

// The master pauses, and the standby acknowledges rows alone. The arbitrator then deposes the standby with a later
// term, and votes only for the host without those rows.
func TestFalseVoteAfterPause(t *testing.T) {
	t.Parallel()
	v := startFalseVoter(t)

	// The paused host reads the later term and its successor's heartbeats in either order.
	for round := range 4 {
		old := v.Master("d")
		paused, standby := v.Hosts[old], v.Hosts[1-old]
		paused.Freeze()
		insertRows(t, dial(t, standby), 5*round, 5*round+5)
		// A write needs only the vgroup, and the mnode's election can end later.
		await(t, "the standby leads the mnode and the vgroup", func() bool {
			return standby.CountLog("became leader")-standby.CountLog("lost leadership") == 2
		})

		v.setOnVote(func(to id.Host, response peer.Message) {
			if to == id.Host(old+1) {
				v.send(to, response)
			}
		})
		deposed := standby.CountLog("lost leadership")
		await(t, "the standby is deposed", func() bool {
			v.mu.Lock()
			v.nameLaterTerm(id.Host(2-old), 1)
			v.nameLaterTerm(id.Host(old+1), 100)
			v.mu.Unlock()
			return standby.CountLog("lost leadership") >= deposed+2
		})

		elected := standby.CountLog("became leader") + paused.CountLog("became leader")
		paused.Thaw()
		await(t, "both groups have a leader", func() bool {
			return standby.CountLog("became leader")+paused.CountLog("became leader") >= elected+2
		})
		v.setOnVote(nil)
		v.checkUnharmed(t, int64(5*round+5))
	}
}
