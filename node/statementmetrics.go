package node

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/rest"
	"github.com/tarbitrator/tarbitrator/node/health/history"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file measures the SQL statements of clients for /metrics. The goroutines of HTTP requests
// update the counters, which are safe for concurrent use.

// timedRunner wraps a rest.Runner and records statement latency by kind, including the time spent
// waiting for a leader. A statement counts as unserved if the cluster could not run it or its
// outcome is unknown. Refused and cancelled statements do not count as unserved.
type timedRunner struct {
	runner  rest.Runner
	history *history.Recorder
	seconds *prometheus.HistogramVec
	// kinds has the histograms of timedRunner.seconds for each kind, looked up once.
	kinds [len(statementKinds)]struct{ done, failed prometheus.Observer }

	rows, bytes, unserved atomic.Uint64 // rows written, statement bytes, and failures not caused by the client
	lastUnserved          atomic.Int64  // Unix seconds of the last unserved statement; zero if none
}

func newTimedRunner(recorder *history.Recorder, runner rest.Runner) *timedRunner {
	t := &timedRunner{runner: runner, history: recorder, seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "tnode_statement_seconds", Help: "Statement duration on this host, by first keyword and outcome.",
		Buckets: []float64{0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25},
	}, []string{"kind", "outcome"})}
	for i, kind := range statementKinds {
		t.kinds[i].done, t.kinds[i].failed = t.seconds.WithLabelValues(kind, "done"), t.seconds.WithLabelValues(kind, "failed")
	}
	return t
}

// statementKinds lists the leading keywords that have their own metrics. The last element covers
// all other statements.
var statementKinds = [...]string{"insert", "select", "show", "create", "drop", "other"}

// kindOf returns the index of a statement's kind in statementKinds.
func kindOf(statement []byte) int {
	last := len(statementKinds) - 1
	for i, word := range statementKinds[:last] {
		if len(statement) >= len(word) && bytes.EqualFold(statement[:len(word)], []byte(word)) {
			return i
		}
	}
	return last
}

// Run implements rest.Runner.
func (t *timedRunner) Run(ctx context.Context, s access.Session, statement []byte) (*query.Result, error) {
	kind, start := kindOf(statement), time.Now()
	result, err := t.runner.Run(ctx, s, statement)
	took := time.Since(start)
	t.bytes.Add(uint64(len(statement)))
	histogram, rows := t.kinds[kind].failed, int64(0)
	if err == nil {
		histogram, rows = t.kinds[kind].done, result.Affected
	}
	histogram.Observe(took.Seconds())
	if statementKinds[kind] == "insert" {
		t.history.ObserveWrite(rows, took)
	}
	t.count(ctx, rows, err)
	return result, err
}

// observeBatch records the result of a collector's write.
func (t *timedRunner) observeBatch(ctx context.Context, rows int64, took time.Duration, err error) {
	t.history.ObserveWrite(rows, took)
	t.count(ctx, rows, err)
}

// count records the result of a statement, or of a write in another protocol.
func (t *timedRunner) count(ctx context.Context, rows int64, err error) {
	t.rows.Add(uint64(rows))
	if err != nil && ctx.Err() == nil && outcome.Of(err) != outcome.Refused {
		t.unserved.Add(1)
		t.lastUnserved.Store(time.Now().Unix())
	}
}

// collect writes the statement metrics that are not broken down by kind.
func (t *timedRunner) collect(text *api.Scrape) {
	text.Counter("tnode_rows_written_total", "Rows that were acknowledged to clients of this host.").Sample(float64(t.rows.Load()))
	text.Counter("tnode_statement_bytes_total", "Bytes of the statements that clients sent.").Sample(float64(t.bytes.Load()))
	text.Counter("tnode_statements_unserved_total",
		"Statements that failed because of the cluster, not the client: no master, no capacity, or a timeout.").
		Sample(float64(t.unserved.Load()))
	text.Gauge("tnode_last_unserved_time_seconds",
		"When the last unserved statement ended; 0 if there was none since this process started.").
		Sample(float64(t.lastUnserved.Load()))
}
