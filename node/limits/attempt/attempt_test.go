package attempt

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const testJob = 1

// metadata applies the commands of all hosts. It starts with one stored DELETE.
type metadata struct {
	loop.Signal
	mu   sync.Mutex
	view atomic.Pointer[meta.View]
}

func newMetadata() *metadata {
	m := &metadata{}
	m.view.Store(&meta.View{
		Index: testJob, Cluster: meta.Cluster{ID: 1},
		Definitions: []meta.Definition{{ID: testJob, Delete: meta.EvalTime{Now: 1}}},
	})
	return m
}

func (m *metadata) View() *meta.View { return m.view.Load() }

func (m *metadata) Exec(_ context.Context, c command.Command) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.View().Clone()
	r := command.Envelope{Command: c}.Apply(v, v.Index+1, 1)
	m.view.Store(v)
	m.Notify()
	return r.Error()
}

type testHost struct {
	*metadata
	dnode id.Host
}

func (h testHost) Dnode() id.Host { return h.dnode }
func (h testHost) Boot() uint64   { return uint64(h.dnode) }

func (m *metadata) start(t *testing.T, dnode id.Host, crashed bool) *Tracker {
	tracker := New(testHost{m, dnode}, crashed, slog.New(slog.DiscardHandler))
	t.Cleanup(loop.Go(t.Context(), func(ctx context.Context) { tracker.Run(ctx) }))
	return tracker
}

func TestHostsTakeTurnsUntilKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, finish := newMetadata(), make(chan struct{})
		var working atomic.Int32
		for dnode := range id.Host(3) {
			go m.start(t, dnode+1, false).Do(t.Context(), testJob, 0, func(ctx context.Context) error {
				working.Add(1)
				defer working.Add(-1)
				select {
				case <-finish:
				case <-ctx.Done():
				}
				return nil
			})
		}
		expect := func(hosts int32, attempts int) {
			t.Helper()
			synctest.Wait()
			if j := m.View().Job(testJob); working.Load() != hosts || j.Attempts != attempts {
				t.Fatalf("%d hosts work on %+v", working.Load(), j)
			}
		}
		expect(1, 1)
		finish <- struct{}{}
		expect(1, 2)
		m.Exec(t.Context(), command.Kill{Number: testJob})
		expect(0, 0)
	})
}

func TestSurvivorContinuesUnlessTheHostCrashed(t *testing.T) {
	for _, crashed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m, ended := newMetadata(), make(chan error)
			m.Exec(t.Context(), command.BeginAttempt{Job: testJob, Attempt: meta.Attempt{Dnode: 1, Boot: 99}})
			survivor := m.start(t, 2, false)
			go func() { ended <- survivor.Do(t.Context(), testJob, 0, context.Cause) }()
			synctest.Wait()
			m.start(t, 1, crashed)
			if err := <-ended; (err != nil) != crashed {
				t.Errorf("crashed %t: got %v", crashed, err)
			}
		})
	}
}
