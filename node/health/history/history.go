package history

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file has the Recorder, which takes the samples and owns the store.

// Method asks another host for its latest sample.
const Method rpc.Direct[rpc.None, Sample] = "history.sample"

const (
	fetchTimeout = time.Second
	// stopTimeout is how long Run waits for the disk when it is cancelled.
	stopTimeout = time.Second
)

// A Sample describes one data host during about five seconds; client.HistorySeries defines the values.
// Hosts exchange it as JSON. A nil field was not measured.
type Sample struct {
	RowsPerSecond float64        `json:"rows_per_second"`
	Writes        int64          `json:"writes"`
	MeanWrite     time.Duration  `json:"mean_write_ns"`
	LongestWrite  time.Duration  `json:"longest_write_ns"`
	UsedBytes     uint64         `json:"used_bytes"`
	OneCopyAge    *time.Duration `json:"one_copy_ns,omitempty"`
	CPUPercent    *float64       `json:"cpu_percent,omitempty"`
	MemoryBytes   *int           `json:"memory_bytes,omitempty"`
}

func (s Sample) stats(dnode id.Host) hostStats {
	single := func(v float64) stat { return newStat(1, v, v) }
	h := hostStats{Dnode: dnode}
	h.Stats[rowsPerSecond] = single(s.RowsPerSecond)
	h.Stats[writeSeconds] = newStat(s.Writes, s.MeanWrite.Seconds(), s.LongestWrite.Seconds())
	h.Stats[usedBytes] = single(float64(s.UsedBytes))
	if s.OneCopyAge != nil {
		h.Stats[oneCopySeconds] = single(s.OneCopyAge.Seconds())
	}
	if s.CPUPercent != nil {
		h.Stats[cpuPercent] = single(*s.CPUPercent)
	}
	if s.MemoryBytes != nil {
		h.Stats[memoryBytes] = single(float64(*s.MemoryBytes))
	}
	return h
}

// Config connects a Recorder to its host. None of the functions may wait for a disk.
type Config struct {
	DataDir string
	// Gauges returns this host's UsedBytes and OneCopyAge. The Recorder sets the other fields.
	Gauges func() Sample
	// Hosts returns this host's ID, which is zero until it has joined, and the other data hosts.
	Hosts func() (self id.Host, others map[id.Host]id.UUID)
	// Call invokes a method on another host.
	Call rpc.CallFunc
	// Now returns the time for dates. It may jump.
	Now func() time.Time
	Log *slog.Logger
}

// A Recorder records the history. It is safe for concurrent use.
type Recorder struct {
	config  Config
	dir     string
	process uint32
	started time.Time
	changed loop.Waker // the store has unsaved records

	cpuSeconds float64 // of the process at the latest sample; owned by Run

	mu struct {
		sync.Mutex
		writes writeTotals   // since the latest sample
		latest *Sample       // of this host; nil before the first
		raised []alarm.Alarm // from the last SetAlarms
		store  *store        // replaced once, when the files have been read

		interrupted interruptions // by the last restart
	}
}

type writeTotals struct {
	count, rows  int64
	sum, longest time.Duration
}

// New returns a Recorder. It does no I/O.
func New(config Config) *Recorder {
	r := &Recorder{
		config:  config,
		dir:     filepath.Join(config.DataDir, "history"),
		process: rand.Uint32(),
		started: time.Now(),
		changed: loop.NewWaker(),
	}
	r.mu.store = newStore()
	return r
}

func (r *Recorder) now() moment {
	return moment{UnixMilli: r.config.Now().UnixMilli(), UptimeMilli: time.Since(r.started).Milliseconds(), Process: r.process}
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

// SetAlarms records that exactly these alarms are raised now. The caller must not change raised afterwards.
func (r *Recorder) SetAlarms(raised []alarm.Alarm) {
	now := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.interrupted.forgetCleared(r.mu.raised, raised)
	r.mu.raised = raised
	r.mu.store.setAlarms(now, time.Now(), raised)
	r.changed.Wake()
}

// Backdate returns a copy of raised, in which each alarm that has outlasted a restart of this host has its original Since.
func (r *Recorder) Backdate(raised []alarm.Alarm) []alarm.Alarm {
	now := r.now()
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.interrupted.backdate(now, time.Now(), raised)
}

// Run takes a sample every five seconds until ctx ends. It returns nil. If the disk hangs, Run returns
// without the goroutine that waits for it, which ends when the disk responds.
func (r *Recorder) Run(ctx context.Context) error {
	saved := make(chan struct{})
	go func() {
		defer close(saved)
		r.persist(ctx)
	}()
	previous := time.Now()
	r.measureProcess(new(Sample), interval) // the first sample must not count earlier CPU time
	for range loop.Every(ctx, interval) {
		now, at := time.Now(), r.now()
		own := r.sample(now.Sub(previous))
		previous = now
		if self, others := r.config.Hosts(); self != 0 {
			r.add(at, append([]hostStats{own.stats(self)}, r.fetch(ctx, others)...))
		}
	}
	select {
	case <-saved:
	case <-time.After(stopTimeout):
	}
	return nil
}

// sample ends the current interval, which has lasted for elapsed, and returns this host's sample.
func (r *Recorder) sample(elapsed time.Duration) Sample {
	s := r.config.Gauges()
	r.measureProcess(&s, elapsed)
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.mu.writes; w.count > 0 {
		s.Writes, s.RowsPerSecond = w.count, float64(w.rows)/elapsed.Seconds()
		s.MeanWrite, s.LongestWrite = w.sum/time.Duration(w.count), w.longest
	}
	r.mu.writes, r.mu.latest = writeTotals{}, &s
	return s
}

// measureProcess sets the CPU time and the memory in s. A system without /proc has no such charts.
func (r *Recorder) measureProcess(s *Sample, elapsed time.Duration) {
	self, err := procfs.Self()
	if err != nil {
		return
	}
	stat, err := self.Stat()
	if err != nil {
		return
	}
	cores := (stat.CPUTime() - r.cpuSeconds) / elapsed.Seconds()
	r.cpuSeconds = stat.CPUTime()
	s.CPUPercent = new(min(100, 100*cores/float64(runtime.NumCPU())))
	s.MemoryBytes = new(stat.ResidentMemory())
}

// fetch calls the hosts with the lowest IDs in parallel. It omits a host whose call fails, which leaves
// a gap in its charts.
func (r *Recorder) fetch(ctx context.Context, hosts map[id.Host]id.UUID) []hostStats {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	dnodes := slices.Sorted(maps.Keys(hosts))
	fetched := make([]hostStats, min(len(dnodes), maxHosts-1))
	var calls sync.WaitGroup
	for i := range fetched {
		calls.Go(func() {
			if s, err := Method.Call(ctx, r.config.Call, hosts[dnodes[i]], rpc.None{}); err == nil {
				fetched[i] = s.stats(dnodes[i])
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(fetched, func(h hostStats) bool { return h.Dnode == 0 })
}

func (r *Recorder) add(at moment, hosts []hostStats) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.store.addSample(at, hosts)
	r.changed.Wake()
}

// persist reads the files, and then saves each change until ctx ends. After an error it tries again at the
// next change. It writes nothing before it has read the files, because it would overwrite their newest records.
func (r *Recorder) persist(ctx context.Context) {
	loaded, failing := false, false
	for {
		var err error
		if !loaded {
			err = r.load()
			loaded = err == nil
		}
		if loaded {
			err = r.save()
		}
		if err != nil && !failing {
			r.config.Log.Warn("cannot access the history of the console; it is kept in memory until the disk works again",
				"dir", r.dir, "err", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		}
	}
}

// load replaces the store with the content of the files, followed by the samples of the last hour and
// the alarms that are raised.
func (r *Recorder) load() error {
	s, damaged, err := load(r.dir)
	if err != nil {
		return err
	}
	if damaged > 0 {
		r.config.Log.Warn("skipped damaged records in the history of the console; its charts have gaps", "dir", r.dir, "records", damaged)
	}
	now, interrupted := r.now(), s.interruptions()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.interrupted = interrupted
	for _, x := range r.mu.store.points[0].records {
		s.addSample(x.value.at, x.value.hosts)
	}
	s.setAlarms(now, time.Now(), r.mu.raised)
	r.mu.store = s
	return nil
}

// save writes unsaved records, and returns the first error.
func (r *Recorder) save() (first error) {
	r.mu.Lock()
	writes := r.mu.store.takeUnsaved()
	r.mu.Unlock()
	for _, w := range writes {
		if err := w.perform(r.dir); err != nil {
			first = cmp.Or(first, err)
			r.mu.Lock()
			w.failed()
			r.mu.Unlock()
		}
	}
	return first
}

// Serve implements Method.
func (r *Recorder) Serve(context.Context, rpc.None) (Sample, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.latest == nil {
		return Sample{}, errors.New("no sample has been taken yet")
	}
	return *r.mu.latest, nil
}

// Query returns the history of the span before end, without the failovers. An end that is zero or in the
// future means now. The span must be positive and at most Span.
func (r *Recorder) Query(span time.Duration, end time.Time) client.History {
	r.mu.Lock()
	s := r.mu.store.clone() // ObserveWrite must not wait for the query
	r.mu.Unlock()
	now := r.now()
	if latest := time.UnixMilli(now.UnixMilli); end.IsZero() || end.After(latest) {
		end = latest
	}
	return s.query(now, end.Add(-span), end)
}
