package node

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/status"
)

// An alarm is logged only when it is raised and when it is cleared. The metrics show it while it
// is active.
func TestAlarmsAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		var offline atomic.Bool
		a := &alarmMonitor{log: slog.New(slog.NewTextHandler(&log, nil)), check: func() ([]alarm.Finding, status.Overview) {
			if !offline.Load() {
				return nil, status.Overview{Metadata: status.GroupRow{Mode: consensus.ModeSync}}
			}
			return []alarm.Finding{{Code: alarm.HostOffline, Object: "dnode 2", Description: "it is offline", Action: "start it"}}, status.Overview{}
		}}
		metrics := api.Metrics(slog.New(slog.DiscardHandler), api.Collectors{a.collect})
		scrape := func() string {
			w := httptest.NewRecorder()
			metrics.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			return w.Body.String()
		}
		ctx, stop := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- a.run(ctx) }()

		time.Sleep(time.Minute + alarmInterval/2) // between two checks
		if got := scrape(); strings.Contains(got, "HOST_OFFLINE") || !strings.Contains(got, `tnode_alarms{level="warning"} 0`) {
			t.Errorf("metrics of a healthy cluster:\n%s", got)
		}
		if o := a.current(); o.Mode != consensus.ModeSync || time.Since(o.Since) < 59*time.Second {
			t.Errorf("mode %v since %v", o.Mode, o.Since)
		}
		offline.Store(true)
		time.Sleep(time.Hour)
		if got := scrape(); !strings.Contains(got, `tnode_alarm{code="HOST_OFFLINE",level="warning",object="dnode 2"} 1`) ||
			!strings.Contains(got, `tnode_alarms{level="warning"} 1`) {
			t.Errorf("the metrics do not show the alarm:\n%s", got)
		}
		offline.Store(false)
		time.Sleep(time.Minute)
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], `level=WARN msg="alarm raised" code=HOST_OFFLINE object="dnode 2"`) ||
			!strings.Contains(lines[1], `level=INFO msg="alarm cleared" code=HOST_OFFLINE object="dnode 2" duration=1h0m0s`) {
			t.Errorf("unexpected log:\n%s", log.String())
		}
		if len(a.Alarms()) != 0 {
			t.Errorf("alarms at the end: %v", a.Alarms())
		}
	})
}
