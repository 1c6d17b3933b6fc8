package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file reports hosts that keep crashing. systemd restarts a host before HOST_OFFLINE is raised, so only the host
// itself can tell. After a crash it adds the counts of the other hosts to its own, because a fault that ends
// the master, such as a query that exhausts its memory, hits the hosts in turn.
//
// The file "crash-count" carries the count from one process to the next, and the report until a target has it.
// Its times count from the boot of the machine, so a wrong clock changes nothing.

// MethodCrashCount asks another host for its recent crashes.
const MethodCrashCount rpc.Direct[rpc.None, CrashCount] = "alerts.crash_count"

const (
	crashCountFile = "crash-count"
	// A report needs crashLimit crashes within crashWindow. The next report follows no earlier than crashWindow later.
	crashLimit  = 3
	crashWindow = time.Hour
	// maxRestarts limits the size of the file.
	maxRestarts = 100

	// A new process waits for the counts of the others for countTimeout. If its own count suffices, it waits
	// only for briefCountTimeout, because it may not live much longer.
	countTimeout      = 30 * time.Second
	briefCountTimeout = time.Second
	// crashPollInterval is short, because the next crash repeats a report whose delivery has not been stored.
	crashPollInterval = 100 * time.Millisecond
)

var crashCountMagic = checkfile.Magic{'T', 'A', 'R', 'C', 'R', 'S', 'H', '1'}

// CrashCount is the response to MethodCrashCount. It covers the last crashWindow.
type CrashCount struct {
	Crashes  int  `json:"crashes"`
	Reported bool `json:"reported"` // this host has delivered a report
	Pending  bool `json:"pending"`  // it may be about to deliver one
}

// crashRecord is the content of the file, in JSON.
type crashRecord struct {
	Boot       string          `json:"boot"`
	Restarts   []time.Duration `json:"restarts_ns"`     // the uptimes at the latest starts after a crash
	QuietUntil time.Duration   `json:"quiet_until_ns"`  // the uptime before which no further report is made
	Unsent     crashReport     `json:"unsent,omitzero"` // no target has got it
}

type crashReport struct {
	At        time.Time `json:"at"`
	Here      int       `json:"here"` // crashes of this host
	Elsewhere int       `json:"elsewhere"`
}

// CrashConfig configures Crashes. All fields are required.
type CrashConfig struct {
	Aborted bool // the previous process has ended without an orderly stop, in this boot
	Uptime  func() (boot string, _ time.Duration, _ error)
	Hosts   func() (self id.Host, others map[id.Host]id.UUID)
	Call    rpc.CallFunc
	HasSent func(alarm.Alarm) (some, all bool) // see notify.Notifier.HasSent
	Name    string                             // of this host, as the object of an alarm
	Title   string                             // see alarm.Finding
	DataDir string
	Log     *slog.Logger
}

// Crashes reports repeated crashes. It is safe for concurrent use.
type Crashes struct {
	config   CrashConfig
	bootedAt time.Time // on the monotonic clock

	// Run writes these.
	record atomic.Pointer[crashRecord]
	report atomic.Pointer[alarm.Alarm]
	done   atomic.Bool // this process sends no further report
}

// NewCrashes reads the count, and adds the end of the previous process to it.
func NewCrashes(config CrashConfig) *Crashes {
	boot, uptime, err := config.Uptime()
	if err != nil {
		config.Log.Info("repeated crashes of this host cannot be reported", "err", err)
		config.Aborted = false
	}

	c := &Crashes{config: config, bootedAt: time.Now().Add(-uptime)}
	record := c.load(boot)
	c.record.Store(&record)
	if config.Aborted {
		record.Restarts = append(record.Restarts[max(0, len(record.Restarts)+1-maxRestarts):], uptime)
		c.save(record)
	}
	return c
}

// Reports implements notify.Notifier.Past.
func (c *Crashes) Reports() []alarm.Alarm {
	if report := c.report.Load(); report != nil {
		return []alarm.Alarm{*report}
	}
	return nil
}

// Serve implements MethodCrashCount.
func (c *Crashes) Serve(context.Context, rpc.None) (CrashCount, error) { return c.count(), nil }

func (c *Crashes) count() CrashCount {
	done := c.done.Load() // first, so that the record is at least as new
	record, uptime := c.record.Load(), time.Since(c.bootedAt)
	expired, _ := slices.BinarySearch(record.Restarts, uptime-crashWindow)
	reported := uptime < record.QuietUntil
	return CrashCount{Crashes: len(record.Restarts) - expired, Reported: reported, Pending: !done && !reported}
}

// Run makes a report if one is due, and offers it until it is sent. It returns nil when ctx ends.
func (c *Crashes) Run(ctx context.Context) error {
	record := *c.record.Load()
	if own := c.count(); c.config.Aborted && !own.Reported {
		others := c.askOthers(ctx, own)
		if own.Crashes+others.Crashes >= crashLimit && !others.Reported {
			record.Unsent = crashReport{At: time.Now().Round(0), Here: own.Crashes, Elsewhere: others.Crashes}
			c.save(record)
		}
	}
	if !record.Unsent.At.IsZero() {
		c.offer(ctx, record)
	}
	c.done.Store(true)

	<-ctx.Done()
	return nil
}

// askOthers returns the sum of the other hosts that respond in time.
func (c *Crashes) askOthers(ctx context.Context, own CrashCount) (sum CrashCount) {
	timeout := countTimeout
	if own.Crashes >= crashLimit {
		timeout = briefCountTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	self, unasked := c.config.Hosts()
	counts := map[id.Host]CrashCount{}
	for range loop.NowAndEvery(ctx, crashPollInterval) {
		for dnode, u := range unasked {
			other, err := MethodCrashCount.Call(ctx, c.config.Call, u, rpc.None{})
			if err != nil {
				continue // this process may not be connected yet
			}
			counts[dnode] = other

			// Of two hosts that have crashed together, the one with the lower ID reports.
			if !other.Pending || dnode > self {
				delete(unasked, dnode)
			}
		}
		if len(unasked) == 0 {
			break
		}
	}

	for _, other := range counts {
		sum.Crashes += other.Crashes
		sum.Reported = sum.Reported || other.Reported
	}
	return sum
}

// offer returns when all targets have the unsent report of record, or ctx ends.
func (c *Crashes) offer(ctx context.Context, record crashRecord) {
	report := c.alarm(record.Unsent)
	c.config.Log.Warn("hosts keep crashing", "description", report.Description, "action", report.Action)
	c.report.Store(&report)
	defer c.report.Store(nil)

	// Once one target has the report, the next process does not repeat it. A revoked webhook would defeat the hourly limit.
	for range loop.Every(ctx, crashPollInterval) {
		some, all := c.config.HasSent(report)
		if !record.Unsent.At.IsZero() && (some || all) {
			record.Unsent, record.QuietUntil = crashReport{}, time.Since(c.bootedAt)+crashWindow
			c.save(record)
		}
		if all {
			return
		}
	}
}

func (c *Crashes) alarm(r crashReport) alarm.Alarm {
	f := alarm.Finding{
		Code:   alarm.HostCrashed,
		Object: c.config.Name,
		Title:  fmt.Sprintf("%s, after %d crashes within an hour", c.config.Title, r.Here+r.Elsewhere),
		Description: fmt.Sprintf("tnode ended without an orderly stop, and is running again. "+
			"Crashes within an hour: %d on this host, %d on other hosts. Further ones are reported at most hourly",
			r.Here, r.Elsewhere),
		Action: "likely causes are a lack of memory, a disk error, a stall that tripped the watchdog, kill -9, or a bug. " +
			"On those hosts, read journalctl -u tnoded, and journalctl -k for the OOM killer and the disk",
	}
	return alarm.Alarm{Finding: f, Level: f.Code.Level(), Since: r.At}
}

// load reads the record. Only an unsent report outlives a boot.
func (c *Crashes) load(boot string) (r crashRecord) {
	content, err := checkfile.Read(filepath.Join(c.config.DataDir, crashCountFile), crashCountMagic)
	if err == nil {
		err = json.Unmarshal(content, &r)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.config.Log.Warn("reading the count of crashes failed; it starts at zero", "err", err)
	}

	if r.Boot != boot {
		return crashRecord{Boot: boot, Unsent: r.Unsent}
	}
	return r
}

// save publishes and stores the record.
func (c *Crashes) save(r crashRecord) {
	c.record.Store(&r)
	content, err := json.Marshal(r)
	if err == nil {
		err = checkfile.Write(filepath.Join(c.config.DataDir, crashCountFile), crashCountMagic, content)
	}
	if err != nil {
		c.config.Log.Warn("saving the count of crashes failed; their report may be late or repeated", "err", err)
	}
}
