package history

import (
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// This file holds the history in memory. It uses no clock, goroutine or I/O.

// Span is how far the history reaches back.
const Span = 30 * 24 * time.Hour

// interval is the time between two samples.
const interval = 5 * time.Second

// tiers lists the resolutions, the finest first. The capacities cover a little more than an hour, a
// day and Span.
var tiers = [...]struct {
	file     string
	step     time.Duration
	capacity uint64
}{
	{"5s", interval, 750},
	{"1m", time.Minute, 1500},
	{"10m", 10 * time.Minute, 4400},
}

const (
	alarmsFile    = "alarms"
	alarmCapacity = 1000
	// maxOpenPerCode limits the simultaneous alarms of one code that are recorded. One fault can raise
	// an alarm for each of thousands of databases, which would evict all others.
	maxOpenPerCode = 8

	// These limits make every record fit into a slot of its file.
	maxHosts            = 6
	maxCodeBytes        = 32
	maxObjectBytes      = 128
	maxDescriptionBytes = 280
)

// A metric is an index into hostStats.Stats. The values are part of the file format.
type metric int

const (
	rowsPerSecond metric = iota
	writeSeconds
	usedBytes
	oneCopySeconds
	cpuPercent
	memoryBytes
	metricCount
)

var metricNames = [metricCount]string{"rows_per_second", "write_seconds", "used_bytes", "one_copy_seconds", "cpu_percent", "memory_bytes"}

// A stat summarizes measurements of one metric. The zero value has none.
//
// Invariant: Mean and Max are finite and not negative.
type stat struct {
	Count     uint32
	Mean, Max float32
}

// newStat returns a stat whose values are clamped to the valid range.
func newStat(count int64, mean, highest float64) stat {
	if count <= 0 {
		return stat{}
	}
	clamp := func(v float64) float32 { return float32(min(max(v, 0), math.MaxFloat32)) }
	return stat{Count: uint32(min(count, math.MaxUint32)), Mean: clamp(mean), Max: clamp(highest)}
}

func (s stat) merge(o stat) stat {
	count := int64(s.Count) + int64(o.Count)
	sum := float64(s.Mean)*float64(s.Count) + float64(o.Mean)*float64(o.Count)
	return newStat(count, sum/float64(max(count, 1)), float64(max(s.Max, o.Max)))
}

type hostStats struct {
	Dnode id.Host
	Stats [metricCount]stat
}

// mergeHosts returns the summary of a and b, for their first maxHosts hosts. It changes neither.
func mergeHosts(a, b []hostStats) []hostStats {
	sum := slices.Clone(a)
	for _, h := range b {
		i := slices.IndexFunc(sum, func(x hostStats) bool { return x.Dnode == h.Dnode })
		switch {
		case i >= 0:
			for m, s := range h.Stats {
				sum[i].Stats[m] = sum[i].Stats[m].merge(s)
			}
		case len(sum) < maxHosts:
			sum = append(sum, h)
		}
	}
	return sum
}

// A moment is a reading of both clocks. The monotonic one can be compared only within a process.
type moment struct {
	UnixMilli   int64
	UptimeMilli int64
	Process     uint32 // random
}

func (m moment) add(d time.Duration) moment {
	m.UnixMilli += d.Milliseconds()
	m.UptimeMilli += d.Milliseconds()
	return m
}

// since returns the time from earlier to m. It is exact within a process, even if the clock has jumped.
func (m moment) since(earlier moment) time.Duration {
	if m.Process == earlier.Process {
		return time.Duration(m.UptimeMilli-earlier.UptimeMilli) * time.Millisecond
	}
	return time.UnixMilli(m.UnixMilli).Sub(time.UnixMilli(earlier.UnixMilli))
}

type point struct {
	at      moment      // of its first sample
	through uint64      // the sequence number of its last sample in the finest tier
	hosts   []hostStats // immutable
}

type pastAlarm struct {
	alarmKey
	since       moment
	lasted      time.Duration // zero while it is raised
	description string
}

// A ring holds the records that have the last capacity sequence numbers. Some may be missing, if
// their file was damaged.
type ring[T any] struct {
	capacity uint64
	records  []record[T] // by sequence number
}

type record[T any] struct {
	seq     uint64 // from 1
	unsaved bool
	value   T
}

// last returns the newest record, or nil.
func (r *ring[T]) last() *record[T] {
	if len(r.records) == 0 {
		return nil
	}
	return &r.records[len(r.records)-1]
}

func (r *ring[T]) nextSeq() uint64 {
	if last := r.last(); last != nil {
		return last.seq + 1
	}
	return 1
}

// add appends a record that is newer than all others, and evicts the oldest.
func (r *ring[T]) add(x record[T]) {
	r.records = append(r.records, x)
	for r.records[0].seq+r.capacity <= x.seq {
		r.records = r.records[1:]
	}
}

// A store is the whole history. It is not safe for concurrent use.
//
// The last point of a coarse tier is open: it still receives samples. It is saved when it closes, and
// is rebuilt from the finest tier after a restart.
type store struct {
	points [len(tiers)]ring[point]
	alarms ring[pastAlarm]
}

func newStore() *store {
	s := &store{alarms: ring[pastAlarm]{capacity: alarmCapacity}}
	for i, t := range tiers {
		s.points[i].capacity = t.capacity
	}
	return s
}

func (s *store) clone() *store {
	c := *s
	for i := range c.points {
		c.points[i].records = slices.Clone(c.points[i].records)
	}
	c.alarms.records = slices.Clone(c.alarms.records)
	return &c
}

// addSample records the samples of the hosts in all tiers.
func (s *store) addSample(at moment, hosts []hostStats) {
	seq := s.points[0].nextSeq()
	for i := range s.points { // a coarse tier is ahead if the finest has lost records
		if last := s.points[i].last(); last != nil {
			seq = max(seq, last.value.through+1)
		}
	}
	p := point{at: at, through: seq, hosts: hosts}
	s.points[0].add(record[point]{seq: seq, unsaved: true, value: p})
	s.summarize(p)
}

// summarize adds p, a point of the finest tier, to the coarse tiers that lack it. A restart within a
// step continues the open point, so a host that keeps crashing does not evict its history.
func (s *store) summarize(p point) {
	for i := 1; i < len(tiers); i++ {
		r := &s.points[i]
		if last := r.last(); last != nil {
			if p.through <= last.value.through {
				continue
			}
			if p.at.since(last.value.at).Abs() < tiers[i].step-interval/2 {
				last.value.through = p.through
				last.value.hosts = mergeHosts(last.value.hosts, p.hosts)
				last.unsaved = true
				continue
			}
		}
		r.add(record[point]{seq: r.nextSeq(), unsaved: true, value: p})
	}
}

// An alarmKey identifies an alarm by its texts as they are stored.
type alarmKey struct{ code, object string }

func keyOf(a alarm.Alarm) alarmKey {
	return alarmKey{printable.Line(string(a.Code), maxCodeBytes), printable.Line(a.Object, maxObjectBytes)}
}

// setAlarms records the changes that lead to the alarms in raised. wall is the time of now by the
// clock of Alarm.Since. An alarm that returns with its earlier Since continues its record.
func (s *store) setAlarms(now moment, wall time.Time, raised []alarm.Alarm) {
	unrecorded := map[alarmKey]moment{} // when each began
	for _, a := range raised {
		unrecorded[keyOf(a)] = now.add(a.Since.Sub(wall))
	}

	// Continue or end the records of this process. A record of an earlier process stays as that process left it.
	open := map[string]int{} // by code
	for i := range slices.Backward(s.alarms.records) {
		r := &s.alarms.records[i]
		a := &r.value
		if a.since.Process != now.Process {
			continue
		}

		began, isRaised := unrecorded[a.alarmKey]
		wasOpen := a.lasted == 0
		continues := wasOpen || began.since(a.since) < a.lasted
		switch {
		case isRaised && continues:
			delete(unrecorded, a.alarmKey)
			open[a.code]++
			a.lasted = 0
			r.unsaved = r.unsaved || !wasOpen
		case wasOpen:
			// A duration of zero would mean that the alarm is still raised.
			a.lasted = max(now.since(a.since), time.Millisecond)
			r.unsaved = true
		}
	}

	for _, a := range raised {
		k := keyOf(a)
		began, ok := unrecorded[k]
		if !ok || open[k.code] >= maxOpenPerCode {
			continue
		}
		delete(unrecorded, k)
		open[k.code]++
		past := pastAlarm{alarmKey: k, since: began, description: printable.Line(a.Description, maxDescriptionBytes)}
		s.alarms.add(record[pastAlarm]{seq: s.alarms.nextSeq(), unsaved: true, value: past})
	}
}
