package alerts

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// A site simulates the power, the service and the mail of two hosts. Its clock starts at midnight.
type site struct {
	t     *testing.T
	hosts [2]*siteHost

	mu                           sync.Mutex // guards the rest, and the fields of the hosts
	noQuorum, noMail, oldRelease bool
	deadWebhook                  bool
	clockError                   time.Duration
	mails                        []string
}

type siteHost struct {
	*site
	index      int
	dir        string
	blackouts  *Blackouts // nil while it is stopped
	stop       func()
	unclean    bool
	lastMaster hlc.Timestamp
	leads      bool
	sent       map[string]bool // by this process
}

func (h *siteHost) Dnode() id.Host            { return id.Host(h.index + 1) }
func (h *siteHost) LastMaster() hlc.Timestamp { return h.lastMaster }

func (h *siteHost) ClusterServes() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.noQuorum
}

func (h *siteHost) other() *Blackouts {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.hosts[1-h.index].blackouts
}

func (h *siteHost) Others() []id.UUID {
	if h.other() == nil {
		return nil
	}
	return []id.UUID{{1}}
}

func (h *siteHost) AlertDuty() notify.Duty {
	if h.leads {
		return notify.Duty{}
	}
	return notify.Duty{Leader: "the other host"}
}

func (h *siteHost) call(ctx context.Context, from id.UUID, _ string, body []byte) ([]byte, error) {
	if h.oldRelease {
		return nil, peer.ErrNoMethod
	}
	_, serve := MethodLastService.Serve(h.other().Serve)
	return serve(ctx, from, body)
}

func (h *siteHost) now() (time.Time, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Now().Add(h.clockError), h.clockError <= 0
}

func (h *siteHost) send(a alarm.Alarm) (some, all bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.noMail && !h.sent[a.Object] {
		h.sent[a.Object] = true
		period, _, _ := strings.Cut(strings.TrimPrefix(a.Description, "there was no service from about "), ";")
		h.mails = append(h.mails, strings.NewReplacer("2000-01-01T", "", ":00Z", "").Replace(period))
	}
	return h.sent[a.Object], h.sent[a.Object] && !h.deadWebhook
}

// do performs one step of a script, such as "kill ab", and lets a minute pass.
func (s *site) do(step string) {
	verb, names, _ := strings.Cut(step, " ")
	var running []*siteHost
	for _, name := range names {
		running = append(running, s.hosts[name-'a'])
	}
	if verb == "kill" || verb == "stop" {
		for _, h := range running {
			h.stop()
		}
	}

	s.mu.Lock()
	for _, h := range running {
		if verb != "start" {
			h.blackouts, h.unclean = nil, verb == "kill"
			if !s.noQuorum {
				h.lastMaster = hlc.At(time.Now())
			}
			continue
		}
		h.sent = map[string]bool{}
		h.leads = s.hosts[1-h.index].blackouts == nil
		h.blackouts = NewBlackouts(BlackoutConfig{
			Host: h, Call: h.call, Now: h.now, HasSent: h.send, Unclean: h.unclean, DataDir: h.dir, Log: slog.New(slog.DiscardHandler),
		})
	}
	switch verb {
	case "start":
		for _, h := range running {
			b := h.blackouts
			h.stop = loop.Go(s.t.Context(), func(ctx context.Context) { _ = b.Run(ctx) })
			s.t.Cleanup(h.stop)
		}
	case "quorum-off", "quorum-on":
		s.noQuorum = verb == "quorum-off"
	case "mail-off", "mail-on":
		s.noMail = verb == "mail-off"
	case "clock-behind", "clock-ahead", "clock-right":
		s.clockError = map[string]time.Duration{"clock-behind": -time.Hour, "clock-ahead": 9 * time.Hour}[verb]
	case "webhook-off":
		s.deadWebhook = true
	case "old-release":
		s.oldRelease = true
	}
	s.mu.Unlock()
	<-time.After(time.Minute)
	synctest.Wait()
}

// Both hosts start at 00:00, and the steps follow at 00:01, 00:02 and so on.
func TestBlackouts(t *testing.T) {
	const unknown = " until an unknown time, because the clock may be wrong: it showed "
	for script, want := range map[string][]string{
		"kill ab, start ab":                                       {"00:01 until 00:02"},
		"kill ab, start a, start b":                               {"00:01 until 00:02"},
		"kill ab, start b, stop b, start ab":                      {"00:01 until 00:02"},
		"kill a, kill b, start ab":                                {"00:02 until 00:03"},
		"stop b, kill a, start ab":                                {"00:02 until 00:03"},
		"kill ab, start ab, stop ab, start ab":                    {"00:01 until 00:02"},
		"kill ab, quorum-off, start ab, stop ab, start ab":        nil,
		"kill b, quorum-off, start b, quorum-on":                  nil,
		"stop ab, start ab":                                       nil,
		"kill a, start a":                                         nil,
		"kill b, start b":                                         nil,
		"kill b, stop a, start ab":                                nil,
		"old-release, kill a, start a":                            nil,
		"old-release, kill ab, start ab":                          {"00:02 until 00:03"},
		"mail-off, kill ab, start ab, stop ab, start ab, mail-on": {"00:02 until 00:03"},
		"mail-off, kill ab, start ab, kill ab, start ab, mail-on": {"00:02 until 00:03", "00:04 until 00:05"},
		"kill ab, clock-ahead, start ab":                          {"00:01" + unknown + "09:03"},
		"kill ab, clock-behind, start ab":                         {"00:01" + unknown + "1999-12-31T23:03"},

		"kill ab, quorum-off, start ab, stop ab, start ab, quorum-on":     {"00:01 until 00:06"},
		"mail-off, kill ab, clock-behind, start ab, clock-right, mail-on": {"00:02 until 00:04"},

		"webhook-off, kill ab, start ab, kill ab, start ab, stop ab, start ab": {"00:02 until 00:03", "00:04 until 00:05"},
	} {
		dirs := []string{t.TempDir(), t.TempDir()}
		synctest.Test(t, func(t *testing.T) {
			s := &site{t: t}
			for i, dir := range dirs {
				s.hosts[i] = &siteHost{site: s, index: i, dir: dir}
			}
			for step := range strings.SplitSeq("start ab, "+script, ", ") {
				s.do(step)
			}

			// A host notices the return of a quorum with its next check.
			for i := range s.mails {
				s.mails[i] = strings.TrimSuffix(s.mails[i], ":01Z")
			}
			if !slices.Equal(s.mails, want) {
				t.Errorf("%s: got %q, want %q", script, s.mails, want)
			}
			for _, dir := range dirs {
				if files, _ := os.ReadDir(dir); len(files) > 0 && !s.noQuorum {
					t.Errorf("%s: %v remains", script, files)
				}
			}
		})
	}
}

func TestBlackoutFileFormat(t *testing.T) {
	at := time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC)
	config := BlackoutConfig{Host: &siteHost{}, DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	b := NewBlackouts(config)
	b.record = blackoutRecord{Since: hlc.At(at), Unsent: []blackout{{From: at.Add(-time.Hour), Until: at, Unconfirmed: true}}}
	b.save()
	content, err := os.ReadFile(filepath.Join(config.DataDir, blackoutFile))
	if err != nil {
		t.Fatal(err)
	}

	if err := checkfile.Replace(b.path, golden.CheckFormat(t, "blackouts.golden", content)); err != nil {
		t.Fatal(err)
	}
	if got := NewBlackouts(config).record; got.Since != b.record.Since || !slices.Equal(got.Unsent, b.record.Unsent) {
		t.Errorf("read %+v, want %+v", got, b.record)
	}
}
