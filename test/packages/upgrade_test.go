package packages

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestUpgrade replaces the packages of the previous release on one machine after another, and then reboots each, under a write load.
// The site is the README's, with MQTT, the stream of the guide, 400 collectors, an active alarm, a full series of backups and
// a triangle of pipes, one of which copies the accounts. No client is touched, no backup may expire early, and no false alert
// may be sent.
// A modified configuration file must be kept although the new package ships a different one.
func TestUpgrade(t *testing.T) {
	const guide = "guides/operate/upgrade.md"
	b := bootWithShare(t, "previous", "next")
	b.setUpAsInReadme()
	clients := b.clients(b.trusted())
	mqtt := b.subscribe()
	must(t, clients, "CREATE TABLE plant.t (ts TIMESTAMP, n BIGINT)")
	must(t, clients, previousStream)
	b.startOffice()
	b.startDepot()
	b.sh(rig.Arbitrator, "systemctl add-wants multi-user.target exim4 mosquitto telegraf depot") // they must return after a boot
	fleet := b.startFleet()
	must(t, clients, "CREATE ALARM full ON plant.gates WHEN level > 90")
	b.awaitMail("raised: full gate=0")
	nights, savedMessages := b.fillSeries(), mqtt.wantedCount()
	configs := map[string]string{rig.A: "/etc/tnode/tnode.cfg", rig.Arbitrator: "/etc/default/tarbitrator"}
	for name, file := range configs {
		b.sh(name, "echo '# ours' >>"+file)
	}

	page := b.page(guide)
	if len(page) != 4 {
		t.Fatalf("the page has %d shell blocks, want one for each machine and one for the downgrade", len(page))
	}
	arbitrator, second, first, back := page[0], page[1], page[2], page[3]
	b.awaitHealthy(clients)
	b.takeMail()

	l := load.Start(t, clients, "plant.t")
	step := func(name string, restart func(), trueMails string) {
		mqtt.publish()
		b.checkHandover(clients, l, name, restart)
		mqtt.publish()
		b.awaitSummaryAndCopy(mqtt)
		fleet.awaitEachWrites()
		b.checkMails(trueMails)
	}
	install := func(k block, version string) {
		step(k.machine, func() { b.replacePackage(clients, k, version) }, mailsOfRestart[k.machine])
	}

	b.follow(block{machine: rig.A, lines: []string{docs.Command(t, guide, "tnode backup")}})
	b.version = "next"
	b.sh(office, second.lines[0]+"; systemctl restart depot") // the sink of a pipe comes first
	install(arbitrator, "next")
	install(second, "next")
	install(first, "next")
	if level.Newest == level.OldestPeer { // without a new level, even a complete upgrade can be undone
		install(back, "previous")
		install(second, "next")
	}
	b.awaitOutput(rig.A, "tnode status", fmt.Sprintf(", level %d", level.Newest))

	for _, name := range []string{rig.Arbitrator, rig.B, rig.A} {
		step(name, func() { b.reboot(clients, name) }, mailsOfReboot[name])
	}
	b.checkBootIDs()

	b.checkSeriesContinue(nights)
	mqtt.checkSession(rig.B)
	fleet.emptied.Store(true)
	b.awaitMail("cleared: full gate=0")
	l.Check()
	fleet.checkRows()
	b.awaitOutput(rig.A, "tnode pipe check --sink-password-file root.txt && echo confirmed", "confirmed")
	b.checkCopiedAccounts()
	b.checkMails("cleared: full gate=0")

	for name, file := range configs {
		b.sh(name, "grep -x '# ours' "+file)
	}
	b.sh(rig.Arbitrator, "test -e /etc/default/tarbitrator.dpkg-dist")
	for _, name := range rig.AllMachines {
		b.awaitOutput(name, program(name)+" doctor && echo nothing found", "nothing found")
	}
	b.checkRestore(nights[0][keptBackups-1], savedMessages)
}

// previousStream is the statement in the guide of the previous release.
const previousStream = `CREATE STREAM hourly INTO history.* AS
	SELECT _wstart, HELD_AVG(*, 1h), MIN(*), MAX(*), LAST(*) FROM plant.* PARTITION BY tbname INTERVAL(1h)`

// office is the machine of a second cluster, which has one host. There is no fourth machine.
const office = rig.Arbitrator

// startOffice creates the second cluster, and a pipe to it.
func (b *machines) startOffice() {
	b.sh(office, "dpkg -i tnode_*.deb; tnode init --tls w.example.com")
	b.follow(block{machine: office, lines: []string{"tnode password"}})

	for _, version := range b.versions {
		b.sh(rig.A, writeFile("/root/"+version+"/root.txt", rig.Password)+"chmod 600 /root/*/root.txt")
	}
	b.sh(rig.A, writeFile("office.crt", b.sh(office, "cat /etc/tnode/ca.crt")))
	b.sh(rig.A, "tnode pipe start -f a.example.com --ca /etc/tnode/ca.crt -t w.example.com --sink-ca office.crt "+
		"-i office --users --password-file root.txt")
}

// checkCopiedAccounts checks that both clusters have the accounts of all gateways, and that the upgraded pipe carries a removal.
// The gateways must have stopped.
func (b *machines) checkCopiedAccounts() {
	b.t.Helper()
	awaitCount := func(want int) {
		for _, name := range []string{rig.A, office} {
			b.awaitOutput(name, `echo "accounts=$(tnode sql --format csv -s 'SHOW USERS' | grep -c ^gate)."`, fmt.Sprintf("accounts=%d.", want))
		}
	}
	awaitCount(gatewayCount)
	b.sh(rig.A, "tnode sql -s 'DROP USER gate7'")
	awaitCount(gatewayCount - 1)
}

// onDepot precedes a command for the third cluster, which also runs on the office's machine.
const onDepot = "tnode() { command tnode \"$1\" -c /srv/depot \"${@:2}\"; }; "

// startDepot creates the third cluster. It gets the rows of the site both directly and through the office.
func (b *machines) startDepot() {
	b.sh(office, "mkdir /srv/depot;"+onDepot+"tnode init --tls --set httpPort=7041 --set dataDir=/srv/depot/data w.example.com:7030")
	const unit = "[Service]\nExecStart=/usr/bin/tnode start -c /srv/depot"
	b.sh(office, writeFile("/etc/systemd/system/depot.service", unit)+"systemctl start depot")
	b.awaitOutput(office, onDepot+"tnode sql -s 'SHOW DNODES'", "ready")
	b.sh(office, onDepot+fmt.Sprintf("tnode sql -s \"ALTER USER root PASS '%s'\"", rig.Password))

	for _, source := range []string{rig.A, office} {
		b.sh(source, writeFile("depot.crt", b.sh(office, "cat /srv/depot/ca.crt"))+writeFile("root.txt", rig.Password)+"chmod 600 root.txt")
		b.sh(source, "tnode pipe start -f "+source+".example.com --ca /etc/tnode/ca.crt -t w.example.com:7041 --sink-ca depot.crt "+
			"-i depot --password-file root.txt")
	}
}

// These patterns match the subjects of the mails that are true of a step on a machine.
var (
	// On a busy machine, a restart takes long enough for an alert.
	mailsOfRestart = map[string]string{
		rig.A:          `(raised|cleared): HOST_OFFLINE dnode 1 \S+ after a clean shutdown`,
		rig.B:          `(raised|cleared): HOST_OFFLINE dnode 2 \S+ after a clean shutdown`,
		rig.Arbitrator: `(raised|cleared): ARBITRATOR_UNREACHABLE arbitrator`,
	}
	// The mail server is down together with the arbitrator.
	mailsOfReboot = map[string]string{
		rig.A:          `(raised|cleared): HOST_OFFLINE dnode 1 \S+ for maintenance`,
		rig.B:          `(raised|cleared): HOST_OFFLINE dnode 2 \S+ for maintenance`,
		rig.Arbitrator: mailsOfRestart[rig.Arbitrator] + `|(raised|cleared): ALERT_FAILS dnode|test: alerts from dnode \d are delivered again`,
	}
)

// checkMails empties the inbox, until each alarm that was raised there is cleared. Each subject must begin with pattern.
func (b *machines) checkMails(pattern string) {
	b.t.Helper()
	isTrue := regexp.MustCompile("^(" + pattern + ")").MatchString
	raised := map[string]bool{}
	b.wait("each raised alarm to be cleared", func() bool {
		for _, m := range b.takeMail() {
			subject := m.Header.Get("Subject")
			if !isTrue(subject) {
				b.t.Errorf("got the mail %q, want only %q", subject, pattern)
			}
			switch words := strings.Fields(subject); words[0] {
			case "raised:":
				raised[words[1]] = true
			case "cleared:":
				delete(raised, words[1])
			}
		}
		return len(raised) == 0
	})
}

// awaitSummaryAndCopy waits until all three clusters have all messages, and the summary of the last one.
func (b *machines) awaitSummaryAndCopy(mqtt *subscription) {
	b.t.Helper()
	const largest = `tnode sql -s "SELECT CONCAT('n=', CAST(CAST(MAX(n__max) AS INT) AS VARCHAR(9)), '.') FROM history.pumps"`
	for _, name := range []string{rig.A, office} {
		mqtt.awaitMessages(name)
		b.awaitOutput(name, largest, fmt.Sprintf("n=%d.", mqtt.published))
	}
	b.awaitOutput(office, onDepot+countMessages, mqtt.wantedCount())
}

// maxStall is longer than any leader transfer, even on a busy machine. It catches waits that are not
// caused by an election. Elections are counted separately.
const maxStall = 5 * time.Second

// checkHandover runs restart, which stops the program of a machine and returns when the cluster is healthy again.
// The master must transfer each group once. Any other machine must cause no election.
func (b *machines) checkHandover(clients *client.Client, l *load.Load, name string, restart func()) {
	b.t.Helper()
	process, terms, want := b.process(name), b.terms(), 0
	if name == b.master(clients) {
		want = 1
	}
	restart()
	if b.process(name) == process {
		b.t.Errorf("%s still runs the same process", name)
	}

	for group, term := range b.terms() {
		if got := term - terms[group]; got != want {
			b.t.Errorf("%s: %d elections in %s, want %d: %v", name, got, group, want, must(b.t, clients, "SHOW FAILOVERS").Data)
		}
	}
	if want == 1 { // it must be a leader transfer, not an election after a timeout
		b.wait("a change of master with the cause stopped or requested", func() bool {
			s, err := clients.Status(b.t.Context(), endPoint(name))
			return err == nil && len(s.Failovers) > 0 && slices.Contains([]string{"stopped", "requested"}, s.Failovers[0].Cause)
		})
	}
	longest := l.MaxLatency()
	b.t.Logf("%s is back: %d leader transfers, clients waited %v at most", name, want, longest.Round(time.Millisecond))
	if longest > maxStall {
		b.t.Errorf("clients waited %v for %s", longest, name)
	}
}

// replacePackage runs a block in the package directory of a version.
func (b *machines) replacePackage(clients *client.Client, k block, version string) {
	b.t.Helper()
	b.version = version
	b.follow(k)
	b.awaitHealthy(clients)
	running := b.sh(k.machine, "/proc/$(systemctl show --value -p MainPID "+program(k.machine)+"d)/exe -V")
	if strings.Contains(running, "next") != (version == "next") {
		b.t.Errorf("%s runs %s, want the program of %s", k.machine, running, version)
	}
}

const (
	// rebootTime exceeds the 15 seconds of a BLACKOUT. A container would be back too soon for any alert.
	rebootTime = 20 * time.Second
	// maxReturnTime is half of the time for which a host waits after a boot, if it misses the other host.
	maxReturnTime = time.Minute
)

// reboot follows the guide for one machine. It runs the commands on a.
func (b *machines) reboot(clients *client.Client, name string) {
	b.t.Helper()
	machine := name + ".example.com"
	if name == rig.Arbitrator {
		machine = "arbitrator"
	}
	run := func(prefix string) {
		command := docs.Command(b.t, "guides/operate/maintenance.md#take-a-host-down-for-maintenance", prefix)
		b.follow(filledIn([]block{{machine: rig.A, lines: []string{command}}}, "b.example.com", machine)...)
	}

	run("tnode drain")
	b.powerOff(name)
	b.must(b.Cut(name))
	time.Sleep(rebootTime)
	b.must(b.Plug(name))

	began := time.Now()
	b.startWithShare(name)
	run("tnode undrain")
	b.awaitHealthy(clients)
	took := time.Since(began).Round(time.Second)
	b.t.Logf("the cluster is healthy %v after the boot of %s", took, name)
	if took > maxReturnTime {
		b.t.Errorf("%s has needed %v to return, want at most %v", name, took, maxReturnTime)
	}
	b.wait("a mail about the reboot", func() bool { return b.sh(rig.Arbitrator, "ls "+inbox) != "" })
}

var termSample = regexp.MustCompile(`(?m)^tnode_group_term(\S+) (\d+)$`)

// terms returns the terms of the mnode and of all vgroups. Each election adds one.
func (b *machines) terms() map[string]int {
	b.t.Helper()
	terms := map[string]int{}
	for _, name := range []string{rig.A, rig.B} {
		page, err := b.metrics(name)
		for _, m := range termSample.FindAllStringSubmatch(page, -1) {
			term, _ := strconv.Atoi(m[2]) // the pattern matches only digits
			terms[m[1]] = max(terms[m[1]], term)
		}
		if err != nil || len(terms) < 3 {
			b.t.Fatalf("terms %v, error %v: want those of at least three groups", terms, err)
		}
	}
	return terms
}

// metrics returns the page /metrics of a data host.
func (b *machines) metrics(name string) (string, error) {
	transport := &http.Transport{
		TLSClientConfig:   b.trusted(),
		DialContext:       func(ctx context.Context, _, endPoint string) (net.Conn, error) { return b.dial(ctx, endPoint) },
		DisableKeepAlives: true,
	}
	response, err := (&http.Client{Transport: transport, Timeout: maxStall}).Get("https://" + endPoint(name) + "/metrics")
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	return string(page), err
}

// TestUninstall checks that removing a package keeps the data, so that the host resumes after a
// reinstall, that purging keeps it too, and that the manual's command deletes it.
func TestUninstall(t *testing.T) {
	b, clients := installed(t, "now")
	// Data often has its own disk: a uses another path, and b a mount at the default path.
	b.sh(rig.A, "systemctl stop tnoded; mv /var/lib/tnode /srv/rows; echo 'dataDir /srv/rows' >>/etc/tnode/tnode.cfg; systemctl start tnoded")
	b.awaitHealthy(clients)
	b.sh(rig.B, "mount --bind /var/lib/tnode /var/lib/tnode")
	gone := func(name, files string) {
		if out, _ := b.try(name, "ls -d "+files+" 2>/dev/null"); out != "" {
			t.Errorf("%s still has %s", name, out)
		}
	}
	b.followChecked("guides/operate/packages.md#uninstall",
		func() {
			b.awaitOutput(rig.B, "systemctl is-active tnoded", "inactive")
			must(t, clients, "INSERT INTO plant.p1 VALUES (NOW, 22.5)")
		},
		func() {
			b.awaitHealthy(clients)
			b.wait("both rows on b", func() bool { return b.rows(clients, rig.B) == 2 })
		},
		func() {
			b.sh(rig.B, "test -e /var/lib/tnode/host && test -e /etc/tnode/tnode.cfg")
			gone(rig.B, "/usr/bin/tnode /etc/systemd/system/*.wants/tnoded.*")
		},
		func() {
			gone(rig.B, "/var/lib/tnode/* /var/log/tnode/* /etc/tnode/*")
			if rows := must(t, clients, "SELECT * FROM plant.p1"); len(rows.Data) != 2 {
				t.Errorf("a alone has %d rows, want 2", len(rows.Data))
			}
		},
		func() { gone(rig.Arbitrator, "/var/lib/tarbitrator/* /etc/default/tarbitrator") },
	)

	const checksums = "find /etc/tnode -type f | sort | xargs sha256sum"
	before := b.sh(rig.A, checksums)
	if out := b.sh(rig.A, "dpkg --purge tnode; test -e /srv/rows/host"); !strings.Contains(out, "They hold secrets") {
		t.Errorf("the purge does not say what remains:\n%s", out)
	}
	if after := b.sh(rig.A, checksums); after != before {
		t.Errorf("the purge has changed the configuration and the keys from\n%s\nto\n%s", before, after)
	}
}

// TestRPM installs, upgrades, downgrades and removes the packages with rpm. No systemd is running,
// which the package scripts must tolerate.
func TestRPM(t *testing.T) {
	b := newMachines(t, rig.Bin())
	b.createDisk("a")
	root := b.root("a")
	rpm := func(args ...string) {
		b.runLocal(append(append(inParentMounts[:len(inParentMounts):len(inParentMounts)], "rpm", "--root", root), args...)...)
	}
	in := func(line string) string {
		out, err := exec.Command(inParentMounts[0], append(inParentMounts[1:], "chroot", root, "sh", "-ec", line)...).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
		return string(out)
	}
	rpm("--initdb")
	packages := func(from string) []string {
		found, err := filepath.Glob(b.artifact("packages/" + from + "/*.rpm"))
		if err != nil || len(found) != 2 {
			t.Fatalf("packages %q, error %v", found, err)
		}
		return found
	}

	in(tdengineArbitrator)
	out, err := exec.Command(inParentMounts[0], inParentMounts[1], "rpm", "--root", root, "-i", "--nodeps", packages("now")[0]).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "TDengine") {
		t.Errorf("beside TDengine's arbitrator: %v, want a refusal:\n%s", err, out)
	}
	in("rm " + strings.Join(tdengineFiles, " "))

	rpm(append([]string{"-i", "--nodeps"}, packages("now")...)...)
	for _, step := range []string{"true", "systemctl preset-all"} { // the first boot of an image runs the latter
		states := in("exec 2>/dev/null; " + step + "; systemctl is-enabled tarbitratord.service tarbitratord.socket tnoded.service")
		if states != "enabled\ndisabled\ndisabled\n" {
			t.Errorf("after %s, the arbitrator's service and socket and tnoded are:\n%s", step, states)
		}
	}
	in("id tnode; id tarbitrator; tnode --version; echo '# ours' >> /etc/tnode/tnode.cfg")
	rpm(append([]string{"-U", "--nodeps"}, packages("next")...)...)
	if out := in("tnode --version; tail -n1 /etc/tnode/tnode.cfg"); !strings.Contains(out, "next") || !strings.Contains(out, "# ours") {
		t.Errorf("after the upgrade: %s", out)
	}
	in("test -e /etc/tnode/tnode.cfg.rpmnew; mkdir /var/lib/tnode; touch /var/lib/tnode/host")
	rpm(append([]string{"-U", "--oldpackage", "--nodeps"}, packages("now")...)...)
	if out := in("tnode --version; tarbitrator --version"); strings.Contains(out, "next") {
		t.Errorf("after the downgrade: %s", out)
	}
	rpm("-e", "tnode", "tarbitrator")
	in("test ! -L /etc/systemd/system/multi-user.target.wants/tarbitratord.service")
	in("test ! -e /usr/bin/tnode; test -e /var/lib/tnode/host; grep -qx '# ours' /etc/tnode/tnode.cfg.rpmsave")
}
