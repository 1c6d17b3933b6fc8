package alerts

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file reports a blackout: a time without service that no host could report, because none was running.
//
// The host that saw service last sends the report, unless its stop was orderly. It takes the start of the period
// from its watermarks, which it writes anyway. For example, when service returns after these events:
//
//	a crashes, b keeps running           no report: b had service before a started
//	a crashes, b is stopped later        no report: b saw service last, and its stop was orderly
//	a crashes, b loses power later       b reports the time since its power cut
//	both lose power, b returns first     b reports; a later learns that from b
//
// The file "blackouts" exists only from an unclean start until the report is sent or found needless. A restart,
// or a mail server that returns late, therefore loses no report. Once one target has a report, the others get it
// only until the next restart. A revoked webhook would otherwise make each restart repeat it to all.

// MethodLastService asks another host when it last had service.
const MethodLastService rpc.Direct[rpc.None, LastService] = "alerts.last_service"

const (
	blackoutFile = "blackouts"
	// maxUnsentBlackouts limits the reports that wait for a target. The oldest one is then dropped.
	maxUnsentBlackouts = 10
	// clockSettleTime delays a report until the clock has been compared with the others. The arbitrator's is read every 10 s.
	clockSettleTime = 12 * time.Second
	askTimeout      = 5 * time.Second
)

var blackoutMagic = checkfile.Magic{'T', 'A', 'R', 'B', 'L', 'C', 'K', '1'}

// LastService is the response to MethodLastService.
type LastService struct {
	Dnode     id.Host       `json:"dnode"`
	Before    hlc.Timestamp `json:"before"`        // the last time with service before the start of this process
	ServedFor time.Duration `json:"served_for_ns"` // since this process first had service; zero if it has not
	Reported  bool          `json:"reported"`      // this process reports the time before its start
}

// blackoutRecord is the content of the file, in JSON.
type blackoutRecord struct {
	Since  hlc.Timestamp `json:"since,omitzero"` // the last service before an unclean stop that is not judged yet
	Unsent []blackout    `json:"unsent,omitempty"`
}

// A blackout is a period without service.
type blackout struct {
	From        time.Time `json:"from"`
	Until       time.Time `json:"until"`
	Unconfirmed bool      `json:"unconfirmed,omitzero"` // Until is from a clock that has jumped ahead

	delivered bool // one target has got the report, so it is no longer stored
}

// BlackoutHost is the interface of Blackouts to its host. *host.Host implements it.
type BlackoutHost interface {
	Dnode() id.Host
	AlertDuty() notify.Duty
	ClusterServes() bool
	LastMaster() hlc.Timestamp
	Others() []id.UUID // the connected data hosts
}

// BlackoutConfig configures Blackouts. All fields are required.
type BlackoutConfig struct {
	Host    BlackoutHost
	Call    rpc.CallFunc
	Now     func() (_ time.Time, confirmed bool) // the cluster's time
	HasSent func(alarm.Alarm) (some, all bool)   // see notify.Notifier.HasSent
	Unclean bool                                 // the previous process did not stop in order
	DataDir string
	Log     *slog.Logger
}

// Blackouts reports the blackouts that this host has witnessed. It is safe for concurrent use.
type Blackouts struct {
	config  BlackoutConfig
	path    string
	started time.Time
	before  hlc.Timestamp  // see LastService
	record  blackoutRecord // owned by Run

	// Run writes these.
	servedAt atomic.Pointer[time.Time] // when this process first had service
	reported atomic.Bool               // see LastService
	reports  atomic.Pointer[[]alarm.Alarm]
}

// NewBlackouts reads the unsent reports. Call it before the host runs, which overwrites the time of its last service.
func NewBlackouts(c BlackoutConfig) *Blackouts {
	b := &Blackouts{config: c, path: filepath.Join(c.DataDir, blackoutFile), started: time.Now()}
	content, err := checkfile.Read(b.path, blackoutMagic)
	if err == nil {
		err = json.Unmarshal(content, &b.record)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Log.Warn("reading the unsent reports of blackouts failed", "err", err)
	}

	b.before = cmp.Or(b.record.Since, c.Host.LastMaster())
	if c.Unclean {
		b.record.Since = b.before
	}
	return b
}

// Reports implements notify.Notifier.Past.
func (b *Blackouts) Reports() []alarm.Alarm {
	if reports := b.reports.Load(); reports != nil {
		return *reports
	}
	return nil
}

// Serve implements MethodLastService.
func (b *Blackouts) Serve(context.Context, rpc.None) (LastService, error) {
	last := LastService{Dnode: b.config.Host.Dnode(), Before: b.before, Reported: b.reported.Load()}
	if at := b.servedAt.Load(); at != nil {
		last.ServedFor = time.Since(*at)
	}
	return last, nil
}

// Run waits for service, and then offers the reports until they are sent. It returns nil when ctx ends.
func (b *Blackouts) Run(ctx context.Context) error {
	if b.record.Since != 0 {
		b.save()
	}
	for range loop.NowAndEvery(ctx, CheckInterval) {
		if b.servedAt.Load() == nil && b.config.Host.ClusterServes() {
			b.servedAt.Store(new(time.Now()))
		}
		if b.servedAt.Load() != nil && b.judge(ctx) {
			break
		}
	}

	if b.reported.Load() && loop.Pause(ctx, clockSettleTime) == nil {
		b.dateEnd()
		b.save()
		b.config.Log.Warn("service is back after a blackout", "description", b.record.Unsent[len(b.record.Unsent)-1].alarm().Description)
	}

	for range loop.NowAndEvery(ctx, CheckInterval) {
		b.dateEnd()
		b.offer()
		if len(b.record.Unsent) == 0 {
			break
		}
	}

	<-ctx.Done()
	return nil
}

// offer updates the result of Reports and the file, after what the targets have got so far.
func (b *Blackouts) offer() {
	var unsent []blackout
	var reports []alarm.Alarm
	changed := false
	for _, x := range b.record.Unsent {
		some, all := b.config.HasSent(x.alarm())
		if !x.delivered && (some || all) {
			x.delivered, changed = true, true
		}
		if !all {
			unsent, reports = append(unsent, x), append(reports, x.alarm())
		}
	}

	b.record.Unsent = unsent
	b.reports.Store(&reports)
	if changed {
		b.save()
	}
}

// judge decides whether this host reports the time since its unclean stop, if it had one. It returns
// false if it must be called again.
func (b *Blackouts) judge(ctx context.Context) bool {
	if b.record.Since == 0 {
		return true
	}
	witness, err := b.isLastWitness(ctx)
	if err != nil {
		b.config.Log.Debug("asking another host for its last service failed; retrying", "err", err)
		return false
	}

	if witness {
		unsent := append(b.record.Unsent, blackout{From: b.record.Since.Time()})
		b.record.Unsent = unsent[max(0, len(unsent)-maxUnsentBlackouts):]
		b.reported.Store(true)
		b.dateEnd()
	}
	b.record.Since = 0
	b.save()
	return true
}

// isLastWitness reports whether no other host has had service since this one stopped. Hosts that ask each other
// at the same time get opposite results.
func (b *Blackouts) isLastWitness(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	host, answered := b.config.Host, false
	for _, u := range host.Others() {
		other, err := MethodLastService.Call(ctx, b.config.Call, u, rpc.None{})
		if errors.Is(err, peer.ErrNoMethod) { // release 0.5.0
			continue
		}
		if err != nil {
			return false, err
		}

		servedMeanwhile := other.ServedFor > time.Since(b.started)
		stoppedLater := cmp.Or(cmp.Compare(other.Before, b.before), cmp.Compare(other.Dnode, host.Dnode())) > 0
		if other.Reported || servedMeanwhile || stoppedLater {
			return false, nil
		}
		answered = true
	}

	// Without an answer, a master on another host is the only sign that service went on.
	return answered || host.AlertDuty().Leads(), nil
}

// dateEnd sets the end of the blackout that this process has judged, if there is one. It counts back from the
// current time, because the clock may have been corrected since.
func (b *Blackouts) dateEnd() {
	i := slices.IndexFunc(b.record.Unsent, func(x blackout) bool { return x.From.Equal(b.before.Time()) })
	if !b.reported.Load() || i < 0 {
		return
	}
	now, confirmed := b.config.Now()
	own := &b.record.Unsent[i]
	own.Until, own.Unconfirmed = now.Round(0).Add(-time.Since(*b.servedAt.Load())), !confirmed
}

// save stores the record. After a failure the reports are still sent, unless this process ends first.
func (b *Blackouts) save() {
	stored := b.record
	stored.Unsent = slices.DeleteFunc(slices.Clone(stored.Unsent), func(x blackout) bool { return x.delivered })

	content, err := json.Marshal(stored)
	switch {
	case stored.Since == 0 && len(stored.Unsent) == 0:
		err = errors.Join(os.RemoveAll(b.path), checkfile.SyncDir(b.config.DataDir))
	case err == nil:
		err = checkfile.Write(b.path, blackoutMagic, content)
	}
	if err != nil {
		b.config.Log.Warn("saving the reports of blackouts failed; a restart may lose or repeat one", "err", err)
	}
}

// alarm returns the report of b. Its object has the start, which tells one report from the next.
func (b blackout) alarm() alarm.Alarm {
	from, until := b.From.UTC().Format(time.RFC3339), b.Until.UTC().Format(time.RFC3339)
	f := alarm.Finding{
		Code:        alarm.Blackout,
		Object:      "cluster at " + from,
		Title:       "cluster had no service for " + printable.Duration(b.Until.Sub(b.From)),
		Description: "there was no service from about " + from + " until " + until,
		Action:      "service is back; check the power supply, the logs of the hosts, and the data of that time",
	}
	if b.Unconfirmed || b.Until.Before(b.From) {
		f.Title = "cluster had no service"
		f.Description = "there was no service from about " + from +
			" until an unknown time, because the clock may be wrong: it showed " + until
	}
	f.Description += "; the last running data host had lost power or crashed"
	return alarm.Alarm{Finding: f, Level: f.Code.Level(), Since: b.From}
}
