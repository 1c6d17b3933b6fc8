package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var mailSubject = regexp.MustCompile(`(?m)^Subject: (.*)\r$`)

// subjectsFor returns the subjects of the mails to a recipient, without the test messages.
func subjectsFor(mail *mailserver.Server, name string) (subjects []string) {
	for _, m := range mail.Messages() {
		subject := mailSubject.FindStringSubmatch(m)[1]
		if strings.Contains(m, "To: <"+name+"@") && !strings.HasPrefix(subject, "test: ") {
			subjects = append(subjects, subject)
		}
	}
	return subjects
}

// The master is killed after a trip, its reminder, its escalation and its acknowledgement.
func TestRemindersSurviveFailovers(t *testing.T) {
	t.Parallel()
	const repeat, after = 20 * time.Second, 50 * time.Second
	s := startAlarmSite(t, 2)
	mail, ca := mailserver.Start(t, "starttls"), filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(ca, []byte(mail.CA), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, options := range map[string][]string{
		"shift": {"--alarms", "cold_*", "--repeat", repeat.String()},
		"boss":  {"--after", after.String(), "--repeat", "1h"},
		"other": {"--alarms", "tank_*", "--repeat", "5s"},
	} {
		url := "smtp://me@" + mail.Addr + "?to=" + name + "@example.com"
		s.addTarget(mailserver.Password, append(options, "--server-ca", ca, "--mail-password-file", "/dev/stdin", url)...)
	}
	s.write("stores,store=a temp=4", "stores,store=b temp=4")
	s.query("CREATE ALARM cold_store ON plant.stores WHEN temp > 6")

	const raised, reminder, closing = "raised: cold_store store=a", "reminder: cold_store store=a", "acknowledged: cold_store store=a"
	awaitMail := func(name, subject string) {
		t.Helper()
		programs.AwaitAfter(t, after, name+" gets "+subject, func() (bool, string) {
			return slices.Contains(subjectsFor(mail, name), subject), strings.Join(subjectsFor(mail, name), "; ")
		})
	}
	// The killed host stays down until the other one has done the next step.
	withoutMaster := func(step func()) {
		t.Helper()
		master := s.Hosts[slices.Index(programs.Column(t, s.query("SHOW MNODES"), "role"), "master")]
		master.StopWith(syscall.SIGKILL)
		step()
		master.Start()
		s.AwaitHealthy()
	}

	s.AwaitHealthy()
	tripped := time.Now()
	s.write("stores,store=a temp=9")
	awaitMail("shift", raised)
	withoutMaster(func() {
		awaitMail("shift", reminder)
		expect.Equal(t, time.Since(tripped) >= repeat, true)
	})
	withoutMaster(func() {
		awaitMail("boss", reminder)
		expect.Equal(t, time.Since(tripped) >= after, true)
	})
	withoutMaster(func() {
		programs.Await(t, "the other host accepts ACK ALARM", func() bool {
			_, err := s.Client.Exec(t.Context(), "ACK ALARM cold_store COMMENT 'door closed'")
			return err == nil
		})
		awaitMail("boss", closing)
	})

	// Another series shows that the next master reminds, but not of the acknowledged trip.
	acknowledged := len(subjectsFor(mail, "shift"))
	withoutMaster(func() {
		s.write("stores,store=b temp=9")
		awaitMail("shift", "reminder: cold_store store=b")
	})

	sequence := func(subjects []string) string { return strings.Join(slices.Compact(subjects), "; ") }
	expect.Equal(t, sequence(subjectsFor(mail, "shift")[:acknowledged]), raised+"; "+reminder)
	expect.Equal(t, sequence(subjectsFor(mail, "shift")[acknowledged:]), "raised: cold_store store=b; reminder: cold_store store=b")
	toBoss := slices.DeleteFunc(subjectsFor(mail, "boss"), func(subject string) bool { return strings.HasSuffix(subject, "store=b") })
	expect.Equal(t, sequence(toBoss), reminder+"; "+closing)
	expect.Equal(t, sequence(subjectsFor(mail, "other")), "")
	expect.Equal(t, mail.Count("ACK ALARM by root: door closed") > 0, true)
	expect.Equal(t, s.history("cold_store"), "store=a raised; store=a acknowledged; store=b raised")
}

func TestRulesOfTargets(t *testing.T) {
	t.Parallel()
	c := programs.NewCluster(t, 1).Start()
	for _, statement := range []string{
		"CREATE DATABASE plant", "CREATE TABLE plant.t (ts TIMESTAMP, v INT)", "CREATE VIEW plant.daily AS SELECT * FROM t",
		"CREATE ALARM cold_store ON plant.t WHEN v > 6", "CREATE ALARM tank_full ON plant.t WHEN v > 90",
	} {
		programs.Query(t, c.Client, statement)
	}
	mail := mailserver.Start(t, "plain")
	url := "smtp://" + mail.Addr + "?tls=off&to=shift@example.com"
	const anyCode = -1 // that of the doctor depends on the machine
	run := func(wantCode int, command string, want ...string) string {
		t.Helper()
		verb, rest, _ := strings.Cut(strings.ReplaceAll(command, "URL", url), ":  ")
		args := slices.Concat(strings.Fields(verb), []string{"-c", c.Hosts[0].Conf}, strings.Fields(rest))
		code, out := programs.Run(t, "", "tnode", args...)
		unwrapped := strings.Join(strings.Fields(out), " ")
		lacksText := slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(unwrapped, w) })
		if lacksText || wantCode != anyCode && code != wantCode {
			t.Fatalf("%s: got code %d, want %d and %q:\n%s", command, code, wantCode, want, out)
		}
		return out
	}

	for options, want := range map[string]string{
		"--alarms cold_% URL":                             "* stands for any text",
		"--alarms= URL":                                   "--alarms needs names",
		"--repeat 30 URL":                                 "such as 30m",
		"--after 4s URL":                                  "from 5s to 168h",
		"--repeat 169h URL":                               "from 5s to 168h",
		"--only cluster --after 15m URL":                  "cannot be combined",
		"--at 06:15 URL":                                  "--at needs --report",
		"--report plant.daily URL":                        "needs --at",
		"--report daily --at 06:15 URL":                   "with its database",
		"--report plant.t --at 06:15 URL":                 "needs a view",
		"--report plant.daily --at 24:00 URL":             "needs --at",
		"--report plant.daily --at 6 --after 1h URL":      "gets no alarms",
		"--report plant.daily --at 6 --timezone Mars URL": "is unknown",
		"--report plant.daily --at 6 --delimiter x URL":   "--delimiter must be",
		"--report plant.daily --at 6 http://" + mail.Addr: "needs a mail URL",
	} {
		run(1, "alerts add:  "+options, want)
	}
	expect.Equal(t, len(mail.Messages()), 0)

	const unrouted = "no target gets these alarms on values at once: "
	run(0, "alerts add:  --alarms cold_* --alarms pump --repeat 168h URL", unrouted+"tank_full Added", "no alarm matches pump")
	added := run(0, "alerts add:  --alarms cold_*,pump --repeat 30m URL", "which was:", "repeat 7 d")
	run(0, "alerts add:  --after 15m URL", "This address also has", "repeat 30 min). Only if it no longer needs")
	run(0, "alerts add:  --report plant.daily --at 6:15 --delimiter ; URL")
	list := run(0, "alerts list", "(alarms cold_*,pump; repeat 30 min)", "(after 15 min)", "(report plant.daily at 06:15; delimiter ';')")
	expect.Equal(t, strings.Count(list, "\n"), 3, list)

	run(anyCode, "doctor", unrouted+"tank_full", "alerts warning no target gets the alarms about the cluster")
	run(0, "alerts remove:  "+regexp.MustCompile(`Added (mail-\w+)`).FindStringSubmatch(added)[1], unrouted+"cold_store, tank_full")

	run(0, "alerts add:  URL")
	report := run(anyCode, "doctor")
	expect.Equal(t, strings.Contains(report, "no target"), false, report)
}
