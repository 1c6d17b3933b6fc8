package promapi

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// The hook depends on details of Prometheus, which an upgrade may change.
func TestEngineWaitsForASlot(t *testing.T) {
	promEngine()
	synctest.Test(t, func(t *testing.T) {
		slots, began := cpu.NewScheduler(1), time.Now()
		other := slots.Begin(t.Context(), "other")
		cpu.Yield(other)
		time.AfterFunc(time.Millisecond, func() { cpu.Release(other) })
		q, err := params{query: "vector(1)"}.compile(context.Background(), storage.NoopQuerier(), false)
		if err != nil {
			t.Fatal(err)
		}
		if result := q.Exec(slots.Begin(t.Context(), "app")); result.Err != nil || time.Since(began) != time.Millisecond {
			t.Errorf("got %v after %s, want a result when the slot is free", result, time.Since(began))
		}
	})
}
