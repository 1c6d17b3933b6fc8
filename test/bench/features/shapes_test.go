package features

import (
	"fmt"
	"iter"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/load"
)

const day = 24 * time.Hour

// end is the time just after the newest row of every shape.
var end = time.Now().UTC().Truncate(day)

// A shape is a data set that grows in one dimension, with the jobs that run on it.
type shape struct {
	name  string
	sizes string
	span  func(scale int) time.Duration // from the oldest row to end
	load  func(*site)
	jobs  []job
}

var shapes = []shape{
	{"history", "10 meters with a row each minute, for 7 and 70 days", historySpan, loadHistory, historyJobs},
	{"fleet", "3,000 and 30,000 devices with six rows each", oneHour, loadFleet, fleetJobs},
	{"metrics", "2,000 and 20,000 series from Prometheus, with 30 samples each", oneHour, loadMetrics, metricsJobs},
	{"catalog", "100 and 1,000 measurements with three series each", oneHour, loadCatalog, catalogJobs},
	{"wide", "100 and 1,000 fields in ten series of 60 rows", oneHour, loadWide, wideJobs},
	{"input", "50,000 and 500,000 values, unless the job has other sizes", oneHour, func(*site) {}, inputJobs},
	{"objects", "10 and 100 of each, unless the job has other sizes", oneHour, loadCatalog, objectJobs},
}

func oneHour(int) time.Duration { return time.Hour }

func historySpan(scale int) time.Duration { return time.Duration(7*scale) * day }

// A point is one row of a device, before it is formatted.
type point struct {
	device, step int
	time         time.Time
}

// ms returns the point's Unix time in milliseconds.
func (p point) ms() int64 { return p.time.UnixMilli() }

// value returns a slow wave with noise, between 10 and 100.
func (p point) value() float64 {
	return 50 + 40*math.Sin(float64(p.step+31*p.device)/97) + float64((p.step*7919+p.device*104729)%1000)/100
}

// points formats the rows of devices in time order. Each device has steps rows, at regular times in the span before end.
func points(devices, steps int, span time.Duration, format func(point) string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for step := range steps {
			at := end.Add(-span + span/time.Duration(steps)*time.Duration(step))
			for device := range devices {
				if !yield(format(point{device, step, at})) {
					return
				}
			}
		}
	}
}

// numbered formats the numbers from 0 to n-1. The format refers to the number as %[1]d.
func numbered(n int, format string) iter.Seq[string] {
	return points(n, 1, time.Hour, func(p point) string { return fmt.Sprintf(format, p.device) })
}

func join(items iter.Seq[string], separator string) string {
	return strings.Join(slices.Collect(items), separator)
}

func loadHistory(s *site) {
	span := historySpan(s.scale)
	states := []string{"idle", "starting", "running", "fault"}
	s.write(points(10, int(span/time.Minute), span, func(p point) string {
		return fmt.Sprintf("meters,id=m%d,hall=h%d kw=%.2f,m3=%d,running=%t,state=%q %d",
			p.device, p.device%3, p.value(), p.step*(7+p.device)%100_000, p.value() > 50, states[p.step/(40+p.device)%4], p.ms())
	}))
	s.sql("CREATE VIEW daily AS SELECT _wstart AS day, SUM(INCREASE(m3, 100000)) AS m3, SUM(HELD_TOTAL(kw, 1h)) AS kwh " +
		"FROM meters INTERVAL(1d)")
}

func fleetSize(s *site) int { return 3000 * s.scale }

func loadFleet(s *site) {
	s.write(points(fleetSize(s), 6, time.Hour, func(p point) string {
		return fmt.Sprintf("trucks,id=t%d,depot=d%d,model=m%d fuel=%.2f,km=%di %d",
			p.device, p.device%50, p.device%7, p.value(), p.device+9*p.step, p.ms())
	}))
}

// loadMetrics writes 200 series for each instance: 100 metrics with one series, one with 80, and two histograms.
func loadMetrics(s *site) {
	s.remoteWrite(points(2000*s.scale, 30, time.Hour, func(p point) string {
		labels := []string{"instance", fmt.Sprint("box", p.device/200), "job", "node"}
		value := float64(p.step * (1 + p.device%200))
		switch i := p.device % 200; {
		case i < 100:
			labels, value = append(labels, "__name__", fmt.Sprint("gauge", i)), p.value()
		case i < 180:
			labels = append(labels, "__name__", "cpu_seconds_total", "cpu", fmt.Sprint(i%10), "mode", fmt.Sprint("mode", i/10))
		default:
			bound := strings.Fields("1 2 5 10 20 50 100 200 500 +Inf")[i%10]
			labels = append(labels, "__name__", "latency_bucket", "le", bound, "path", fmt.Sprint("/", i/10))
		}
		return load.RemoteSample(p.time.Add(time.Minute), math.Float64bits(value), labels...)
	}))
}

func (s *site) remoteWrite(samples iter.Seq[string]) {
	for batch := range batches(samples, "") {
		s.request(http.MethodPost, "/prometheus/v1/remote_write/d", batch, http.StatusNoContent)
	}
}

func loadCatalog(s *site) {
	s.write(points(300*s.scale, 12, time.Hour, func(p point) string {
		return fmt.Sprintf("m%d,host=h%d used=%.2f,free=%di %d", p.device/3, p.device%3, p.value(), p.step, p.ms())
	}))
}

func loadWide(s *site) {
	for line := range points(10, 60, time.Hour, func(p point) string {
		fields := points(100*s.scale, 1, time.Hour, func(field point) string {
			field.step = p.step
			return fmt.Sprintf("f%d=%.2f", field.device, field.value())
		})
		return fmt.Sprintf("plc,line=l%d %s %d", p.device, join(fields, ","), p.ms())
	}) {
		s.write(slices.Values([]string{line}))
	}
}
