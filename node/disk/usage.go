package disk

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file describes what fills the disk, and forecasts when it will be full.

// Usage is one measurement of a host's data disk. It is immutable once it is published.
type Usage struct {
	Databases map[string]store.Usage[string]   // the parts are the largest super tables
	Groups    map[id.Group]store.Usage[string] // the running replicas of Databases, without parts

	WALBytes, TrashBytes, FreeBytes, CapacityBytes int64

	Growing       bool // DaysUntilFull is valid
	DaysUntilFull float64
}

const (
	trendInterval = time.Minute
	// minTrendSamples covers three periodic flushes, so that one flush is not taken for a trend.
	minTrendSamples = 30
	// maxTrendSamples covers six hours, like the Prometheus rule DiskFullInFourDays.
	maxTrendSamples = 360
)

// A Trend forecasts the used space of a disk. The zero value is ready for use by one goroutine.
type Trend struct{ samples []trendSample }

type trendSample struct {
	at        time.Time
	usedBytes int64
}

// Record adds a sample, unless the previous one is less than a minute old.
func (t *Trend) Record(now time.Time, usedBytes int64) {
	if n := len(t.samples); n == 0 || now.Sub(t.samples[n-1].at) >= trendInterval {
		t.samples = append(t.samples[max(0, n+1-maxTrendSamples):], trendSample{now, usedBytes})
	}
}

// DaysToFill returns the days in which the used space grows by the given bytes, according to a
// least-squares fit. ok is false if it is not growing, or if there are too few samples.
func (t *Trend) DaysToFill(bytes int64) (days float64, ok bool) {
	if len(t.samples) < minTrendSamples {
		return 0, false
	}
	var sumX, sumY, sumXX, sumXY float64
	first, n := t.samples[0], float64(len(t.samples))
	for _, s := range t.samples {
		x, y := s.at.Sub(first.at).Hours()/24, float64(s.usedBytes-first.usedBytes)
		sumX, sumY, sumXX, sumXY = sumX+x, sumY+y, sumXX+x*x, sumXY+x*y
	}
	bytesPerDay := (n*sumXY - sumX*sumY) / (n*sumXX - sumX*sumX)
	if bytesPerDay < 1 {
		return 0, false
	}
	return float64(max(bytes, 0)) / bytesPerDay, true
}
