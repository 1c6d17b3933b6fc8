package arbitrator

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// frameOf returns a frame from host A with messages in the syntax of the stories.
func frameOf(t *testing.T, lines ...string) []Event {
	r := Received{Cluster: testCluster, From: hostA, To: selfUUID}
	for _, line := range lines {
		r.Messages = append(r.Messages, parseMessage(t, line))
	}
	return []Event{r}
}

func TestPulsesShareAWrite(t *testing.T) {
	cfg := DefaultConfig()
	cfg.PulseDelay = time.Second
	m := NewMachine(cfg, selfUUID, 0, []Record{{Key: Key{testCluster, 7, 3}, Term: 1}})
	pulse := func(n string) []Event {
		return frameOf(t, "feed 7/3 from=1 term=1 baseterm=1 committed seq="+n+" base="+n+" last="+n+" commit="+n)
	}
	for i, step := range []struct {
		now               time.Duration
		events            []Event
		writes, responses int
	}{
		{0, pulse("1"), 1, 0}, // the disk was idle
		{0, pulse("2"), 0, 0},
		{0, pulse("3"), 0, 0},
		{0, []Event{Synced{1}}, 0, 1},
		{time.Second, nil, 1, 0},
		{time.Second, []Event{Synced{2}}, 0, 2},
		{time.Second, pulse("4"), 0, 0},
		{time.Second, frameOf(t, "prevote 7/3 from=2 term=2 last=4 lastterm=1"), 0, 1}, // an election does not wait
		{time.Second, frameOf(t, "vote 7/3 from=2 term=2 last=4 lastterm=1"), 1, 0},
		{time.Second, []Event{Synced{3}}, 0, 2},
	} {
		writes, responses := 0, 0
		for _, e := range checkedStep(m, step.now, step.events) {
			switch e := e.(type) {
			case Write:
				writes++
			case Send:
				responses += len(e.Messages)
			}
		}
		if writes != step.writes || responses != step.responses {
			t.Fatalf("step %d: %d writes and %d responses, want %d and %d", i, writes, responses, step.writes, step.responses)
		}
	}
}

// No record votes twice, whichever prefix of forget's Write survives a crash.
func TestForgottenRecordsNeverVoteTwice(t *testing.T) {
	voted := []Record{{Key: Key{testCluster, 7, 5}, Term: 2, Vote: 1}, {Key: Key{testCluster, 8, 3}, Term: 2, Vote: 1}}
	m := NewMachine(DefaultConfig(), selfUUID, 0, voted)
	m.Forget(testCluster)
	w := checkedStep(m, 0, nil)[0].(Write)
	if m.Counts() != (Counts{}) || len(w.Removed) != len(voted) {
		t.Fatalf("after %+v: %+v", w, m.Counts())
	}
	for removed := range len(voted) + 1 {
		m = NewMachine(DefaultConfig(), selfUUID, 1, slices.Concat(w.Records, voted[removed:]))
		events := frameOf(t, "enroll 7/5", "enroll 8/3", "vote 7/5 from=2 term=2", "vote 8/3 from=2 term=2")
		for _, e := range checkedStep(m, 0, events) {
			if w, ok := e.(Write); ok {
				t.Errorf("%d records removed: an enrolment or a vote is written: %+v", removed, w)
			}
		}
	}
}

func TestForget(t *testing.T) {
	disk := waltest.NewDisk(1)
	s := serve(t, disk)
	a := connect(t, s.addr, s.store.UUID(), hostOne)
	a.enroll(t, 7, 3)
	forget := func(force bool, want error) {
		t.Helper()
		if err := s.Forget(t.Context(), testCluster, force); !errors.Is(err, want) {
			t.Fatalf("forget, force %t: got %v, want %v", force, err, want)
		}
	}
	restart := func() {
		disk.PowerOff()
		_ = s.stop()
		s = serve(t, disk)
	}
	forget(true, errConnected)
	a.SetPeers(nil)
	restart()
	forget(false, errHasVotes)
	forget(true, nil)
	restart()
	forget(true, errUnknownCluster)
	a = connect(t, s.addr, s.store.UUID(), hostOne)
	if got := a.enroll(t, 7, 3); got.Refusal != peer.Retired {
		t.Errorf("enrol the forgotten id: %+v", got)
	}
	if got := a.enroll(t, 7, 4); got.Kind != peer.KindEnrolled {
		t.Errorf("enrol a new id: %+v", got)
	}
}

func TestLastFailover(t *testing.T) {
	for flag, want := range map[string]time.Duration{"last=5": time.Hour, "last=4": 0, "last=5 transfer": 0} {
		m := NewMachine(DefaultConfig(), selfUUID, 0, []Record{{Key: Key{testCluster, 7, 3}, Term: 1, Commit: 5, CommitTerm: 1, Last: 5}})
		checkedStep(m, time.Hour, frameOf(t, "vote 7/3 from=1 term=2 lastterm=1 "+flag))
		if got := m.clusters[testCluster].lastFailover; got != want {
			t.Errorf("%s: got %v, want %v", flag, got, want)
		}
	}
}

// The probes of all clusters are answered by one sync, which begins after they have arrived.
func TestProbesShareASync(t *testing.T) {
	cfg := DefaultConfig()
	cfg.PulseDelay = time.Second
	m := NewMachine(cfg, selfUUID, 0, nil)
	probe := func(c id.Cluster) Event {
		return Received{Cluster: c, To: selfUUID, Messages: []peer.Message{{Kind: peer.KindProbe}}}
	}
	var got []string
	for i, e := range []Event{probe(1), probe(2), probe(3), Synced{1}, Synced{}, Synced{2}} {
		for _, effect := range checkedStep(m, time.Duration(i)*250*time.Millisecond, []Event{e}) {
			switch effect := effect.(type) {
			case Write:
				got = append(got, "write")
			case Send:
				got = append(got, fmt.Sprint(effect.Cluster, effect.Messages[0].SyncTime))
			}
		}
	}
	if want := []string{"write", "1 750ms", "write", "2 250ms", "3 250ms"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
