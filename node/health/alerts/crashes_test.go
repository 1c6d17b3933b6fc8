package alerts

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// A crashPair simulates the processes of two hosts.
type crashPair struct {
	t     *testing.T
	hosts [2]struct {
		dir      string
		bootedAt time.Time
		crashes  atomic.Pointer[Crashes] // nil while it is off
		stop     func()
	}

	mu                  sync.Mutex // guards the rest
	noMail, deadWebhook bool
	mails               []string
}

// start ends the process of host i, if it has one, and starts the next.
func (p *crashPair) start(i int, aborted bool) {
	h := &p.hosts[i]
	if h.stop != nil {
		h.stop()
	}

	sent := false
	c := NewCrashes(CrashConfig{
		Aborted: aborted,
		Uptime:  func() (string, time.Duration, error) { return h.bootedAt.String(), time.Since(h.bootedAt), nil },
		Hosts:   func() (id.Host, map[id.Host]id.UUID) { return id.Host(1 + i), map[id.Host]id.UUID{id.Host(2 - i): {1}} },
		Call: func(ctx context.Context, to id.UUID, _ string, body []byte) ([]byte, error) {
			other := p.hosts[1-i].crashes.Load()
			if other == nil {
				return nil, peer.ErrUnreachable
			}
			_, serve := MethodCrashCount.Serve(other.Serve)
			return serve(ctx, to, body)
		},
		HasSent: func(a alarm.Alarm) (some, all bool) {
			p.mu.Lock()
			defer p.mu.Unlock()
			if !sent && !p.noMail {
				sent = true
				p.mails = append(p.mails, a.Title)
			}
			return sent, sent && !p.deadWebhook
		},
		Title:   string(rune('a' + i)),
		DataDir: h.dir,
		Log:     slog.New(slog.DiscardHandler),
	})
	h.crashes.Store(c)
	h.stop = loop.Go(p.t.Context(), func(ctx context.Context) { _ = c.Run(ctx) })
	p.t.Cleanup(h.stop)
}

// do performs a step. The name of a host alone is a crash and a restart.
func (p *crashPair) do(step string) {
	switch verb, name, _ := strings.Cut(step, "-"); verb {
	case "a", "b":
		p.start(int(verb[0]-'a'), true)
	case "both": // a is slower, so that each finds the other undecided
		p.do("off-a")
		p.start(1, true)
		synctest.Wait()
		p.start(0, true)
	case "restart":
		p.start(int(name[0]-'a'), false)
	case "boot":
		p.hosts[name[0]-'a'].bootedAt = time.Now()
		p.start(int(name[0]-'a'), false)
	case "off":
		p.hosts[name[0]-'a'].stop()
		p.hosts[name[0]-'a'].crashes.Store(nil)
	case "mail", "webhook":
		p.mu.Lock()
		defer p.mu.Unlock()
		p.noMail, p.deadWebhook = step == "mail-off", step == "webhook-off"
	}
}

// The steps of a script are 11 minutes apart. A word such as a:3 is the mail that the step before it causes.
func TestCrashesAreReportedHourly(t *testing.T) {
	for _, want := range []string{
		"a a",
		"a a a a:3 a a a a a a a:6 a",
		"a b a a:3 b a b a b a a:6",
		"both both a:4 both",
		"off-b a a a a:3",
		"a restart-a a restart-a a a:3",
		"a wait wait a wait wait a",
		"a a boot-a a a",
		"boot-a boot-a boot-b boot-a",
		"a a a a:3 boot-a a a a a:3",
		"a a mail-off a a restart-a mail-on a:4 a",
		"a a mail-off a boot-a mail-on a:3 restart-a",
		"webhook-off a a a a:3 a restart-a",
	} {
		dirs := []string{t.TempDir(), t.TempDir()}
		synctest.Test(t, func(t *testing.T) {
			p := &crashPair{t: t}
			for i, dir := range dirs {
				p.hosts[i].dir, p.hosts[i].bootedAt = dir, time.Now()
				p.start(i, false)
			}

			var got []string
			for step := range strings.FieldsSeq(want) {
				if strings.Contains(step, ":") {
					continue
				}
				p.do(step)
				<-time.After(11 * time.Minute)
				synctest.Wait()

				p.mu.Lock()
				got = append(append(got, step), p.mails...)
				p.mails = nil
				p.mu.Unlock()
			}
			expect.Equal(t, strings.NewReplacer(", after ", ":", " crashes within an hour", "").Replace(strings.Join(got, " ")), want)
		})
	}
}

func TestCrashCountFileFormat(t *testing.T) {
	c := &Crashes{config: CrashConfig{DataDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}}
	record := crashRecord{
		Boot:       "this",
		Restarts:   []time.Duration{time.Second, time.Minute},
		QuietUntil: time.Hour,
		Unsent:     crashReport{At: time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC), Here: 2, Elsewhere: 1},
	}
	c.save(record)
	path := filepath.Join(c.config.DataDir, crashCountFile)
	content, err := os.ReadFile(path)
	vtest.Must(t, err)

	vtest.Must(t, checkfile.Replace(path, golden.CheckFormat(t, "crash-count.golden", content)))
	if got := c.load("this"); !reflect.DeepEqual(got, record) {
		t.Errorf("read %+v, want %+v", got, record)
	}
}
