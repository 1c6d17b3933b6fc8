package history

import (
	"context"
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

func TestHistoryOutlivesTheOtherHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gauges := func() client.Sample { return client.Sample{UsedBytes: 7} }
		other := &Recorder{Gauges: gauges}
		other.ObserveWrite(40, time.Millisecond)
		other.ObserveWrite(10, 3*time.Millisecond)
		other.sample(interval)
		freezes := time.Now().Add(90 * time.Minute)
		r := &Recorder{
			Gauges: gauges,
			Hosts:  func() (id.Host, map[id.Host]id.UUID) { return 1, map[id.Host]id.UUID{2: {}} },
			Call: func(ctx context.Context, to id.UUID, _ string, _ []byte) ([]byte, error) {
				if time.Now().After(freezes) {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				_, serve := Method.Serve(other.Serve)
				return serve(ctx, to, nil)
			},
		}
		r.ObserveWrite(1, time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour+interval/2)
		defer cancel()
		if err := r.Run(ctx); err != nil {
			t.Fatal(err)
		}
		points := r.Points()
		first, last := points[0], points[len(points)-1]
		if len(points) != maxPoints || last.At.Sub(first.At) != time.Hour-interval {
			t.Errorf("got %d points from %v to %v, want one hour", len(points), first.At, last.At)
		}
		want := client.Sample{RowsPerSecond: 10, Writes: 2, MeanWrite: 2 * time.Millisecond, LongestWrite: 3 * time.Millisecond, UsedBytes: 7}
		if first.Hosts[2] != want {
			t.Errorf("the other host's sample is %+v, want %+v", first.Hosts[2], want)
		}
		if len(last.Hosts) != 1 || last.Hosts[1] != gauges() {
			t.Errorf("the last point is %+v, want only this host, without writes", last.Hosts)
		}
	})
}

// No response of another host may make the history impossible to send.
func FuzzFetch(f *testing.F) {
	f.Add([]byte(`{"rows_per_second":1e999,"writes":-1}`))
	f.Add([]byte(`{"rows_per_second":1.5}`))
	f.Fuzz(func(t *testing.T, response []byte) {
		r := Recorder{Call: func(context.Context, id.UUID, string, []byte) ([]byte, error) { return response, nil }}
		if _, err := json.Marshal(r.fetch(t.Context(), map[id.Host]id.UUID{2: {}})); err != nil {
			t.Fatal(err)
		}
	})
}
