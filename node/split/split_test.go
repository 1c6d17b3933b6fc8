package split

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/limits/attempt"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// testHost has the only replicas of vgroup 2 and of its successors 3 and 4.
type testHost struct {
	replicas  map[id.Group]*vnode.Vnode
	view      atomic.Pointer[meta.View]
	shipped   atomic.Pointer[plan.SplitProgress]
	cut       atomic.Bool // makes Forward block
	throttled atomic.Int64
}

func (h *testHost) View() *meta.View                                  { return h.view.Load() }
func (h *testHost) Vnode(g id.Group) (*vnode.Vnode, bool)             { return h.replicas[g], true }
func (h *testHost) SetSplitProgress(_ id.Group, s plan.SplitProgress) { h.shipped.Store(&s) }
func (h *testHost) Read(context.Context, id.Group) error              { return nil }
func (h *testHost) Dnode() id.Host                                    { return 1 }
func (h *testHost) Boot() uint64                                      { return 1 }
func (h *testHost) Watch() <-chan struct{}                            { return nil }
func (h *testHost) Exec(context.Context, command.Command) error       { return nil }

func (h *testHost) Forward(ctx context.Context, g id.Group, _ string, body []byte) ([]byte, error) {
	for h.cut.Load() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return shipper.Adopt(ctx, h.replicas[g], body)
}

func (h *testHost) Propose(_ context.Context, g id.Group, data []byte) (any, error) {
	results, err := h.replicas[g].Apply([]consensus.Entry{{Index: h.replicas[g].Applied() + 1, Term: 1, Data: data}})
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

func (h *testHost) step(round uint64, phase meta.SplitPhase) {
	db := meta.Database{Name: "d", Groups: []id.Group{2}, Split: meta.Split{Phase: phase, Groups: []id.Group{3, 4}, Epoch: 1, Round: round}}
	if phase == meta.Switched {
		db.Groups, db.Split.Groups = db.Split.Groups, db.Groups
	}
	h.view.Store(&meta.View{
		Databases: []meta.Database{db}, LastDefinition: round, Groups: []meta.Group{{ID: 3, State: meta.Formed}, {ID: 4, State: meta.Formed}},
	})
}

func newTestHost(t *testing.T) *testHost {
	h, log := &testHost{replicas: map[id.Group]*vnode.Vnode{}}, slog.New(slog.DiscardHandler)
	var running sync.WaitGroup
	for _, g := range []id.Group{2, 3, 4} {
		v, err := vnode.Open(vnode.Config{Dir: t.TempDir(), Group: g, Cluster: 7}, 0, h, time.Now, log)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = v.Close() })
		running.Go(func() { _ = v.Run(t.Context()) })
		v.LeaderChanged(1, id.UUID{1}, true)
		h.replicas[g] = v
	}
	h.view.Store(&meta.View{})
	h.SetSplitProgress(2, plan.SplitProgress{})
	throttle := func(_ context.Context, bytes int) error { h.throttled.Add(int64(bytes)); return nil }
	running.Go(func() { _ = New(h, attempt.New(h, false, log), throttle, log).Run(t.Context()) })
	t.Cleanup(running.Wait)
	return h
}

// createTable creates a table with enough rows to make a copy pass call the rate limiter.
func (h *testHost) createTable(t *testing.T, name string) {
	columns := []col.Column{{Name: "ts", Type: col.TypeTimestamp}, {Name: "n", Type: col.TypeInt}}
	rows, now := col.NewRows(columns[1:], 0), time.Now().UnixMilli()
	for n := range int64(20_000) {
		rows.Timestamps, rows.Columns[0].Ints = append(rows.Timestamps, now+n), append(rows.Columns[0].Ints, n)
	}
	for _, cmd := range []op.Op{op.CreateTable{Name: name, Columns: columns}, op.Insert{Tables: []op.TableRows{{Table: name, Rows: rows}}}} {
		if _, err := h.replicas[2].Write(t.Context(), op.Statement{Op: cmd}); err != nil {
			t.Fatal(err)
		}
	}
}

// A seal is removed even if its pass hangs, and the next round copies the data written since.
func TestHostFollowsTheView(t *testing.T) {
	h := newTestHost(t)
	reads := func(want error) func() bool {
		return func() bool { return errors.Is(h.replicas[2].Read(t.Context()), want) }
	}
	step := func(round uint64, phase meta.SplitPhase, done func() bool) {
		t.Helper()
		h.step(round, phase)
		for until := time.Now().Add(wait.Limit); !done(); time.Sleep(time.Millisecond) {
			if time.Now().After(until) {
				t.Fatalf("timed out in round %d, %s: %+v", round, phase, h.shipped.Load())
			}
		}
	}
	h.createTable(t, "t0")
	step(1, meta.Shipping, func() bool { return h.shipped.Load().Round == 1 && h.throttled.Load() > 0 })
	h.cut.Store(true)
	step(2, meta.Sealed, reads(fault.ErrSealed))
	step(3, meta.Shipping, reads(nil))
	h.createTable(t, "t1")
	h.createTable(t, "t2")
	h.cut.Store(false)
	step(4, meta.Sealed, func() bool { s := h.shipped.Load(); return s.Round == 4 && s.Final })
	step(5, meta.Switched, reads(fault.ErrSuperseded))
	for n := range 3 {
		if name := fmt.Sprint("t", n); h.replicas[3+id.Group(meta.Shard(name, 2))].Table(name) == nil {
			t.Errorf("%s is not in the vgroup that its hash selects", name)
		}
	}
}
