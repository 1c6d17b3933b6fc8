package packages

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/powercut"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

const (
	// switchBootTime exceeds the two minutes for which a host waits for the other one after a power cut.
	switchBootTime = 130 * time.Second
	// forgottenTime is short enough that the host is not refused as stale.
	forgottenTime = 500 * time.Millisecond
)

// TestBadNight cuts the power of the README's data hosts and their switch. The arbitrator's machine has a battery, so its
// Telegraf buffers the readings of a tank that overflows meanwhile. The switch returns late, and the master's disk has
// forgotten its last writes. Nobody types a command. In the morning no row may be missing, and the mails must be true.
func TestBadNight(t *testing.T) {
	s := bootSite(t, "now")
	s.setUpAsInReadme()
	s.client = s.clients(s.trusted())
	tank := s.startTank()
	must(t, s.client, "CREATE TABLE plant.notes (ts TIMESTAMP, note VARCHAR(20))")
	must(t, s.client, "CREATE ALARM tank_full ON plant.tanks WHEN level > 90 FOR 10s UNTIL level < 85")
	s.awaitOutput(rig.A, "tnode sql -s 'SHOW ALARM RULES'", "ready")
	s.awaitHealthy(s.client)
	s.takeMail()

	// A host announces its last write every 5 s. If the arbitrator heard of one that is then forgotten, it would refuse that host (R42).
	liar := s.master(s.client)
	honest := otherHost(liar)
	s.must(s.Cut(rig.Arbitrator))
	time.Sleep(2 * forgottenTime)

	// The master's disk forgets this acknowledged row, and no client sends it again.
	must(t, s.client, "INSERT INTO plant.notes VALUES (NOW, 'the last row')")
	random := rand.New(rand.NewPCG(seeds.Base(), 0))
	s.disks[liar].PowerOff(powercut.Loss{Forget: forgottenTime}, random)
	s.disks[honest].PowerOff(powercut.Loss{}, random)
	for _, name := range dataHosts {
		s.must(s.Cut(name))
		s.switchOff(name)
	}

	for _, name := range dataHosts {
		s.mountData(name)
		s.switchOn(name)
	}
	tank.fill(95, switchBootTime/2)
	tank.fill(50, switchBootTime/2)

	// The host with the honest disk is the last one that the switch connects.
	s.must(s.Plug(rig.Arbitrator))
	s.must(s.Plug(liar))
	tank.fill(50, 20*time.Second)
	s.must(s.Plug(honest))

	s.awaitHealthy(s.client)
	s.checkBootIDs()
	tank.awaitAllReadings()
	s.awaitOutput(liar, "tnode sql -s 'SELECT note FROM plant.notes'", "the last row")
	s.checkReplicas()
	s.checkMailsOfTheNight()
}

// The subjects of the night's mails, in any order. The required ones come exactly once.
var (
	requiredMails = []string{
		"raised: CLUSTER_SILENT",
		"cleared: CLUSTER_SILENT",
		"ended: BLACKOUT",
		"raised: tank_full host=w, tank=north (late report of 1 past trip)",
	}
	// These depend on how long a host is connected before the other one.
	possibleMails = regexp.MustCompile(`NO_MASTER cluster|are delivered again`)
)

func (s *site) checkMailsOfTheNight() {
	for _, subject := range requiredMails {
		s.awaitMail(subject)
	}
	time.Sleep(time.Minute) // a false message would follow within this time

	var subjects string
	for _, m := range s.takeMail() {
		subject := m.Header.Get("Subject")
		subjects += subject + "\n"
		isRequired := slices.ContainsFunc(requiredMails, func(want string) bool { return strings.HasPrefix(subject, want) })
		if !isRequired && !possibleMails.MatchString(subject) {
			s.t.Errorf("unexpected mail: %s", subject)
		}
	}

	for _, want := range requiredMails {
		expect.Equal(s.t, strings.Count(subjects, want), 1, want)
	}
	expect.Equal(s.t, strings.Count(subjects, "cleared: NO_MASTER"), strings.Count(subjects, "raised: NO_MASTER"), subjects)
}
