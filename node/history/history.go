// Package history keeps the last hour of a few measurements in memory, for the charts of the console.
//
// Each data host samples itself and fetches the latest sample of every other host. The history of a
// host that has failed is therefore still available from the others. Nothing is stored in a
// database, so recording continues without a master and on a full disk.
package history

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// Method asks another host for its latest sample.
const Method rpc.Direct[rpc.None, client.Sample] = "history.sample"

const (
	interval     = 5 * time.Second
	maxPoints    = int(time.Hour / interval)
	fetchTimeout = time.Second
)

// A Recorder records the history. It is safe for concurrent use once its fields are set.
type Recorder struct {
	// Gauges returns this host's disk use and lag. The Recorder sets the other fields of the sample.
	Gauges func() client.Sample
	// Hosts returns this host's ID, which is zero until it has joined, and the other data hosts.
	Hosts func() (self id.Host, others map[id.Host]id.UUID)
	// Call invokes a method on another host.
	Call rpc.CallFunc

	mu struct {
		sync.Mutex
		writes writeTotals           // since the latest sample
		latest *client.Sample        // of this host; nil before the first
		points []client.HistoryPoint // at most maxPoints; their maps are immutable
	}
}

type writeTotals struct {
	count, rows  int64
	sum, longest time.Duration
}

// ObserveWrite records a completed client write.
func (r *Recorder) ObserveWrite(rows int64, took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &r.mu.writes
	w.count++
	w.rows += rows
	w.sum += took
	w.longest = max(w.longest, took)
}

// Run adds a point every five seconds until ctx ends. It returns nil.
func (r *Recorder) Run(ctx context.Context) error {
	previous := time.Now()
	for range loop.Every(ctx, interval) {
		now := time.Now()
		own := r.sample(now.Sub(previous))
		previous = now
		if self, others := r.Hosts(); self != 0 {
			samples := r.fetch(ctx, others)
			samples[uint32(self)] = own
			r.add(client.HistoryPoint{At: now, Hosts: samples})
		}
	}
	return nil
}

// sample ends the current interval, which has lasted for elapsed, and returns this host's sample.
func (r *Recorder) sample(elapsed time.Duration) client.Sample {
	s := r.Gauges()
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.mu.writes; w.count > 0 {
		s.Writes, s.RowsPerSecond = w.count, float64(w.rows)/elapsed.Seconds()
		s.MeanWrite, s.LongestWrite = w.sum/time.Duration(w.count), w.longest
	}
	r.mu.writes, r.mu.latest = writeTotals{}, &s
	return s
}

// fetch calls the hosts in parallel. It omits a host whose call fails, which leaves a gap in its chart.
func (r *Recorder) fetch(ctx context.Context, hosts map[id.Host]id.UUID) map[uint32]client.Sample {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var mu sync.Mutex // guards samples
	samples := map[uint32]client.Sample{}
	for host, uuid := range hosts {
		calls.Go(func() {
			if s, err := Method.Call(ctx, r.Call, uuid, rpc.None{}); err == nil {
				mu.Lock()
				defer mu.Unlock()
				samples[uint32(host)] = s
			}
		})
	}
	calls.Wait()
	return samples
}

func (r *Recorder) add(p client.HistoryPoint) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.mu.points) == maxPoints {
		r.mu.points = slices.Delete(r.mu.points, 0, 1)
	}
	r.mu.points = append(r.mu.points, p)
}

// Serve implements Method.
func (r *Recorder) Serve(context.Context, rpc.None) (client.Sample, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.latest == nil {
		return client.Sample{}, errors.New("no sample has been taken yet")
	}
	return *r.mu.latest, nil
}

// Points returns the history, oldest first. The caller must not change the maps. Times are derived
// from ages on the monotonic clock, so they ascend even if the wall clock was set back.
func (r *Recorder) Points() []client.HistoryPoint {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	points := make([]client.HistoryPoint, len(r.mu.points))
	for i, p := range r.mu.points {
		age := now.Sub(p.At) // monotonic
		points[i] = client.HistoryPoint{At: now.Add(-age), Hosts: p.Hosts}
	}
	return points
}
