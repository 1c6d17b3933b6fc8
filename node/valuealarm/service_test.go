package valuealarm

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// watchedHost records whether the Service has looked for alarms.
type watchedHost struct {
	Host
	asked atomic.Bool
}

func (h *watchedHost) View() *meta.View {
	h.asked.Store(true)
	return &meta.View{}
}

func TestNewLeaderPausesBeforeItWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leads atomic.Bool
		host := &watchedHost{}
		s := &Service{Config: Config{Host: host, Leads: leads.Load}, uptimes: newUptimeQueue()}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = s.Run(ctx) })() // Run never fails

		time.Sleep(10*time.Second + time.Millisecond)
		leads.Store(true)
		time.Sleep(2 * time.Second)
		if host.asked.Load() {
			t.Error("the watchers have started within 2 s of a failover")
		}
		time.Sleep(time.Second)
		if !host.asked.Load() {
			t.Error("the watchers have not started within 3 s of a failover")
		}
	})
}
