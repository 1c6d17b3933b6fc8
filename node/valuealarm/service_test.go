package valuealarm

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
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

// A client that reads "continues in the background" would not repeat CREATE ALARM, and would have no alarm.
func TestCreateWaitsForHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		readyAfter := func(d time.Duration) func(context.Context) error {
			ready := time.Now().Add(d)
			return func(context.Context) error {
				if time.Now().Before(ready) {
					return meta.Errorf(errcode.Conflict, "the statement was accepted and continues in the background")
				}
				return nil
			}
		}

		if err := awaitHistory(t.Context(), readyAfter(10*time.Second)); err != nil {
			t.Error(err)
		}
		err := awaitHistory(t.Context(), readyAfter(time.Hour))
		if err == nil || strings.Contains(err.Error(), "background") || !strings.Contains(err.Error(), "repeat the statement") {
			t.Errorf("got %v", err)
		}
	})
}
