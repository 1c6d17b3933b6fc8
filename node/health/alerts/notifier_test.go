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

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
)

// writeAlertScript creates an alertCommand that runs the given shell lines. The returned function
// reads the file that the script knows as $out.
func writeAlertScript(t *testing.T, lines string) (command alertCommand, received func() string) {
	t.Helper()
	dir := t.TempDir()
	path, out := filepath.Join(dir, "notify"), filepath.Join(dir, "received")
	if err := os.WriteFile(path, []byte("#!/bin/sh\nout='"+out+"'\n"+lines+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return alertCommand(path), func() string {
		b, _ := os.ReadFile(out)
		return strings.TrimSpace(string(b))
	}
}

// notifierPair simulates two hosts that see the same leader and alarms, which the test sets.
type notifierPair struct {
	sync.Mutex
	master    id.Host
	alarms    []alarm.Alarm
	notifiers [3]*Notifier // by dnode
}

func (p *notifierPair) set(master id.Host, codes ...alarm.Code) {
	p.Lock()
	defer p.Unlock()
	p.master, p.alarms = master, nil
	for _, c := range codes {
		p.alarms = append(p.alarms, alarm.Alarm{Finding: alarm.Finding{Code: c, Object: "x"}, Level: alarm.Warning, Since: time.Now()})
	}
}

func startNotifiers(ctx context.Context, command alertCommand) *notifierPair {
	p := &notifierPair{}
	for self := id.Host(1); self <= 2; self++ {
		p.notifiers[self] = &Notifier{
			command: command, log: slog.New(slog.DiscardHandler),
			alarms: func() []alarm.Alarm {
				p.Lock()
				defer p.Unlock()
				return p.alarms
			},
			duty: func() status.AlertDuty {
				p.Lock()
				defer p.Unlock()
				d := status.AlertDuty{Master: p.master, Self: self}
				if p.master != 0 && p.master != self {
					d.Notified, d.NotifiedAt = p.notifiers[p.master].Notified(), time.Now()
				}
				return d
			},
		}
	}
	for _, t := range p.notifiers[1:] {
		go t.Run(ctx)
	}
	return p
}

// The leader sends the alerts. Its successor sends only the alarms that were raised or cleared
// since. While there is no leader, each host sends an alert about that.
func TestNotifierLeaderChange(t *testing.T) {
	command, received := writeAlertScript(t, `echo "$ALERT_FROM $ALERT_STATE $ALERT_CODE" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		p := startNotifiers(ctx, command)
		want := ""
		for _, step := range []struct {
			master id.Host
			codes  []alarm.Code
			want   []string // the new alerts, in any order
		}{
			{1, nil, nil},
			{1, []alarm.Code{alarm.DefaultPassword}, []string{"dnode 1 raised DEFAULT_PASSWORD"}},
			{2, []alarm.Code{alarm.DefaultPassword}, nil},
			{2, []alarm.Code{alarm.HostOffline, alarm.DefaultPassword}, []string{"dnode 2 raised HOST_OFFLINE"}},
			{0, []alarm.Code{alarm.NoMaster, alarm.DefaultPassword}, []string{"dnode 1 raised NO_MASTER", "dnode 2 raised NO_MASTER"}},
			{1, []alarm.Code{alarm.DefaultPassword}, []string{"dnode 1 cleared HOST_OFFLINE", "dnode 1 cleared NO_MASTER", "dnode 2 cleared NO_MASTER"}},
			{1, nil, []string{"dnode 1 cleared DEFAULT_PASSWORD"}},
		} {
			p.set(step.master, step.codes...)
			time.Sleep(time.Minute)
			synctest.Wait()
			got := received()
			for _, line := range step.want {
				if n := strings.Count(got, line); n != 1 {
					t.Errorf("%q was sent %d times in\n%s", line, n, got)
				}
			}
			news := strings.TrimSpace(strings.TrimPrefix(got, want))
			if n := len(strings.FieldsFunc(news, func(r rune) bool { return r == '\n' })); n != len(step.want) {
				t.Errorf("master %d, alarms %v: got\n%s\nwant %q", step.master, step.codes, news, step.want)
			}
			want = got
		}
		stop()
	})
}

// A failing alertCommand raises its own alarm. Once it works again, the pending alerts are sent.
func TestAlertCommandFails(t *testing.T) {
	command, received := writeAlertScript(t, `[ -e "$out.fixed" ] || { echo no mail server; exit 3; }; echo "$ALERT_CODE" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		p := startNotifiers(ctx, command)
		p.set(1, alarm.HostOffline)
		time.Sleep(time.Minute)
		found := p.notifiers[1].Findings("dnode 1")
		if len(found) != 1 || found[0].Code != alarm.AlertFails || !strings.Contains(found[0].Description, "exit status 3") {
			t.Errorf("found %+v", found)
		}
		if err := os.WriteFile(filepath.Join(filepath.Dir(string(command)), "received.fixed"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(6 * time.Minute)
		if found := p.notifiers[1].Findings("dnode 1"); len(found) > 0 || received() != "HOST_OFFLINE" {
			t.Errorf("received %q, found %+v", received(), found)
		}
		if err := os.Remove(string(command)); err != nil { // the host that sends no alerts must notice this too
			t.Fatal(err)
		}
		time.Sleep(2 * CheckInterval)
		if found := p.notifiers[2].Findings("dnode 2"); len(found) != 1 || !strings.Contains(found[0].Description, "no such file") {
			t.Errorf("found %+v", found)
		}
		stop()
	})
}

// The alert text reaches the program unchanged, even if it contains shell syntax.
func TestAlertTextIsNotInterpreted(t *testing.T) {
	command, received := writeAlertScript(t, `{ echo "$#|$ALERT_DESCRIPTION|$ALERT_ACTION|$ALERT_JSON"; cat; } >"$out"`)
	const evil = "`touch /tmp/x` $(id) \"; rm -rf '"
	changes := []alarm.Change{{Alarm: alarm.Alarm{Finding: alarm.Finding{Code: alarm.Async, Object: "database a", Description: evil, Action: "wait"}, Level: alarm.Warning}, Raised: true}}
	for range maxAlertObjects + 4 {
		changes = append(changes, changes[0])
	}
	if output, err := command.run(t.Context(), changes, status.AlertDuty{Self: 1}); err != nil {
		t.Fatal(output, err)
	}
	long := changes[0]
	long.Description, long.Object = strings.Repeat("é", 1<<20), "x\nBcc: all"
	if m := newAlertMessage([]alarm.Change{long}, status.AlertDuty{Self: 1}); len(m.Description) != maxAlertTextBytes || strings.Contains(m.Subject, "\n") {
		t.Errorf("a text of %d bytes about %q", len(m.Description), m.Subject)
	}
	for _, want := range []string{"0|" + evil + "|wait|{", `"code":"ASYNC"`, "raised: ASYNC database a, ", "and 5 more (warning)\n\n" + evil + "\nAction: wait\n", "Sent by dnode 1."} {
		if !strings.Contains(received(), want) {
			t.Errorf("%q is not in\n%s", want, received())
		}
	}
}

// A program that hangs is killed with all its children. A program that exits and leaves a child
// running has succeeded.
func TestAlertCommandHangs(t *testing.T) {
	command, received := writeAlertScript(t, `echo $$ >"$out"; sleep 600 & sleep 600`)
	_, err := command.exec(t.Context(), alertMessage{}, 300*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "timed out after") {
		t.Errorf("got %v", err)
	}
	for end := time.Now().Add(10 * time.Second); processGroupAlive(received()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("its processes still run")
		}
	}
	command, _ = writeAlertScript(t, `sleep 3 &`)
	if output, err := command.exec(t.Context(), alertMessage{}, 20*time.Second); err != nil {
		t.Errorf("command that leaves a child running: %v, %s", err, output)
	}
}

// processGroupAlive reports whether a process of this group is alive.
func processGroupAlive(group string) bool {
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, s := range stats {
		b, _ := os.ReadFile(s)
		fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
		if len(fields) > 2 && fields[2] == group && fields[0] != "Z" {
			return true
		}
	}
	return false
}

// TestAlertExamples runs the example scripts in the manual, with fake sendmail and curl programs
// that record their input.
func TestAlertExamples(t *testing.T) {
	blocks := strings.Split(docs.Read(t, "guides/alerts.md"), "```sh\n")[1:]
	if len(blocks) != 3 {
		t.Fatalf("%d examples, want 3", len(blocks))
	}
	tools, received := writeAlertScript(t, `{ printf '%s\n' "$@"; cat; } >"$out"`)
	bin := filepath.Dir(string(tools))
	for _, name := range []string{"sendmail", "curl"} {
		if err := os.Symlink(string(tools), filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	full := alarm.Alarm{Finding: alarm.Finding{Code: alarm.DiskFull, Object: "dnode 1", Description: "no room", Action: "free some"}, Level: alarm.Critical}
	for i, want := range []string{"Subject: raised: DISK_FULL dnode 1 (critical)\n\nraised", `"action":"free some"`, "text=raised: DISK_FULL dnode 1"} {
		text, _, _ := strings.Cut(blocks[i], "```")
		example := filepath.Join(bin, "example")
		if err := os.WriteFile(example, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
		output, err := alertCommand(example).run(t.Context(), []alarm.Change{{Alarm: full, Raised: true}}, status.AlertDuty{Self: 1})
		if err != nil || !strings.Contains(received(), want) {
			t.Errorf("example %d: %v %s, and %q is not in\n%s", i+1, err, output, want, received())
		}
	}
}

// The previous leader's state is adopted even if its last response and its crash both fall between
// two checks.
func TestNotifierAdoptsPreviousLeaderState(t *testing.T) {
	duty := status.AlertDuty{Master: 2, Self: 2, Notified: []alarm.Notified{{Code: alarm.DefaultPassword}}, NotifiedAt: time.Now()}
	next := &Notifier{alarms: func() []alarm.Alarm { return nil }, duty: func() status.AlertDuty { return duty }}
	if next.sendPending(t.Context()); len(next.Notified()) != 1 {
		t.Errorf("Notified() = %v, want %v", next.Notified(), duty.Notified)
	}
}

func TestAlertNamesTheCluster(t *testing.T) {
	const name = `Köln $(id) "1"`
	m := newAlertMessage([]alarm.Change{{Alarm: alarm.Alarm{Finding: alarm.Finding{Code: alarm.DiskFull}}, Raised: true}}, status.AlertDuty{Self: 1, ClusterName: name})
	if !strings.HasPrefix(m.Subject, "["+name+"] raised: DISK_FULL") || !slices.Contains(m.environment(), "ALERT_CLUSTER="+name) {
		t.Errorf("the alert lacks the name: %+v", m)
	}
}
