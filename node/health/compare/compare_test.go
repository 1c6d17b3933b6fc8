package compare

import (
	"context"
	"encoding/json"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// fakeCluster has one vgroup on two other hosts. It has 100 slices, each of which takes a second.
type fakeCluster struct {
	Cluster
	mu      sync.Mutex
	view    *meta.View
	offline bool
}

func newFakeCluster() *fakeCluster {
	members := []meta.Member{{Replica: 1, Dnode: 1}, {Replica: 2, Dnode: 2}}
	return &fakeCluster{view: &meta.View{
		Cluster:   meta.Cluster{ID: 1},
		Databases: []meta.Database{{Name: "d", Groups: []id.Group{2}}},
		Groups:    []meta.Group{{ID: 2, Database: "d", State: meta.Formed, Members: members}},
	}}
}

func (f *fakeCluster) Self() id.UUID { return id.UUID{3} }

func (f *fakeCluster) View() *meta.View {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.view
}

func (f *fakeCluster) Exec(_ context.Context, c command.Command) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.view = f.view.Clone()
	return command.Envelope{At: time.Now(), Command: c}.Apply(f.view, f.view.Index+1, 1).Error()
}

// Forward returns the slice's first table as its log position.
func (f *fakeCluster) Forward(ctx context.Context, _ id.Group, method string, body []byte) ([]byte, error) {
	if f.offline {
		return nil, errNotInSync
	}
	if method == string(MethodShare) {
		return json.Marshal(Share{Passes: 1})
	}
	start, _ := MethodSlice.DecodeRequest(body)
	pos, _ := json.Marshal(start.Table)
	return pos, loop.Pause(ctx, time.Second)
}

func (f *fakeCluster) Ask(_ context.Context, _ id.UUID, _ id.Group, _ string, pos []byte) ([]byte, error) {
	var d scan.SliceDigest
	json.Unmarshal(pos, &d.Next.Table)
	d.Next.Table = (d.Next.Table + 1) % 100
	return json.Marshal(d)
}

// run runs the mnode leader for a total time, and restarts it every five minutes.
func (f *fakeCluster) run(total time.Duration) {
	const uptime = 5 * time.Minute
	leader := func(id.Group) (consensus.Status, bool) { return consensus.Status{Role: consensus.RoleMaster}, true }
	for range total / uptime {
		ctx, cancel := context.WithTimeout(context.Background(), uptime)
		(&Comparer{Cluster: f, Status: leader, Interval: 24 * time.Hour, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
		cancel()
	}
}

func TestPassesAreThrottledDailyAndResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster()
		f.view.Comparison.Ended = time.Now().AddDate(10, 0, 0) // by a wrong clock
		for _, step := range []struct {
			after   time.Duration
			pass    uint64
			running bool
		}{{15 * time.Minute, 1, true}, {15 * time.Minute, 1, false}, {23 * time.Hour, 1, false}, {2 * time.Hour, 2, false}} {
			f.run(step.after)
			if got := f.View().Comparison; got.Pass != step.pass || got.Running != step.running || got.Passed.IsZero() != step.running {
				t.Fatalf("got %+v, want %+v", got, step)
			}
		}
	})
}

func TestStalledPassRaisesAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster()
		f.offline = true
		f.run(4 * 24 * time.Hour)
		if got := Findings(f.View()); len(got) != 1 || got[0].Code != alarm.ComparisonOverdue {
			t.Errorf("got %v, want %s", got, alarm.ComparisonOverdue)
		}
		f.offline = false
		f.run(time.Hour)
		if got := Findings(f.View()); len(got) != 0 {
			t.Errorf("got %v after the host returned", got)
		}
	})
}

func TestScheduledPassIsPartial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster()
		f.offline = true
		f.run(5 * time.Minute)
		if got := f.View().Comparison; !got.Running || !got.Partial {
			t.Errorf("got %+v", got)
		}
	})
}

func (f *fakeCluster) Vnode(id.Group) (*vnode.Vnode, bool) { return nil, false }

// fixedCluster answers each request with the same response.
type fixedCluster struct {
	*fakeCluster
	response []byte
}

func (c fixedCluster) Ask(context.Context, id.UUID, id.Group, string, []byte) ([]byte, error) {
	return c.response, nil
}

func FuzzMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Tables":[{"ID":1,"Name":"t","Sum":2}],"Next":{"Table":1,"From":3}}`))
	f.Add([]byte(`7`))
	f.Fuzz(func(t *testing.T, body []byte) {
		c := &Comparer{Cluster: fixedCluster{newFakeCluster(), body}}
		_, serveSlice := MethodSlice.Serve(c.ServeSlice)
		_, serveDigest := MethodDigest.Serve(c.ServeDigest)
		_, sliceErr := serveSlice(t.Context(), id.UUID{}, 2, body)
		_, digestErr := serveDigest(t.Context(), id.UUID{}, 2, body)
		_, serveShare := MethodShare.Serve(c.ServeShare)
		_, shareErr := serveShare(t.Context(), id.UUID{}, 2, body)
		if sliceErr == nil || digestErr == nil || shareErr == nil {
			t.Error("a host without the replica has answered")
		}
		d, _ := c.fetchDigest(t.Context(), id.UUID{}, 2, 7)
		if _, differ := d.FirstDifference(d); differ {
			t.Errorf("%+v differs from itself", d)
		}
	})
}
