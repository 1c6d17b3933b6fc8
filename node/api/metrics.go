package api

// This file serves the two diagnostic endpoints of a host: Prometheus metrics and Go profiles.

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/pprof"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
)

// Metrics returns the handler of /metrics. It serves the metrics of the Go runtime, of the process
// and of the given collectors. A duplicate sample is logged and omitted.
//
// forCaller, unless it is nil, returns further collectors, whose samples depend on the sender of a request. It may wait,
// for example to check a password.
func Metrics(log *slog.Logger, forCaller func(*http.Request) Collectors, list ...prometheus.Collector) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(append(list, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))...)
	options := promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug), ErrorHandling: promhttp.ContinueOnError,
		DisableCompression: true, // anyone may scrape, and a compressor needs about 1 MiB
	}

	type collectorsKey struct{}
	bounded := connlimit.Bounded(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		own := prometheus.NewRegistry()
		collectors, _ := r.Context().Value(collectorsKey{}).(Collectors)
		own.MustRegister(collectors)
		promhttp.HandlerFor(prometheus.Gatherers{registry, own}, options).ServeHTTP(w, r)
	}))
	if forCaller == nil {
		return bounded
	}

	// A request that waits for its password's turn must not occupy one of the few places of bounded.
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bounded.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), collectorsKey{}, forCaller(r))))
	})
}

// Collectors is a prometheus.Collector for values that are read from the host's state during a
// scrape. The functions must not block, and must be safe for concurrent use.
type Collectors []func(*Scrape)

// Describe describes no metric, because the set of metrics depends on the state of the host.
func (Collectors) Describe(chan<- *prometheus.Desc) {}

// Collect calls each function.
func (list Collectors) Collect(out chan<- prometheus.Metric) {
	for _, collect := range list {
		collect(&Scrape{out: out})
	}
}

// Scrape receives the samples of one function of Collectors.
type Scrape struct {
	out        chan<- prometheus.Metric
	name, help string
	kind       prometheus.ValueType
}

// Gauge starts a gauge and returns s. Its samples follow. A metric without samples is not served.
func (s *Scrape) Gauge(name, help string) *Scrape {
	s.name, s.help, s.kind = name, help, prometheus.GaugeValue
	return s
}

// Counter is like Gauge, but starts a counter.
func (s *Scrape) Counter(name, help string) *Scrape {
	s.name, s.help, s.kind = name, help, prometheus.CounterValue
	return s
}

// Sample adds a value to the metric that was started last. labels alternates names and values.
func (s *Scrape) Sample(value float64, labels ...string) {
	pairs := prometheus.Labels{}
	for i := 0; i+1 < len(labels); i += 2 {
		pairs[labels[i]] = strings.ToValidUTF8(labels[i+1], "\uFFFD")
	}
	s.out <- prometheus.MustNewConstMetric(prometheus.NewDesc(s.name, s.help, nil, pairs), s.kind, value)
}

// Histogram adds a whole histogram. buckets maps upper bounds to cumulative counts.
func (s *Scrape) Histogram(name, help string, count uint64, sum float64, buckets map[float64]uint64) {
	s.out <- prometheus.MustNewConstHistogram(prometheus.NewDesc(name, help, nil, nil), count, sum, buckets)
}

// serveProfile serves package net/http/pprof, but only on the Unix socket: profiles cost CPU time
// and describe the memory of the process.
func serveProfile(w http.ResponseWriter, r *http.Request) {
	switch {
	case !overSocket(r.Context()):
		http.Error(w, "profiles are served only on the Unix socket "+socketName+" in the data directory", http.StatusForbidden)
	case r.URL.Path == profilesPath+"profile":
		pprof.Profile(w, r)
	case r.URL.Path == profilesPath+"trace":
		pprof.Trace(w, r)
	default:
		pprof.Index(w, r)
	}
}
