package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

func TestFailoverKeepsAcknowledgedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)

		var clients sync.WaitGroup
		var mu sync.Mutex
		acked := map[string]bool{}
		for c := range 8 {
			clients.Go(func() {
				for i := range 50 {
					data := fmt.Sprintf("%d.%d", c, i)
					if _, err := master.Propose(t.Context(), 2, []byte(data)); err != nil {
						return // the leader was killed
					}
					mu.Lock()
					acked[data] = true
					mu.Unlock()
				}
			})
		}
		time.Sleep(3 * time.Millisecond)
		cl.kill(master)
		clients.Wait()
		time.Sleep(time.Second)

		if _, err := master.Propose(t.Context(), 2, []byte("x")); !errors.Is(err, ErrNoGroup) && !errors.Is(err, ErrStopped) {
			t.Errorf("proposal on a stopped host: %v", err)
		}
		n, err := other.Propose(t.Context(), 2, []byte("last"))
		if err != nil {
			t.Fatalf("the other host did not take over: %v", err)
		}
		if err := other.Read(t.Context(), 2); err != nil {
			t.Fatalf("read: %v", err)
		}
		list := other.list.list()
		if len(list) != n.(int) || len(acked) == 0 {
			t.Errorf("got %v entries, result says %v; %d acknowledged", len(list), n, len(acked))
		}
		for data := range acked {
			if !slices.Contains(list, data) {
				t.Errorf("%s was acknowledged and is lost", data)
			}
		}
	})
}

// A partitioned leader cannot learn the outcome of its last entry. The proposal must fail as soon
// as leadership is lost, not when the partition heals, and must never return the result of the
// entry that replaced it.
func TestLostLeadershipFailsProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		cl.isolated.Store(master)
		answered := make(chan error, 1)
		go func() {
			_, err := master.Propose(t.Context(), 2, []byte("lost"))
			answered <- err
		}()
		time.Sleep(5 * time.Second)
		if _, err := other.Propose(t.Context(), 2, []byte("in its place")); err != nil {
			t.Fatalf("the other host did not take over: %v", err)
		}
		select {
		case err := <-answered:
			if !errors.Is(err, ErrUnknownOutcome) {
				t.Errorf("got %v, want %v", err, ErrUnknownOutcome)
			}
		default:
			t.Error("the proposal is still pending after leadership was lost")
		}
		cl.isolated.Store(nil)
		time.Sleep(3 * time.Second)
		if got := master.list.list(); !slices.Equal(got, []string{"in its place"}) {
			t.Errorf("after the partition healed, the old leader has %v", got)
		}
	})
}

func TestFollowerNamesTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, master, other := newPair(t)
		_, err := other.Propose(t.Context(), 2, []byte("x"))
		var nl *NotLeaderError
		if !errors.As(err, &nl) || nl.Leader != master.uuid {
			t.Errorf("got %v, want a NotLeaderError that names %s", err, master.uuid.Short())
		}
		if err := other.Read(t.Context(), 2); !errors.As(err, &nl) {
			t.Errorf("read on a follower: %v", err)
		}
		if _, err := other.Propose(t.Context(), 9, []byte("x")); !errors.Is(err, ErrNoGroup) {
			t.Errorf("got %v, want %v", err, ErrNoGroup)
		}
	})
}

func TestHandOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, master, other := newPair(t)
		if err := master.HandOver(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		if s, _ := other.Status(2); s.Role != RoleMaster {
			t.Errorf("after the hand-over the other is %v", s.Role)
		}
	})
}

// A leader with a full disk refuses writes. The other host takes over and commits with the
// arbitrator.
func TestFullLeaderTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, master, other := newPair(t)
		master.DiskSpace(true)
		time.Sleep(time.Second)
		if _, err := master.Propose(t.Context(), 2, []byte("no room")); err == nil {
			t.Error("a full host accepted a write")
		}
		if _, err := other.Propose(t.Context(), 2, []byte("room")); err != nil {
			t.Errorf("the other host did not take over: %v", err)
		}
		other.DiskSpace(true)
		time.Sleep(time.Second)
		master.DiskSpace(false)
		other.DiskSpace(false)
		time.Sleep(time.Second)
		if got, want := master.list.list(), other.list.list(); !slices.Equal(got, want) {
			t.Errorf("after space was freed, the old leader has %v, the new one %v", got, want)
		}
	})
}

// A full host accepts no entries as a follower, so without the arbitrator no other leader could
// commit. The full host therefore remains leader and keeps serving reads.
func TestFullLeaderStaysWithoutArbitrator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, _ := newPair(t)
		cl.arbitratorDown.Store(true)
		time.Sleep(time.Minute)
		master.DiskSpace(true)
		time.Sleep(time.Second)
		if err := master.Read(t.Context(), 2); err != nil {
			t.Errorf("read at a full leader: %v", err)
		}
	})
}

func TestApplyErrorStopsReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, master, other := newPair(t)
		master.list.mu.Lock()
		master.list.fail = errors.New("disk is on fire")
		master.list.mu.Unlock()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := master.Propose(ctx, 2, []byte("x")); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v, want %v", err, ErrUnknownOutcome)
		}
		time.Sleep(3 * time.Second)
		if s, _ := master.Status(2); s.Faulty == nil {
			t.Error("the failed group is not faulty")
		}
		if _, err := other.Propose(t.Context(), 2, []byte("y")); err != nil {
			t.Errorf("the other host did not take over: %v", err)
		}
	})
}

func TestRestartReplaysFromCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		for i := range 5 {
			if _, err := master.Propose(t.Context(), 2, fmt.Append(nil, i)); err != nil {
				t.Fatal(err)
			}
		}
		cl.kill(other)
		other = cl.startHost(other.uuid, other.log.mem, other.list.disk)
		master.LinkChanged(peer.Remote{UUID: other.uuid, Host: 1, Level: level.Newest}, peer.LinkUp)
		stored, err := other.Stored()
		if err != nil || len(stored) != 1 || !stored[0].Formed || len(stored[0].Members) != 3 {
			t.Fatalf("stored %+v, %v", stored, err)
		}
		if err := other.Attach(t.Context(), 2, other.list); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if got, want := other.list.list(), master.list.list(); !slices.Equal(got, want) {
			t.Errorf("replayed %v, want %v", got, want)
		}
		if s, _ := other.Status(2); s.Role != RoleSlave {
			t.Errorf("after the restart it is %v, want slave", s.Role)
		}
		if err := other.Drop(t.Context(), 2); err != nil || !other.list.closed {
			t.Errorf("drop: %v, closed %v", err, other.list.closed)
		}
	})
}

// A host that crashed while dropping a replica does not attach it again, but must still be able to
// delete its log.
func TestDropWithoutAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, _, other := newPair(t)
		cl.kill(other)
		other = cl.startHost(other.uuid, other.log.mem, other.list.disk)
		if err := other.Drop(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		if stored, err := other.Stored(); err != nil || len(stored) != 0 {
			t.Errorf("the log still holds %+v, %v", stored, err)
		}
		if err := other.Drop(t.Context(), 2); err != nil {
			t.Errorf("dropping it again: %v", err)
		}
	})
}

// A membership change is refused if it was planned for a different set of voters.
func TestStaleMembershipChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, master, other := newPair(t)
		s, _ := other.Status(2)
		c := Change{Remove: []id.Replica{s.Self}, Voters: []id.Replica{3, 2, 1, 4}}
		if err := master.ChangeMembers(t.Context(), 2, c); !errors.Is(err, ErrChanging) {
			t.Errorf("planned for four voters: got %v, want ErrChanging", err)
		}
		c.Voters = c.Voters[:3]
		if err := master.ChangeMembers(t.Context(), 2, c); err != nil {
			t.Errorf("planned for the three actual voters: %v", err)
		}
	})
}
