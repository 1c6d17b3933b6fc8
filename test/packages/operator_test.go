package packages

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/settled"
)

// This file is the person who arrives after a blackout. That person is no expert, and does only what an
// alarm, a log or the manual says. Advice that does not heal the site fails the test.

const (
	// healTimeout allows for the two minutes that a host waits for the other one, and for a repair afterwards.
	healTimeout = 6 * time.Minute
	// alarmPatience is how long an alarm may take to clear by itself before its advice is followed.
	alarmPatience = 15 * time.Second
	// startPatience is the same for a service that does not start. It exceeds the longest outage of reads.
	startPatience = time.Minute
)

// A remedy is advice that the site has printed.
type remedy struct {
	reason   string // is the same for all cuts of one kind
	patience time.Duration
	follow   func()
}

// heal waits until the site is healthy. It follows each remedy at most once.
func (s *site) heal() {
	hosts := []settled.Host{{HTTP: endPoint(rig.A)}, {HTTP: endPoint(rig.B)}}
	firstSeen := map[string]time.Time{}
	for deadline := time.Now().Add(healTimeout); ; time.Sleep(time.Second) {
		err := settled.CheckHealthy(s.t.Context(), s.client, hosts...)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("the site is not healthy after %v, and after the remedies for %q: %v", healTimeout, s.reasons, err)
		}

		for _, r := range s.remedies() {
			if firstSeen[r.reason].IsZero() {
				firstSeen[r.reason] = time.Now()
			}
			if time.Since(firstSeen[r.reason]) >= r.patience && !slices.Contains(s.reasons, r.reason) {
				s.t.Log("following the advice:", r.reason)
				s.reasons = append(s.reasons, r.reason)
				r.follow()
				break // the other remedies are out of date
			}
		}
	}
}

// remedies returns the advice in the alarms of the hosts that respond.
func (s *site) remedies() (list []remedy) {
	for i, name := range dataHosts {
		status, err := s.client.Status(s.t.Context(), endPoint(name))
		if err != nil {
			continue
		}
		for _, a := range status.Alarms {
			if r, ok := s.remedyFor(a, status, name, dataHosts[1-i]); ok {
				list = append(list, r)
			}
		}
	}
	return list
}

var trustCommand = regexp.MustCompile(`tnode sql -s "ALTER CLUSTER TRUST ARBITRATOR '(\w+)'"`)

// remedyFor interprets an alarm in the status of the host name.
func (s *site) remedyFor(a client.Alarm, status *client.Status, name, other string) (r remedy, ok bool) {
	trust := trustCommand.FindStringSubmatch(a.Action)
	servesAll := !slices.ContainsFunc(status.Databases, func(db client.Database) bool { return db.Led < db.Vgroups })
	switch {
	case a.Code == "STALE_DIRECTORY" && strings.Contains(a.Action, "tnode join --replace"):
		reason := "a host is refused as stale"
		if strings.Contains(a.Action, "within the last week") {
			reason = "a host is stale for the second time in a week"
		}
		return remedy{reason, alarmPatience, func() { s.replaceHost(other, false) }}, true

	case a.Code == "FAULTY" && strings.Contains(a.Action, "one day after its last copy"): // the test cannot wait that long
		faulty := other
		if strings.HasSuffix(a.Object, fmt.Sprint("dnode ", status.Dnode)) {
			faulty = name
		}
		return remedy{"a replica is damaged twice in a day", alarmPatience, func() { s.replaceHost(faulty, true) }}, true

	case trust != nil:
		return remedy{"the arbitrator has a new identity", alarmPatience, func() {
			s.sh(rig.Arbitrator, "tarbitrator status | grep "+trust[1])
			s.sh(name, trust[0])
		}}, true

	case a.Code == "HOST_OFFLINE" && servesAll && strings.Contains(a.Action, "is the disk of its dataDir mounted?"):
		return remedy{"a host has lost its identity", alarmPatience, func() {
			s.sh(other, "mountpoint "+dataDir(other))
			s.replaceHost(other, false)
		}}, true

	case a.Code == "HOST_OFFLINE" && servesAll:
		return s.remedyInLog(other, func(newDisk bool) { s.replaceHost(other, newDisk) })

	case a.Code == "ARBITRATOR_UNREACHABLE" && servesAll:
		return s.remedyInLog(rig.Arbitrator, func(newDisk bool) {
			s.emptyDataDir(rig.Arbitrator, newDisk)
			s.sh(rig.Arbitrator, "systemctl start tarbitratord")
		})
	}
	return remedy{}, false
}

// fileSystemError matches EUCLEAN, EBADMSG and EROFS, with which ext4 reports damage to its own structures.
var fileSystemError = regexp.MustCompile(`(?i)structure needs cleaning|bad message|read-only file system`)

// remedyInLog reads why the service of a machine does not start.
func (s *site) remedyInLog(name string, replace func(newDisk bool)) (r remedy, ok bool) {
	unit := program(name) + "d"
	log, _ := s.try(name, "systemctl -q is-active "+unit+" || journalctl -b -u "+unit+" -n 30 -o cat") // a booting machine has no advice
	switch {
	case fileSystemError.MatchString(log):
		return remedy{program(name) + " does not start on a damaged file system", startPatience, func() { replace(true) }}, true
	case strings.Contains(log, "#stale_directory"):
		return remedy{program(name) + " does not start with a stale WAL", startPatience, func() { replace(false) }}, true
	case strings.Contains(log, "#the-wal-is-damaged"), strings.Contains(log, "It holds votes, but no rows"):
		return remedy{program(name) + " does not start with a damaged WAL", startPatience, func() { replace(false) }}, true
	}
	return remedy{}, false
}

// replaceHost follows replace-hardware.md#start-with-an-empty-disk.
func (s *site) replaceHost(name string, newDisk bool) {
	s.emptyDataDir(name, newDisk)
	steps := s.page("guides/repair/replace-hardware.md#replace-a-host")
	invite, join := steps[0], steps[1]
	invite.machine = dataHosts[1-slices.Index(dataHosts, name)]
	join.machine, join.lines = name, join.lines[1:] // without dpkg
	s.follow(invite, join)
}

// emptyDataDir stops the service of a machine. It then moves the contents of its data directory aside, or mounts a new disk there.
func (s *site) emptyDataDir(name string, newDisk bool) {
	s.sh(name, "systemctl stop "+program(name)+"d")
	if !newDisk {
		out, err := s.try(name, "rm -rf /root/aside; mkdir /root/aside; mv "+dataDir(name)+"/* /root/aside")
		if err == nil {
			return
		}
		if !fileSystemError.MatchString(out) { // for that, replace-hardware.md#replace-a-disk advises a new disk
			s.t.Fatalf("move the data directory of %s aside: %s%v", name, out, err)
		}
	}

	s.switchOff(name)
	s.disks[name].Replace()
	s.mountData(name)
	s.switchOn(name)
	s.awaitBoot(name)
	s.sh(name, "systemctl stop "+program(name)+"d")
}

// checkFileSystem runs the check of a boot. If that would stop the boot, it follows the manual.
func (s *site) checkFileSystem(name, device string) {
	if fsckRepairs("fsck -p " + device) {
		return
	}

	s.reasons = append(s.reasons, "fsck stops the boot before "+program(name)+" starts")
	command := strings.Replace(docs.Command(s.t, "guides/repair/disks.md#fsck-stops-the-boot", "fsck "), "/dev/sdb1", device, 1)
	if !fsckRepairs(command) {
		s.t.Fatalf("%s does not repair the disk of %s", command, name)
	}
}

// fsckRepairs runs a command, and reports whether it has left no errors. See fsck(8) for the exit codes.
func fsckRepairs(command string) bool {
	const errorsRemain = 4
	err := exec.Command("sh", "-c", command).Run()
	exit, exited := errors.AsType[*exec.ExitError](err)
	return err == nil || exited && exit.ExitCode() < errorsRemain
}
