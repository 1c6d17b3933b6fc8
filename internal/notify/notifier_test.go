package notify

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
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

	only map[alertCommand]Topic // set before start
}

func (p *notifierPair) set(master id.Host, codes ...alarm.Code) {
	p.Lock()
	defer p.Unlock()
	p.master, p.alarms = master, nil
	for _, c := range codes {
		p.alarms = append(p.alarms, alarm.Alarm{Finding: alarm.Finding{Code: c, Object: "dnode 1"}, Level: alarm.Warning, Since: time.Now()})
	}
}

// start runs the notifier of one host until the test ends, or stop is called.
func (p *notifierPair) start(t *testing.T, self id.Host, dir string, commands ...alertCommand) (stop func()) {
	var targets []Target
	for _, c := range commands {
		targets = append(targets, Target{Command: string(c), Only: p.only[c]})
	}
	n := &Notifier{
		Dir: dir, Log: slog.New(slog.DiscardHandler), Alarms: p.active,
		Targets: func() ([]Target, error) { return targets, nil },
		Duty:    func() Duty { return p.duty(self) },
	}
	p.Lock()
	defer p.Unlock()
	p.notifiers[self] = n
	stop = loop.Go(t.Context(), func(ctx context.Context) { _ = n.Run(ctx) })
	t.Cleanup(stop)
	return stop
}

var hostNames = [3]string{"", "dnode 1", "dnode 2"}

func (p *notifierPair) duty(self id.Host) Duty {
	p.Lock()
	defer p.Unlock()
	d := Duty{Leader: hostNames[p.master], Self: hostNames[self]}
	if p.master != 0 && p.master != self {
		d.Notified, d.NotifiedAt = p.notifiers[p.master].Notified(), time.Now()
	}
	return d
}

// active returns the alarms that the test has set, and those of the notifiers.
func (p *notifierPair) active() []alarm.Alarm {
	p.Lock()
	defer p.Unlock()
	active := slices.Clone(p.alarms)
	for i, n := range p.notifiers {
		if n == nil || hasAlarm(active, hostNames[i], alarm.HostOffline) {
			continue
		}
		for _, f := range n.Findings(hostNames[i]) {
			active = append(active, alarm.Alarm{Finding: f, Level: alarm.Warning})
		}
	}
	return active
}

func startNotifiers(t *testing.T, command alertCommand) *notifierPair {
	p := &notifierPair{}
	p.start(t, 1, t.TempDir(), command)
	p.start(t, 2, t.TempDir(), command)
	return p
}

// The leader sends the alerts. Its successor sends only the alarms that were raised or cleared
// since. While there is no leader, each host sends an alert about that.
func TestNotifierLeaderChange(t *testing.T) {
	command, received := writeAlertScript(t, `echo "$ALERT_FROM $ALERT_STATE $ALERT_CODE" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		p := startNotifiers(t, command)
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
	})
}

// A target for values gets one alarm of the cluster. A change of the leader repeats no alert at any target.
func TestValueTargetGetsFailingValueAlarm(t *testing.T) {
	const script = `echo "$ALERT_STATE $ALERT_CODE" >>"$out"`
	shift, atShift := writeAlertScript(t, script)
	admin, atAdmin := writeAlertScript(t, script)
	synctest.Test(t, func(t *testing.T) {
		p := &notifierPair{only: map[alertCommand]Topic{shift: ValueAlerts}}
		p.start(t, 1, t.TempDir(), shift, admin)
		p.start(t, 2, t.TempDir(), shift, admin)
		for _, leader := range []id.Host{1, 2} {
			p.set(leader, alarm.DefaultPassword, alarm.ValueAlarmFailing)
			time.Sleep(time.Minute)
		}
		p.set(1, alarm.DefaultPassword)
		time.Sleep(time.Minute)
		synctest.Wait()

		const want = "raised VALUE_ALARM_FAILING\ncleared VALUE_ALARM_FAILING"
		if got := atShift(); got != want {
			t.Errorf("the target for values got\n%s", got)
		}
		if got := atAdmin(); got != "raised DEFAULT_PASSWORD\n"+want {
			t.Errorf("the other target got\n%s", got)
		}
	})
}

// A failing alertCommand raises its own alarm. Once it works again, the pending alerts are sent.
func TestAlertCommandFails(t *testing.T) {
	command, received := writeAlertScript(t, `[ -e "$out.fixed" ] || { echo no mail server; exit 3; }; echo "$ALERT_CODE" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		p := &notifierPair{}
		p.start(t, 1, t.TempDir(), command)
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
		p.start(t, 2, t.TempDir(), command)
		synctest.Wait()
		if err := os.Remove(string(command)); err != nil { // the host that sends no alerts must notice this too
			t.Fatal(err)
		}
		time.Sleep(2 * pollInterval)
		if found := p.notifiers[2].Findings("dnode 2"); len(found) != 1 || !strings.Contains(found[0].Description, "no such file") {
			t.Errorf("found %+v", found)
		}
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
	if output, err := command.exec(t.Context(), newMessage(changes, Duty{Self: "dnode 1"}), alertTimeout); err != nil {
		t.Fatal(output, err)
	}
	long := changes[0]
	long.Description, long.Object = strings.Repeat("é", 1<<20), "x\nBcc: all"
	if m := newMessage([]alarm.Change{long}, Duty{Self: "dnode 1"}); len(m.Description) != maxAlertTextBytes || strings.Contains(m.Subject, "\n") {
		t.Errorf("a text of %d bytes about %q", len(m.Description), m.Subject)
	}
	for _, want := range []string{"0|" + evil + "|wait|{", `"code":"ASYNC"`, "raised: ASYNC database a, ", "and 5 more (warning)\n\n" + evil + "\nAction: wait\nHelp: tnode help ASYNC\n", "Sent by dnode 1."} {
		if !strings.Contains(received(), want) {
			t.Errorf("%q is not in\n%s", want, received())
		}
	}
}

// A program that hangs is killed with all its children. A program that exits and leaves a child
// running has succeeded.
func TestAlertCommandHangs(t *testing.T) {
	command, received := writeAlertScript(t, `echo $$ >"$out"; sleep 600 & sleep 600`)
	_, err := command.exec(t.Context(), message{}, 300*time.Millisecond)
	if err == nil || !strings.Contains(err.Error(), "timed out after") {
		t.Errorf("got %v", err)
	}
	for end := time.Now().Add(wait.Limit); processGroupAlive(received()); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("its processes still run")
		}
	}
	command, _ = writeAlertScript(t, `sleep 3 &`)
	if output, err := command.exec(t.Context(), message{}, wait.Limit); err != nil {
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

// The previous leader's state is adopted even if its last response and its crash both fall between
// two checks.
func TestNotifierAdoptsPreviousLeaderState(t *testing.T) {
	duty := Duty{Leader: "dnode 2", Self: "dnode 2", Notified: []alarm.Notified{{Code: alarm.DefaultPassword}}, NotifiedAt: time.Now()}
	next := &courier{n: &Notifier{Alarms: func() []alarm.Alarm { return nil }, Duty: func() Duty { return duty }}}
	next.sendPending(t.Context())
	if got := *next.notified.Load(); len(got) != 1 {
		t.Errorf("notified = %v, want %v", got, duty.Notified)
	}
}

const printAlert = `echo "$ALERT_STATE $ALERT_CODE $ALERT_OBJECT" >>"$out"`

// A failed delivery outlasts its alarm and a restart. It ends only when a message is delivered.
func TestFailureLastsUntilDelivery(t *testing.T) {
	command, received := writeAlertScript(t, `[ -e "$0.fixed" ] && `+printAlert)
	synctest.Test(t, func(t *testing.T) {
		p, dir := &notifierPair{}, t.TempDir()
		expect := func(when string, fails bool) {
			time.Sleep(2 * probeInterval)
			if hasAlarm(p.active(), "dnode 1", alarm.AlertFails) != fails {
				t.Errorf("%s: alarms %v", when, p.active())
			}
		}
		stop := p.start(t, 1, dir, command)
		p.set(1, alarm.DefaultPassword)
		expect("with an alarm", true)
		p.set(1)
		expect("after the alarm", true)
		stop()
		stop = p.start(t, 1, dir, command)
		expect("after a restart", true)
		if err := os.WriteFile(string(command)+".fixed", nil, 0o600); err != nil {
			t.Fatal(err)
		}
		expect("after the repair", false)
		stop()
		p.start(t, 1, dir, command)
		expect("after another restart", false)
		if received() != "test TEST dnode 1" {
			t.Errorf("received %q", received())
		}
	})
}

// Whichever host leads, the other one reports a broken path, and the cluster's alerts still arrive.
func TestOtherHostReportsFailure(t *testing.T) {
	for leader := id.Host(1); leader <= 2; leader++ {
		command, received := writeAlertScript(t, printAlert)
		synctest.Test(t, func(t *testing.T) {
			p := &notifierPair{}
			p.start(t, 1, t.TempDir(), "/missing")
			p.start(t, 2, t.TempDir(), command)
			p.set(leader, alarm.DiskFull)
			time.Sleep(time.Minute)
			want := "raised ALERT_FAILS dnode 1\nraised DISK_FULL dnode 1"
			if received() != want {
				t.Errorf("leader %d: received %q", leader, received())
			}
			p.set(2, alarm.DiskFull, alarm.HostOffline)
			time.Sleep(time.Minute)
			if received() != want+"\nraised HOST_OFFLINE dnode 1" {
				t.Errorf("leader %d, after dnode 1 has died: received %q", leader, received())
			}
		})
	}
}

// The failure of a cluster's arbitrator is sent once, by the leader.
func TestArbitratorFailureIsAlarmOfCluster(t *testing.T) {
	for _, c := range []struct {
		self, object string
		want         bool
	}{{"dnode 1", "dnode 1", true}, {"dnode 1", "dnode 2", true}, {"dnode 1", Arbitrator, false}, {Arbitrator, Arbitrator, true}} {
		failure := alarm.Alarm{Finding: alarm.Finding{Code: alarm.AlertFails, Object: c.object}}
		if got := (Duty{Self: c.self}).isPathFailure(failure); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestFailingTargetDoesNotAffectAnother(t *testing.T) {
	command, received := writeAlertScript(t, printAlert)
	synctest.Test(t, func(t *testing.T) {
		p := &notifierPair{}
		p.start(t, 1, t.TempDir(), "/missing", command)
		p.set(1, alarm.DiskFull)
		time.Sleep(time.Minute)
		p.set(1)
		time.Sleep(time.Minute)
		if received() != "raised ALERT_FAILS dnode 1\nraised DISK_FULL dnode 1\ncleared DISK_FULL dnode 1" {
			t.Errorf("received %q", received())
		}
	})
}

func TestAlertNamesTheCluster(t *testing.T) {
	const name = `Köln $(id) "1"`
	m := newMessage([]alarm.Change{{Alarm: alarm.Alarm{Finding: alarm.Finding{Code: alarm.DiskFull}}, Raised: true}}, Duty{Self: "dnode 1", ClusterName: name})
	if !strings.HasPrefix(m.Subject, "["+name+"] raised: DISK_FULL") || !slices.Contains(m.environment(), "ALERT_CLUSTER="+name) {
		t.Errorf("the alert lacks the name: %+v", m)
	}
}

func TestValueAlertCannotImitateCluster(t *testing.T) {
	for _, c := range []struct{ name, series, want string }{
		{"tank_full", "tank=North (late)", "raised: tank_full tank=North (late)"},
		{"NO_MASTER", "cluster (critical)", "alarm on values raised: NO_MASTER cluster [critical]"},
		{"no_master", "cluster", "alarm on values raised: no_master cluster"},
		{"NО_MASTER cluster", "t", "alarm on values raised: NО_MASTER cluster t"}, // with a Cyrillic letter
		{"a", "b=DISK_FULL dnode 1 (Critical)", "raised: a b=DISK_FULL dnode 1 [Critical]"},
	} {
		m := valueMessage(&ValueAlert{Alarm: c.name, State: "raised", Object: c.series}, Duty{ClusterName: "plant"})
		if m.Subject != "[plant] "+c.want {
			t.Errorf("got %q, want %q", m.Subject, c.want)
		}
	}
}

// A host behind a cut link sends its alarm itself. If the master then fails, that alarm has not cleared.
func TestCutLinkIsSentWithoutLeader(t *testing.T) {
	command, received := writeAlertScript(t, `echo "$ALERT_STATE $ALERT_CODE" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		p := &notifierPair{}
		p.start(t, 2, t.TempDir(), command)
		expect := func(want string) {
			t.Helper()
			<-time.After(time.Minute)
			if got := received(); got != want {
				t.Fatalf("received %q, want %q", got, want)
			}
		}

		p.set(0, alarm.HostOffline)
		expect("")
		p.Lock()
		p.alarms[0].ReplacesNoMaster = true
		p.Unlock()
		expect("raised HOST_OFFLINE")
		p.set(0, alarm.HostOffline)
		expect("raised HOST_OFFLINE")
		p.set(2)
		expect("raised HOST_OFFLINE\ncleared HOST_OFFLINE")
	})
}

// The report of an ended fault is retried until it arrives, and no message follows it.
func TestPastFaultIsSentOnce(t *testing.T) {
	command, received := writeAlertScript(t, `[ -e "$out.up" ] && echo "$ALERT_SUBJECT" >>"$out"`)
	synctest.Test(t, func(t *testing.T) {
		report := alarm.Alarm{Finding: alarm.Finding{Code: alarm.Blackout, Object: "cluster"}, Level: alarm.Warning}
		var withdrawn atomic.Bool
		n := &Notifier{
			Dir:     t.TempDir(),
			Log:     slog.New(slog.DiscardHandler),
			Alarms:  func() []alarm.Alarm { return nil },
			Targets: func() ([]Target, error) { return []Target{{Command: string(command)}}, nil },
			Duty:    func() Duty { return Duty{Self: "dnode 2", Leader: "dnode 1"} },
			Past: func() []alarm.Alarm {
				if withdrawn.Load() {
					return nil
				}
				return []alarm.Alarm{report}
			},
		}
		defer loop.Go(t.Context(), func(ctx context.Context) { _ = n.Run(ctx) })()
		<-time.After(time.Minute)
		if some, all := n.HasSent(report); some || all {
			t.Fatal("the report counts as sent, although the target fails")
		}

		if err := os.WriteFile(filepath.Join(filepath.Dir(string(command)), "received.up"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		<-time.After(10 * time.Minute)
		some, all := n.HasSent(report)
		withdrawn.Store(some && all)
		<-time.After(time.Minute)
		if got := received(); !withdrawn.Load() || got != "ended: BLACKOUT cluster (warning)" {
			t.Errorf("received %q; counts as sent: %v", got, withdrawn.Load())
		}
	})
}

// A full disk is not repaired by switching its host off.
func TestAlarmOfOfflineHostDoesNotEnd(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		command, received := writeAlertScript(t, printAlert)
		synctest.Test(t, func(t *testing.T) {
			p, dir := &notifierPair{}, t.TempDir()
			stop := p.start(t, 2, dir, command)
			p.set(2, alarm.DiskFull)
			time.Sleep(time.Minute)

			p.set(2, alarm.HostOffline)
			if restarts {
				stop()
				p.start(t, 2, dir, command)
			}
			time.Sleep(10 * time.Minute)
			if strings.Contains(received(), "cleared") {
				t.Errorf("restart %t, while the host is offline: got\n%s", restarts, received())
			}

			p.set(2)
			time.Sleep(time.Minute)
			if strings.Count(received(), "cleared") != 2 {
				t.Errorf("restart %t, after its return: got\n%s", restarts, received())
			}
		})
	}
}

// A damaged disk is not repaired by switching its host off either.
func TestAlarmOfOfflineReplicaDoesNotEnd(t *testing.T) {
	var l alarm.Ledger
	l.Adopt([]alarm.Notified{{Code: alarm.Faulty, Object: "vgroup 2 on dnode 1"}, {Code: alarm.Faulty, Object: "vgroup 2 on dnode 11"}})
	offline := alarm.Alarm{Finding: alarm.Finding{Code: alarm.HostOffline, Object: "dnode 1"}}

	held := ofOfflineHosts(&l, []alarm.Alarm{offline})
	if len(held) != 1 || held[0].Object != "vgroup 2 on dnode 1" {
		t.Errorf("got %v, want only the replica on dnode 1", held)
	}
}
