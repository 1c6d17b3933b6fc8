package history

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// A testHost drives a store and its files with a simulated clock.
type testHost struct {
	*store
	t   *testing.T
	dir string
	now moment
}

func newTestHost(t *testing.T) *testHost {
	start := time.Date(2026, 3, 1, 0, 0, 1, 0, time.UTC)
	return &testHost{store: newStore(), t: t, dir: t.TempDir(), now: moment{UnixMilli: start.UnixMilli(), Process: 1}}
}

func (h *testHost) wall() time.Time { return time.UnixMilli(h.now.UnixMilli) }

// run takes samples with this many rows per second for d.
func (h *testHost) run(d time.Duration, rows float64) {
	hosts := []hostStats{Sample{RowsPerSecond: rows}.stats(1)}
	for range d / interval {
		h.now = h.now.add(interval)
		h.addSample(h.now, hosts)
	}
}

func (h *testHost) jump(d time.Duration) { h.now.UnixMilli += d.Milliseconds() }

// save returns the number of bytes that it has written.
func (h *testHost) save() (written int) {
	for writes := h.takeUnsaved(); len(writes) > 0; writes = h.takeUnsaved() {
		for _, w := range writes {
			if err := w.perform(h.dir); err != nil {
				h.t.Fatal(err)
			}
			written += len(w.data)
		}
	}
	return written
}

// restart replaces the process after a downtime, and returns the number of damaged slots.
func (h *testHost) restart(down time.Duration) (damaged int) {
	h.save()
	h.now = moment{UnixMilli: h.now.UnixMilli + down.Milliseconds(), Process: h.now.Process + 1}
	var err error
	if h.store, damaged, err = load(h.dir); err != nil {
		h.t.Fatal(err)
	}
	return damaged
}

func (h *testHost) last(span time.Duration) client.History {
	return h.query(h.now, h.wall().Add(-span), h.wall())
}

// expect compares the peaks of the rows per second in the last span. Equal neighbours count once, and a gap is "-".
func (h *testHost) expect(span time.Duration, want string) {
	h.t.Helper()
	got := h.last(span)
	if !slices.IsSorted(got.Times) || len(got.Times) > 2*maxSteps+3 {
		h.t.Errorf("the last %v have %d times, or these do not ascend", span, len(got.Times))
	}
	if shape := shapeOf(got, "rows_per_second", 1); shape != want {
		h.t.Errorf("the last %v are %q, want %q", span, shape, want)
	}
}

func shapeOf(h client.History, metric string, dnode uint32) string {
	var values []string
	for _, s := range h.Series {
		if s.Metric != metric || s.Dnode != dnode {
			continue
		}
		for _, v := range s.Max {
			if v == nil {
				values = append(values, "-")
			} else {
				values = append(values, fmt.Sprint(*v))
			}
		}
	}
	return strings.Join(slices.Compact(values), " ")
}

func (h *testHost) raise(code alarm.Code, objects ...string) {
	var raised []alarm.Alarm
	for _, object := range objects {
		raised = append(raised, alarm.Alarm{Finding: alarm.Finding{Code: code, Object: object, Description: "why"}, Since: h.wall()})
	}
	h.setAlarms(h.now, h.wall(), raised)
}

func (h *testHost) expectAlarms(span time.Duration, want ...string) {
	h.t.Helper()
	var got []string
	for _, a := range h.last(span).Alarms {
		got = append(got, fmt.Sprintf("%s %v ago %s %v", a.Object, h.wall().Sub(a.Since), a.State, a.Until.Sub(a.Since)))
	}
	if !slices.Equal(got, want) {
		h.t.Errorf("the alarms of the last %v are %q, want %q", span, got, want)
	}
}

func TestSpikeIsKeptForThirtyDays(t *testing.T) {
	h := newTestHost(t)
	h.run(2*day, 1)
	h.run(interval, 7201)
	h.run(Span-2*time.Hour, 1)
	h.restart(time.Minute)
	h.expect(Span, "1 7201 1")
	h.expect(7*day, "1")
	rows := h.last(Span).Series[rowsPerSecond]
	spike := slices.IndexFunc(rows.Max, func(v *float32) bool { return *v > 1 })
	if mean := *rows.Mean[spike]; math.Abs(float64(mean)-11) > 0.01 {
		t.Errorf("the mean of the hour with the spike is %v, want 11", mean)
	}
}

func TestDowntimeIsAGapInEveryTier(t *testing.T) {
	h := newTestHost(t)
	h.run(3*time.Hour, 1)
	h.run(interval, 9) // only the finest tier has saved this
	h.restart(3 * time.Hour)
	h.run(30*time.Minute, 2)
	h.expect(time.Hour, "- 2")
	h.expect(day, "1 9 - 2")
	h.expect(Span, "1 9 - 2")

	h.restart(time.Second)
	h.run(time.Minute, 3)
	h.now = h.now.add(time.Minute) // the process is frozen
	h.run(time.Minute, 4)
	h.expect(10*time.Minute, "2 - 3 - 4")
}

func TestCrashLoopEvictsNothing(t *testing.T) {
	h := newTestHost(t)
	for range 240 {
		h.now = moment{UnixMilli: h.now.UnixMilli, Process: h.now.Process + 1}
		h.run(interval, 1)
	}
	if n := len(h.points[2].records); n != 2 {
		t.Errorf("20 minutes of restarts have used %d points of 10 minutes", n)
	}
}

func TestClockJumpsKeepTheHistory(t *testing.T) {
	for _, jump := range []time.Duration{10 * year, -50 * year} {
		h := newTestHost(t)
		h.run(3*time.Hour, 1)
		h.raise(alarm.DiskFull, "before")
		h.jump(jump)
		h.run(3*time.Hour, 2)
		h.raise(alarm.ClockSkew, "during")
		h.expect(Span, "1 2")

		h.jump(-jump)
		h.run(3*time.Hour, 3)
		h.raise(alarm.ClockSkew)
		h.expect(day, "1 2 3")

		// A process that has only ever seen the wrong time cannot be related to the others.
		h.restart(2 * jump)
		h.run(3*time.Hour, 4)
		h.expect(Span, "4")
		h.restart(-2 * jump)
		h.run(3*time.Hour, 5)
		h.expect(Span, "1 2 3 - 5")
		h.expectAlarms(Span, "during 9h0m0s ago cleared 3h0m0s", "before 12h0m0s ago cleared 3h0m0s")
	}
}

func TestFlappingClockEvictsNothing(t *testing.T) {
	h := newTestHost(t)
	for range 120 {
		h.jump(year)
		h.run(interval, 1)
		h.jump(-year)
		h.run(interval, 1)
	}
	if n := len(h.points[2].records); n != 2 {
		t.Errorf("20 minutes of jumps have used %d points of 10 minutes", n)
	}
}

func TestPastAlarms(t *testing.T) {
	h := newTestHost(t)
	h.raise(alarm.HostOffline, "dnode 1")
	h.run(time.Minute, 1)
	h.raise(alarm.HostOffline, "dnode 1", "dnode 2")
	h.save()
	h.run(time.Minute, 1)
	h.raise(alarm.HostOffline, "dnode 2")
	h.run(time.Minute, 1)
	h.restart(time.Hour)
	h.raise(alarm.HostOffline, "dnode 2")
	h.run(time.Minute, 1)
	h.expectAlarms(day, "dnode 2 1m0s ago active 1m0s", "dnode 2 1h3m0s ago interrupted 2m0s", "dnode 1 1h4m0s ago cleared 2m0s")
	h.expectAlarms(time.Second, "dnode 2 1m0s ago active 1m0s")
}

func TestAlarmKeepsItsStartAcrossRestarts(t *testing.T) {
	for name, c := range map[string]struct {
		down, foundAfter time.Duration
		clears, kept     bool
	}{
		"a reboot":               {down: 3 * time.Minute, foundAfter: interval, kept: true},
		"a long stop":            {down: time.Hour},
		"a new problem":          {down: time.Minute, foundAfter: time.Minute},
		"it ended, and returned": {down: time.Minute, clears: true},
	} {
		h := newTestHost(t)
		began := h.wall()
		h.raise(alarm.HostOffline, "dnode 1")
		for restarts := range 3 {
			h.run(2*time.Hour, 1)
			h.restart(c.down)
			interrupted := h.interruptions()
			h.run(c.foundAfter, 1)
			raised := []alarm.Alarm{{Finding: alarm.Finding{Code: alarm.HostOffline, Object: "dnode 1"}, Since: h.wall()}}
			h.setAlarms(h.now, h.wall(), raised)
			if c.clears {
				interrupted.forgetCleared(raised, nil)
			}

			want := h.wall()
			if c.kept {
				want = began
			}
			if got := interrupted.backdate(h.now, h.wall(), raised)[0].Since; !got.Equal(want) {
				t.Errorf("%s, restart %d: since %v, want %v", name, restarts+1, got, want)
			}
		}
	}
}

// alarm.Board keeps the start time of a problem that returns soon.
func TestIntermittentAlarmHasOneRecord(t *testing.T) {
	h := newTestHost(t)
	first := []alarm.Alarm{{Finding: alarm.Finding{Code: alarm.Async, Object: "metadata"}, Since: h.wall()}}
	for range 3 {
		h.setAlarms(h.now, h.wall(), first)
		h.run(interval, 1)
		h.raise(alarm.Async)
		h.run(interval, 1)
	}
	h.raise(alarm.Async, "metadata")
	h.expectAlarms(day, "metadata 0s ago active 0s", "metadata 30s ago cleared 25s")
}

func TestSizeIsBounded(t *testing.T) {
	h := newTestHost(t)
	var hosts []hostStats
	for dnode := range id.Host(maxHosts) {
		hosts = append(hosts, hostStats{Dnode: dnode})
	}
	var objects []string
	for i := range 5000 {
		objects = append(objects, fmt.Sprint("database ", i))
	}
	h.raise(alarm.BackupOverdue, objects...)
	h.raise(alarm.BackupOverdue, objects...)
	if n := len(h.alarms.records); n != maxOpenPerCode {
		t.Errorf("an alarm for each database has used %d records", n)
	}
	for i := range 5000 {
		h.now = h.now.add(10 * time.Minute)
		h.addSample(h.now, hosts)
		h.addSample(h.now, []hostStats{{Dnode: id.Host(100 + i)}})
		h.raise(alarm.NoData, objects[i])
	}
	if n := len(h.last(Span).Series); n > maxShownHosts*int(metricCount) {
		t.Errorf("a response has %d series", n)
	}
	if damaged := h.restart(0); damaged > 0 {
		t.Errorf("%d slots are damaged", damaged)
	}
	var total int64
	for _, name := range []string{"5s", "1m", "10m", "alarms"} {
		info, err := os.Stat(filepath.Join(h.dir, name))
		if err != nil {
			t.Fatal(err)
		}
		total += info.Size()
	}
	if total > 4e6 {
		t.Errorf("the files have %d bytes, the documentation promises 4 MB", total)
	}
}

func TestLargestRecordsFitTheirSlots(t *testing.T) {
	at := moment{UnixMilli: math.MinInt64, UptimeMilli: math.MinInt64}
	s := newStore()
	s.points[0].add(record[point]{seq: maxSeq, unsaved: true, value: point{at: at, through: maxSeq, hosts: make([]hostStats, maxHosts)}})
	long := strings.Repeat("é", 1000)
	s.alarms.add(record[pastAlarm]{seq: maxSeq - 1})
	s.setAlarms(at, time.Time{}, []alarm.Alarm{{Finding: alarm.Finding{Code: alarm.Code(long), Object: long, Description: long}}})
	s.alarms.last().value.lasted = math.MaxInt64
	for _, w := range s.takeUnsaved() {
		if len(w.data) > slotBytes {
			t.Errorf("a record of %s has %d bytes", w.file, len(w.data))
		}
	}
}

func TestBytesWrittenPerDay(t *testing.T) {
	s, now, written := newStore(), moment{UnixMilli: 2e12, UptimeMilli: 1e9}, 0
	for range time.Hour / interval {
		now = now.add(interval)
		s.addSample(now, []hostStats{{Dnode: 1}, {Dnode: 2}})
		for _, w := range s.takeUnsaved() {
			written += 24 * len(w.data)
		}
	}
	if written > 3.7e6 {
		t.Errorf("a host of a pair writes %d bytes a day, the documentation promises 3.7 MB", written)
	}
}

func TestDamageCostsOnlyItsSlots(t *testing.T) {
	h := newTestHost(t)
	h.run(time.Minute, 1)
	h.run(time.Minute, 2)
	h.run(time.Minute, 3)
	h.save()
	path := filepath.Join(h.dir, "5s")
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for slot := 13; slot <= 24; slot++ {
		b[slot*slotBytes+3*slot] ^= 1
	}
	if err := os.WriteFile(path, b[:len(b)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	if damaged := h.restart(0); damaged != 13 {
		t.Errorf("%d slots are damaged, want 13", damaged)
	}
	h.expect(time.Hour, "1 - 3")
	h.expect(day, "2 3") // in steps of two minutes

	// The coarse tiers continue without the finest.
	h.run(time.Hour, 3)
	h.save()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	h.restart(time.Hour)
	h.run(10*time.Minute, 4)
	h.expect(day, "2 3 - 3 - 4")
}

func examples() (point, pastAlarm) {
	at := moment{UnixMilli: 1772323200000, UptimeMilli: 5000, Process: 7}
	s := Sample{RowsPerSecond: 10, Writes: 2, MeanWrite: time.Second, LongestWrite: 2 * time.Second, UsedBytes: 1 << 30, MemoryBytes: new(1 << 20)}
	return point{at: at, through: 3, hosts: []hostStats{s.stats(1), Sample{}.stats(2)}},
		pastAlarm{since: at, lasted: time.Minute, alarmKey: alarmKey{"HOST_OFFLINE", "dnode 2"}, description: "it is offline"}
}

func TestFormat(t *testing.T) {
	p, a := examples()
	h := newTestHost(t)
	h.points[0].add(record[point]{seq: 3, unsaved: true, value: p})
	h.alarms.add(record[pastAlarm]{seq: 2, unsaved: true, value: a})
	h.save()
	for _, name := range []string{"5s", "alarms"} {
		b, err := os.ReadFile(filepath.Join(h.dir, name))
		if err != nil {
			t.Fatal(err)
		}
		golden.CheckFormat(t, name, b)
	}
	s, damaged, err := load("testdata")
	if err != nil || damaged > 0 {
		t.Fatal(damaged, err)
	}
	if gotPoint, gotAlarm := s.points[0].last().value, s.alarms.last().value; !reflect.DeepEqual(gotPoint, p) || gotAlarm != a {
		t.Errorf("got %+v and %+v, want %+v and %+v", gotPoint, gotAlarm, p, a)
	}
}

// No record, even with a valid checksum, may break recording or make the history impossible to send.
func FuzzSlot(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	p, a := examples()
	f.Add(appendPoint([]byte{3}, p))
	f.Add(appendAlarm([]byte{2}, a))
	f.Add(bytes.Repeat([]byte{0xff}, slotBytes))
	f.Fuzz(func(t *testing.T, content []byte) {
		s := newStore()
		if x, err := decodeSlot(checkfile.Encode(pointMagic, content), pointMagic, readPoint); err == nil {
			s.points[0].add(x)
			s.summarize(x.value)
		}
		if x, err := decodeSlot(checkfile.Encode(alarmMagic, content), alarmMagic, readAlarm); err == nil {
			s.alarms.add(x)
		}
		now := p.at.add(time.Minute)
		s.addSample(now, p.hosts)
		end := time.UnixMilli(now.UnixMilli)
		for _, span := range []time.Duration{time.Hour, Span} {
			if _, err := json.Marshal(s.query(now, end.Add(-span), end)); err != nil {
				t.Fatal(err)
			}
		}
	})
}
