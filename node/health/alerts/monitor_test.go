package alerts

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// An alarm is logged only when it is raised and when it is cleared.
func TestAlarmsAreLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		var offline atomic.Bool
		a := &Monitor{Log: slog.New(slog.NewTextHandler(&log, nil)), Check: func() ([]alarm.Finding, status.Overview) {
			if !offline.Load() {
				return nil, status.Overview{Metadata: status.GroupRow{Mode: consensus.ModeSync}}
			}
			return []alarm.Finding{{Code: alarm.HostOffline, Object: "dnode 2", Description: "it is offline", Action: "start it"}}, status.Overview{}
		}}
		ctx, stop := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- a.Run(ctx) }()

		time.Sleep(time.Minute + CheckInterval/2) // between two checks
		if o := a.State(); o.Mode != consensus.ModeSync || time.Since(o.Since) < 59*time.Second {
			t.Errorf("mode %v since %v", o.Mode, o.Since)
		}
		offline.Store(true)
		time.Sleep(time.Hour)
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

func TestOneFaultIsLoggedOnceForAllDatabases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		m := &Monitor{Log: slog.New(slog.NewTextHandler(&log, nil)), Check: func() ([]alarm.Finding, status.Overview) {
			return []alarm.Finding{
				{Code: alarm.Async, Object: "database a", Description: "dnode 2 is offline"},
				{Code: alarm.Async, Object: "database b", Description: "it has fewer replicas"},
				{Code: alarm.Async, Object: "database c", Description: "dnode 2 is offline"},
			}, status.Overview{}
		}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		m.Run(ctx)
		if strings.Count(log.String(), "\n") != 2 || !strings.Contains(log.String(), `code=ASYNC object="database a, database c"`) {
			t.Errorf("unexpected log:\n%s", log.String())
		}
	})
}
