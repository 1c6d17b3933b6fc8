package faults

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/mail"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file compares the mails of a site with the table of alerts in docs/reference/faults.md. Each entry of a
// cell has an optional "twice", "perhaps" or "up to two", a code, and optional words in backquotes that the mail
// must contain. An entry without a code is a test message.

const (
	// mailTimeout allows for the slowest alert, the end of an alarm from before a restart, and for a retry.
	mailTimeout = 3 * time.Minute
	// quietTime is how long no further mail may arrive. It exceeds the time for which an intermittent alarm stays
	// raised after its cause has been reported as cleared, and the delay of the report of a blackout.
	quietTime = 20 * time.Second
)

// commonFaults has the fault of each row. A function causes the fault, and returns its repair.
var commonFaults = map[string]func(s *mailSite) (repair func()){
	"A crashes, and stays off":    func(s *mailSite) func() { return s.crash(s.master) },
	"A crashes, and is restarted": func(s *mailSite) func() { return s.crashLoop(1) },
	"The arbitrator crashes":      func(s *mailSite) func() { return s.crash(rig.Arbitrator) },
	"B and the arbitrator crash":  func(s *mailSite) func() { return s.cutPower(rig.Arbitrator, s.standby) },
	"Both hosts lose power":       func(s *mailSite) func() { return s.cutPower(rig.A, rig.B) },
	"All three lose power":        func(s *mailSite) func() { return s.cutPower(rig.A, rig.B, rig.Arbitrator) },
	"Both disks are full":         (*mailSite).fillDisks,

	"The same, four times, to whichever host is the master": func(s *mailSite) func() { return s.crashLoop(4) },

	"The same, but A last": func(s *mailSite) func() {
		restore := s.cutPower(s.standby, rig.Arbitrator)
		s.kill(s.master)
		return func() {
			restore()
			s.start(s.master)
		}
	},
	"B reboots": func(s *mailSite) func() {
		s.terminate(s.standby)
		return func() { s.start(s.standby) }
	},
	"B loses power, and later a UPS stops the others": func(s *mailSite) func() {
		s.kill(s.standby)
		s.awaitMails("the alert about the standby", promise.isRaised, "raised")
		return s.interrupt(30*time.Second,
			func() { s.terminate(s.master, rig.Arbitrator) },
			func() { s.start(rig.Arbitrator, s.master, s.standby) })
	},
	"The switch fails for 20 s": func(s *mailSite) func() {
		return s.interrupt(20*time.Second,
			func() { s.must(s.Cut(rig.A), s.Cut(rig.B), s.Cut(rig.Arbitrator)) },
			func() { s.must(s.Heal()) })
	},
	"B reboots, and A at once after it": func(s *mailSite) func() {
		s.terminate(s.standby)
		s.hold(20 * time.Second) // long enough for a false BLACKOUT
		s.start(s.standby)
		s.await("the standby takes a write", func() bool {
			return strings.HasPrefix(s.rawResponse(s.standby, "INSERT INTO d.tank1 VALUES (NOW, 1)"), `{"code":0,`)
		})
		s.terminate(s.master)
		return func() { s.start(s.master) }
	},
	"B keeps pausing": func(s *mailSite) func() {
		for range 4 {
			s.hold(6 * time.Second)
			s.must(s.Freeze(s.standby))
			s.hold(6 * time.Second)
			s.must(s.Thaw(s.standby))
		}
		return func() {}
	},
	"A cut link": func(s *mailSite) func() {
		s.cut([2]string{rig.A, rig.B})
		s.hold(25 * time.Second) // longer than the delay of NO_MASTER
		return func() { s.must(s.Heal()) }
	},
	"B's cable is out for 20 s": func(s *mailSite) func() {
		s.must(s.Cut(s.standby))
		s.hold(20 * time.Second)
		return func() { s.must(s.Heal()) }
	},
}

// TestMessages causes each fault of the table on a site of its own. It needs a quiet machine, because
// a stalled host raises true alarms.
func TestMessages(t *testing.T) {
	promised := promisedAlerts(t)
	if len(promised) != len(commonFaults) {
		t.Fatalf("the page has %d faults, and the test has %d", len(promised), len(commonFaults))
	}

	for name, cause := range commonFaults {
		t.Run(name, func(t *testing.T) {
			s := startMailSite(t, promised[name])
			s.addTargets()

			repair := cause(s)
			s.awaitMails("the alerts during the fault", promise.isRaised, "raised")
			repair()
			s.awaitHealthy()
			s.awaitMails("the alerts after the repair", func(promise) bool { return true }, "cleared", "ended")
			s.hold(quietTime)
			s.checkMails()
		})
	}
}

// A promise is one entry of the table.
type promise struct {
	code, words string
	least, most int
}

// isRaised reports whether the mail comes during the fault. The others report it afterwards.
func (p promise) isRaised() bool { return !alarm.Past.In(alarm.Finding{Code: alarm.Code(p.code)}) }

var promiseSyntax = regexp.MustCompile("^(twice |perhaps |up to two )?([A-Z_]*) ?(?:`(.+)`)?$")

// promisedAlerts reads the table, by fault.
func promisedAlerts(t *testing.T) map[string][]promise {
	_, table, _ := strings.Cut(docs.Read(t, "reference/faults.md#alerts"), "| --- | --- |\n")
	promised := map[string][]promise{}
	for _, row := range regexp.MustCompile(`(?m)^\| (.+) \| (.+) \|$`).FindAllStringSubmatch(table, -1) {
		for entry := range strings.SplitSeq(row[2], ", ") {
			parts := promiseSyntax.FindStringSubmatch(entry)
			if parts == nil {
				t.Fatalf("%s: cannot read the entry %q", row[1], entry)
			}

			p := promise{code: parts[2], words: parts[3], least: 1, most: 1}
			switch parts[1] {
			case "twice ":
				p.least, p.most = 2, 2
			case "perhaps ":
				p.least = 0
			case "up to two ":
				p.least, p.most = 0, 2
			}
			promised[row[1]] = append(promised[row[1]], p)
		}
	}
	return promised
}

// A mailSite is a cluster whose three machines send their alerts to one mail server.
type mailSite struct {
	*cluster
	master, standby string
	promised        []promise
	server          *mailserver.Server
	skipped         int // the test messages of the setup

	interrupted, repaired time.Time
}

// startMailSite starts a site that receives rows, and has a stream and an alarm on values.
func startMailSite(t *testing.T, promised []promise) *mailSite {
	options := rig.Options{}
	if slices.ContainsFunc(promised, func(p promise) bool { return p.code == "DISK_FULL" }) {
		options = rig.Options{Disks: true, DiskMB: 384, Memory: true} // smallDisks would always be nearly full
	}
	s := &mailSite{cluster: newCluster(t, options), promised: promised}
	for _, statement := range []string{
		"CREATE STABLE d.tanks (ts TIMESTAMP, v DOUBLE) TAGS (n INT)",
		"CREATE TABLE d.tank1 USING d.tanks TAGS (1)",
		"INSERT INTO d.tank1 VALUES (NOW, 1)",
		"CREATE STREAM means INTO d.means AS SELECT _wstart, AVG(v) AS v FROM d.tanks PARTITION BY tbname INTERVAL(10s)",
		"CREATE ALARM dead_probe ON d.tanks WHEN SILENT FOR 10s",
	} {
		s.query(s.both(), statement)
	}
	t.Cleanup(loop.Go(t.Context(), s.collect))
	return s
}

// addTargets waits until the site has no alarm, and makes its machines send mail.
func (s *mailSite) addTargets() {
	s.awaitWithin(mailTimeout, "no alarm is raised", func() bool {
		rows, err := s.both().Query(s.t.Context(), "SHOW ALARMS")
		return err == nil && len(rows.Data) == 0
	})

	s.server = mailserver.StartAt(s.t, "plain", s.ClientAddress())
	target := "smtp://" + s.server.Addr + "?to=ops@example.com&tls=off"
	s.runOn(rig.Arbitrator, "tarbitrator", "alerts", "add", "--data-dir", s.DataDir(rig.Arbitrator), target)
	s.runOn(rig.A, "tnode", "alerts", "add", "-c", s.ConfigFile(rig.A), "--only", "cluster", target)
	s.skipped = len(s.server.Messages())

	s.hold(10 * time.Second) // a master sends no alerts for its first 5 s, and the arbitrator saves new hosts as late
	s.awaitHealthy()
	s.master, s.standby = s.roles()
}

// collect sends a row to each host every second, until ctx ends.
func (s *mailSite) collect(ctx context.Context) {
	for range loop.Every(ctx, time.Second) {
		for _, name := range []string{rig.A, rig.B} {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, _ = rig.PostSQL(attempt, http.DefaultClient, s.EndPoint(name), "INSERT INTO d.tank1 VALUES (NOW, 1)") // faults refuse some
			cancel()
		}
	}
}

func (s *mailSite) runOn(machine, program string, args ...string) {
	s.t.Helper()
	out, err := s.Command(machine, append([]string{filepath.Join(rig.Bin(), program)}, args...)...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s %v: %v: %s", program, args, err, out)
	}
}

// hold lets a fault, or the quiet after it, last for d.
func (s *mailSite) hold(d time.Duration) { s.must(loop.Pause(s.t.Context(), d)) }

func (s *mailSite) crash(names ...string) (repair func()) {
	s.kill(names...)
	return func() { s.start(names...) }
}

// crashLoop kills the master's process several times, and restarts it as the packaged unit does.
func (s *mailSite) crashLoop(times int) (repair func()) {
	for range times {
		s.kill(s.master)
		s.hold(time.Second)
		s.start(s.master)
		s.awaitHealthy()
		s.master, s.standby = s.roles()
	}
	return func() {}
}

// cutPower is like crash, but lasts long enough for the reported period to be checked.
func (s *mailSite) cutPower(names ...string) (repair func()) {
	return s.interrupt(30*time.Second, func() { s.kill(names...) }, func() { s.start(names...) })
}

// interrupt stops all service for at least d, and notes the period for checkPeriod.
func (s *mailSite) interrupt(d time.Duration, begin, end func()) (repair func()) {
	begin()
	s.interrupted = time.Now()
	s.hold(d)
	return func() {
		s.repaired = time.Now()
		end()
	}
}

func (s *mailSite) fillDisks() (repair func()) {
	s.await("the alarm on values runs", func() bool { return s.all(s.both(), "SHOW ALARM RULES", "error", "") })
	s.must(s.FillDisk(rig.A, 8<<20), s.FillDisk(rig.B, 8<<20))
	return func() { s.must(s.UnfillDisk(rig.A), s.UnfillDisk(rig.B)) }
}

// A letter is a received mail.
type letter struct{ state, code, text string }

var subjectSyntax = regexp.MustCompile(`(raised|cleared|ended|test): ([A-Z_]*)`)

func (s *mailSite) letters() (list []letter) {
	for _, raw := range s.server.Messages()[s.skipped:] {
		message, err := mail.ReadMessage(strings.NewReader(raw))
		s.must(err)
		body, err := io.ReadAll(message.Body) // it begins with the subject
		s.must(err)

		parts := subjectSyntax.FindStringSubmatch(string(body))
		if parts == nil {
			s.t.Fatalf("cannot read the mail %s", raw)
		}
		list = append(list, letter{parts[1], parts[2], string(body)})
	}
	return list
}

// covers reports whether p explains l. The mail about the end of an alarm has no description.
func (p promise) covers(l letter) bool {
	return l.code == p.code && (l.state == "cleared" || strings.Contains(l.text, p.words))
}

// count returns how many of the letters p covers in one of the states.
func (p promise) count(letters []letter, states ...string) (n int) {
	for _, l := range letters {
		if p.covers(l) && slices.Contains(states, l.state) {
			n += p.objects(l)
		}
	}
	return n
}

// objects returns the number of alarms in l. Alarms with equal texts share a mail, as those of two disks do when they clear.
func (promise) objects(l letter) int {
	subject, _, _ := strings.Cut(l.text, "\n")
	return 1 + strings.Count(subject, ", dnode ")
}

// awaitMails waits until each selected promise has its mails in one of the states, and at least as many as were raised.
func (s *mailSite) awaitMails(what string, selected func(promise) bool, states ...string) {
	s.t.Helper()
	defer func() {
		if s.t.Failed() {
			s.t.Log(s.transcript())
		}
	}()
	s.awaitWithin(mailTimeout, what, func() bool {
		letters := s.letters()
		return !slices.ContainsFunc(s.promised, func(p promise) bool {
			return selected(p) && p.count(letters, states...) < max(p.least, p.count(letters, "raised"))
		})
	})
}

// checkMails fails the test unless the mails are exactly the promised ones, and no alarm is left.
func (s *mailSite) checkMails() {
	s.t.Log(s.transcript())
	letters := s.letters()
	for _, l := range letters {
		if !slices.ContainsFunc(s.promised, func(p promise) bool { return p.covers(l) }) {
			s.t.Errorf("the page does not promise this mail:\n%s", l.text)
		}
		if l.code == "BLACKOUT" {
			s.checkPeriod(l)
		}
	}

	for _, p := range s.promised {
		if n := p.count(letters, "raised", "ended", "test"); n < p.least || n > p.most {
			s.t.Errorf("%d mails for %+v", n, p)
		}
		if raised, cleared := p.count(letters, "raised"), p.count(letters, "cleared"); raised != cleared {
			s.t.Errorf("%s was raised %d times, and cleared %d times", p.code, raised, cleared)
		}
	}

	for _, name := range []string{rig.A, rig.B} {
		s.runOn(name, "tnode", "status", "--check", "-c", s.ConfigFile(name))
	}
}

// checkPeriod compares the period in the report of a blackout with the true one. Service returns some seconds after the repair.
func (s *mailSite) checkPeriod(l letter) {
	const tolerance = 15 * time.Second
	parts := regexp.MustCompile(`from about (\S+) until (\S+)`).FindStringSubmatch(l.text)
	if parts == nil {
		s.t.Fatalf("the mail has no period:\n%s", l.text)
	}

	for i, want := range []time.Time{s.interrupted, s.repaired} {
		if got, err := time.Parse(time.RFC3339, parts[i+1]); err != nil || got.Sub(want).Abs() > tolerance {
			s.t.Errorf("the mail says %s, want about %v", parts[i+1], want.UTC())
		}
	}
}

func (s *mailSite) transcript() string {
	var text strings.Builder
	for i, l := range s.letters() {
		fmt.Fprintf(&text, "mail %d: %s", i+1, l.text)
	}
	return text.String()
}
