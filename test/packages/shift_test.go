package packages

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var shiftLength = flag.Duration("shift", 0, "repeat the faults of TestShift until this time has passed")

// A shift is the README's site with a tank, a stream, a pipe to the office, reminders and a daily report.
type shift struct {
	*machines
	client *client.Client
	tank   tank
	trips  int
}

const (
	// minuteSummary is the query of the stream. Corrections change its results.
	minuteSummary = "SELECT _wstart, AVG(level) AS level, COUNT(n) AS n FROM plant.tanks PARTITION BY tbname INTERVAL(1m)"
	dailyReport   = "report: plant.overflow"
	// revertedFor is long enough for an alert about the stale directory.
	revertedFor = "45s"
)

// TestShift uses the features of a site together. The site is upgraded from the previous release while Telegraf writes.
// Then a clerk corrects and reverts values without a pause, and the tank overflows during each fault.
// No row and no record of a change may be missing, the stream and the office must follow, and each mail must be true.
func TestShift(t *testing.T) {
	s := &shift{machines: bootWithShare(t, "previous", "now")}
	s.setUpAsInReadme()
	s.client = s.clients(s.trusted())
	s.tank = s.startTank()
	must(t, s.client, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90")
	must(t, s.client, "CREATE STREAM minutes INTO plant.minutes AS "+minuteSummary)
	must(t, s.client, "CREATE VIEW plant.overflow AS SELECT tank, MAX(level) AS peak FROM plant.tanks GROUP BY tank")
	s.startOffice()
	s.upgrade()

	must(t, s.client, "ALTER CLUSTER SET replaceStaleAfter '"+revertedFor+"'")
	s.addRecipients()
	clerk := s.startClerk()
	for began := time.Now(); s.trips == 0 || time.Since(began) < *shiftLength; {
		for _, f := range s.faults() {
			s.overflowDuring(f)
		}
	}

	clerk.check()
	s.tank.awaitAllReadings()
	s.sh(rig.Arbitrator, "systemctl stop tank")
	s.checkSummaries()
	s.awaitOutput(rig.A, "tnode pipe check --sink-password-file root.txt && echo confirmed", "confirmed")
	s.checkHistoryAndReport()
	for _, name := range rig.AllMachines {
		s.awaitOutput(name, program(name)+" doctor && echo nothing found", "nothing found")
	}
}

// upgrade follows the guide, one machine at a time. The sink of the pipe comes first.
func (s *shift) upgrade() {
	s.awaitHealthy(s.client)
	s.takeMail()
	page := s.page("guides/operate/upgrade.md")
	s.version = "now"
	s.sh(office, page[1].lines[0])
	for _, k := range page[:len(rig.AllMachines)] {
		s.follow(k)
		s.awaitHealthy(s.client)
		s.checkMails(mailsOfRestart[k.machine])
	}
	s.awaitOutput(rig.A, "tnode status", fmt.Sprintf(", level %d", level.Newest))
}

// addRecipients adds the targets of the guides, with shorter times. The report is due during one of the first faults.
func (s *shift) addRecipients() {
	const toTheMinute = "15:04"
	for recipient, options := range map[string]string{
		"shift":   "--alarms 'tank_*' --repeat 15s",
		"manager": "--alarms 'tank_*' --after 20s --repeat 1h",
		"office":  "--report plant.overflow --at " + time.Now().UTC().Add(2*time.Minute).Format(toTheMinute),
	} {
		command := "tnode alerts add " + options + " 'smtp://plant@mail.example.com?to=" + recipient + "@example.com'"
		s.follow(block{machine: rig.A, lines: []string{command}})
	}
	s.takeMail()
}

// A fault affects one machine. mails is a pattern for the subjects that are true of it, with DNODE for its dnode.
type fault struct {
	name         string
	victim       func() string
	begin, end   func(machine string)
	mails, first string // first is the subject of the mail that reports it
}

func (s *shift) faults() []fault {
	master := func() string { return s.master(s.client) }
	standby := func() string { return otherHost(master()) }
	const offline, offlineMails = "raised: HOST_OFFLINE DNODE", `(raised|cleared): HOST_OFFLINE DNODE \S+ unexpectedly`
	return []fault{
		{
			name: "a power cut", victim: master, begin: s.crash, end: s.startWithShare,
			first: offline, mails: offlineMails,
		},
		{
			name: "a reverted disk", victim: master, begin: s.revertDisk, end: s.awaitSuccession,
			first: "raised: STALE_DIRECTORY DNODE", mails: "(raised|cleared): (STALE_DIRECTORY|HOST_OFFLINE) DNODE",
		},
		{
			name: "a pulled cable", victim: standby,
			begin: func(name string) { s.must(s.Cut(name)) }, end: func(name string) { s.must(s.Plug(name)) },
			first: offline, mails: offlineMails + "|(raised|cleared): (ALERT_FAILS|CUT_OFF) DNODE|test: alerts from DNODE are delivered again",
		},
		{
			name: "a freeze", victim: master, begin: s.signal("STOP"), end: s.resumeJobs,
			first: offline, mails: offlineMails + "|(raised|cleared): JOB_PARKED",
		},
	}
}

// resumeJobs follows the advice of the mails about the stream and the pipe. systemd's watchdog ends a frozen host with a crash,
// and its jobs then wait twice as long after each one.
func (s *shift) resumeJobs(string) {
	s.awaitMail("raised: JOB_PARKED")
	jobs := must(s.t, s.client, "SHOW TRANSACTIONS")
	for row := range jobs.Data {
		_, err := s.client.Exec(s.t.Context(), "RESUME TRANSACTION "+jobs.Text(row, 0))
		if err != nil && !strings.Contains(err.Error(), "is not parked") { // it may have resumed by itself
			s.t.Fatal(err)
		}
	}
}

// revertDisk puts back the files that a host had a moment ago, as a snapshot of a virtual machine does.
func (s *shift) revertDisk(name string) {
	const dir = "/var/lib/tnode"
	s.sh(name, "systemctl stop tnoded; rm -rf /root/snapshot; cp -a "+dir+" /root/snapshot; systemctl start tnoded")
	s.awaitHealthy(s.client)
	s.tank.awaitAllReadings()
	s.sh(name, "systemctl stop tnoded; find "+dir+" -mindepth 1 -delete; cp -a /root/snapshot/. "+dir)
	s.sh(name, "systemctl start --no-block tnoded") // a stale host does not report that it is ready
}

// awaitSuccession waits until a reverted host has replaced itself. A host does that only once in a week.
// After that, it follows the advice, as a person would.
func (s *shift) awaitSuccession(name string) {
	const refusal = "within the last week"
	other := otherHost(name)
	var status string
	s.wait("the end of the stale directory, or a refusal", func() bool {
		status, _ = s.try(other, "tnode status") // the exit code adds nothing to the output
		status = strings.Join(strings.Fields(status), " ")
		return strings.Contains(status, "any one of") || strings.Contains(status, refusal)
	})
	if strings.Contains(status, refusal) {
		s.t.Logf("%s# tnode status\n%s", other, status)
		s.sh(name, "systemctl stop tnoded; rm -r /var/lib/tnode/*")
		s.sh(name, strings.TrimSpace(s.sh(other, "tnode invite 2>/dev/null"))+" --replace")
	}
}

// overflowDuring lets the tank overflow before a fault, and acknowledges the trip while the fault lasts.
func (s *shift) overflowDuring(f fault) {
	s.trips++
	victim := f.victim()
	ofVictim := strings.NewReplacer("DNODE", fmt.Sprint("dnode ", 1+slices.Index(dataHosts, victim))).Replace
	s.t.Logf("%s: trip %d, and %s of %s", time.Now().UTC().Format(time.TimeOnly), s.trips, f.name, victim)

	s.tank.fill(95, 0)
	s.awaitMail("raised: tank_full")
	f.begin(victim)
	s.awaitMail(ofVictim(f.first))
	for _, recipient := range []string{"shift", "manager"} {
		s.awaitOutput(rig.Arbitrator, "grep -l '^To: <"+recipient+"@' "+inbox+"/* | xargs grep -h ^Subject:", "reminder: tank_full")
	}
	s.sh(otherHost(victim), `tnode sql -s "ACK ALARM tank_full COMMENT 'valve closed'"`)
	s.awaitMail("acknowledged: tank_full")

	f.end(victim)
	s.awaitHealthy(s.client)
	s.tank.fill(50, 0)
	s.awaitMail("cleared: tank_full")
	s.sh(rig.Arbitrator, "cd "+inbox+"; for m in $(grep -l '^Subject: "+dailyReport+"' *); do mv $m /root/report-$m; done")
	s.checkMails(ofVictim(f.mails) + "|(raised|reminder|acknowledged|cleared): tank_full host=w, tank=north$")
}

// checkSummaries waits until the stream has stored what its query returns.
func (s *shift) checkSummaries() {
	s.wait("the summaries to equal their query", func() bool {
		want := must(s.t, s.client, minuteSummary).Data
		got := must(s.t, s.client, "SELECT _rowts, level, n FROM plant.minutes ORDER BY _rowts").Data
		return fmt.Sprint(got) == fmt.Sprint(want)
	})
}

var attachment = regexp.MustCompile(`filename="?\S*overflow\S*\.csv`)

// checkHistoryAndReport checks that the history has each trip once, and that the report has arrived with its file.
func (s *shift) checkHistoryAndReport() {
	history := must(s.t, s.client, "SELECT state FROM alarm_log.history ORDER BY _rowts").Data
	expect.Equal(s.t, fmt.Sprint(history), "["+strings.TrimSpace(strings.Repeat("[raised] [acknowledged] [cleared] ", s.trips))+"]")

	report := s.sh(rig.Arbitrator, "cat /root/report-*")
	s.t.Logf("mail:\n%s", report)
	expect.Equal(s.t, attachment.MatchString(report), true, report)
}
