package model

import (
	"context"
	"crypto/md5"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A collector writes to database d of one cluster for a whole run, and no step pauses it. It alternates
// between line protocol and remote write, and repeats a batch until it has a final response.
// Its super tables are not part of run.db; the ledger has their content.
type collector struct {
	ledger
	home        *cluster
	wake        chan struct{} // ends a pause
	lastFailure atomic.Value  // a string

	// Only its goroutine uses these.
	random    *rand.Rand
	firstTime time.Time // batch n has the timestamp firstTime + n ms
	backfills bool      // some batches are backfillAge older, so a shorter KEEP makes their series expire
}

const (
	collectorPause = 200 * time.Millisecond
	backfillAge    = 25 * 24 * time.Hour

	// A series is written while it is among the newest activeSeries.
	activeSeries     = 4
	batchesPerSeries = 8
	batchesPerField  = 30

	remoteWriteTable = "metrics"
	permanentField   = "v"
)

// The names are easy to confuse on purpose.
var (
	measurements     = []string{"disk.io", "disk_io"}
	recurringFields  = []string{"a.b", "a_b", "A_b"}
	collectedStables = []string{"disk.io", "disk_io", remoteWriteTable}
)

func seriesTable(key string) string { return fmt.Sprintf("t_%x", md5.Sum([]byte(key))) }

// isCollected reports whether a table or super table belongs to the collector.
func isCollected(name string) bool {
	isSeries := strings.HasPrefix(name, "t_") && name != linesTable
	return isSeries || slices.Contains(collectedStables, name)
}

// startCollector starts the collector, which runs until the test ends.
func (r *run) startCollector(seed uint64) {
	c := &collector{
		home: r.cluster, wake: make(chan struct{}, 1),
		random: rand.New(rand.NewPCG(seed, 1)), firstTime: r.newest, backfills: !r.grace,
	}
	var running sync.WaitGroup
	running.Go(func() { c.run(c.home.T.Context()) })
	r.T.Cleanup(running.Wait)
	r.collector = c
}

// A batch is one request and its samples.
type batch struct {
	path, body string
	time       time.Time
	samples    []sample
}

func (c *collector) run(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		b := c.newBatch(n)
		c.sending(b.samples)
		for !c.send(ctx, b) && ctx.Err() == nil {
			c.pause()
		}
		c.pause()
	}
}

func (c *collector) pause() {
	select {
	case <-c.wake:
	case <-time.After(collectorPause):
	}
}

// hurry makes the next request overlap with the caller's next statement.
func (c *collector) hurry() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *collector) newBatch(n int) *batch {
	b := &batch{time: c.firstTime.Add(time.Duration(n) * time.Millisecond)}
	first := n / batchesPerSeries
	if c.backfills && c.random.IntN(4) == 0 {
		b.time = b.time.Add(-backfillAge)
		first += activeSeries // these may expire just as their first current row arrives
	}
	for series := first; series < first+activeSeries; series++ {
		if n%2 == 0 {
			c.addLine(b, series, fmt.Sprint("f", n/batchesPerField))
		} else {
			c.addRemoteSample(b, series)
		}
	}
	return b
}

// addLine adds a line. Later series bring new tag keys and longer values.
func (c *collector) addLine(b *batch, series int, newestField string) {
	measurement := measurements[c.random.IntN(len(measurements))]
	tag := fmt.Sprintf("tag%d=%s%d", series/10, strings.Repeat("xxx", series%10), series)
	key := measurement + "," + tag
	var fields []string
	for _, field := range []string{permanentField, recurringFields[c.random.IntN(len(recurringFields))], newestField} {
		value := fmt.Sprint(c.random.IntN(1e6))
		fields = append(fields, field+"="+value+"i")
		b.samples = append(b.samples, sample{measurement, seriesTable(key), tag, field, b.time.UnixMilli(), value})
	}
	b.path = "/write?db=d&precision=ms"
	b.body += fmt.Sprintf("%s %s %d\n", key, strings.Join(fields, ","), b.time.UnixMilli())
}

func (c *collector) addRemoteSample(b *batch, series int) {
	name := fmt.Sprint("metric", series)
	value := c.random.IntN(1e6)
	tags := fmt.Sprintf(`labels={"__name__":%q}`, name)
	b.samples = append(b.samples, sample{remoteWriteTable, seriesTable("__name__=" + name), tags, permanentField, b.time.UnixMilli(), fmt.Sprint(value)})
	b.path = "/prometheus/v1/remote_write/d"
	b.body += load.RemoteSample(b.time, math.Float64bits(float64(value)), "__name__", name)
}

// send makes one attempt at a random host, and reports whether the response is final.
func (c *collector) send(ctx context.Context, b *batch) (final bool) {
	host := c.home.Hosts[rand.IntN(len(c.home.Hosts))] // the number of attempts must not affect c.random
	status, answer, err := load.Post(ctx, host.HTTP, b.path, b.body)
	// Telegraf keeps a batch for a missing database. Prometheus would discard it.
	awaitsDatabase := status == http.StatusNotFound && strings.HasPrefix(b.path, "/write")
	if err != nil || status == http.StatusServiceUnavailable || awaitsDatabase {
		c.lastFailure.Store(fmt.Sprintf("status %d, %s, %v", status, answer, err))
		return false
	}
	stored := status == http.StatusNoContent
	tooOld := b.time.Before(c.firstTime) && strings.Contains(answer, "timestamp out of range")
	if !stored && !tooOld {
		c.home.T.Errorf("the collector got status %d, %s for %v", status, answer, b.samples)
	}
	c.finish(stored)
	return true
}

// awaitProgress waits until another batch has a final response.
func (c *collector) awaitProgress() {
	before := len(c.expect())
	programs.AwaitSeen(c.home.T, "the collector writes", func() (bool, string) {
		c.hurry()
		return len(c.expect()) > before, fmt.Sprint(c.lastFailure.Load())
	})
}
