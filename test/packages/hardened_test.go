package packages

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestHardened runs both services in an unprivileged container of each Debian. The container may create no
// user namespaces, as with RHEL's hardening profile, and shows its memory as Proxmox does.
func TestHardened(t *testing.T) {
	for _, name := range dataHosts {
		t.Run(imageOf(name), func(t *testing.T) {
			b := newMachines(t, rig.Bin())
			b.unprivileged = true
			b.createDisk(name)
			b.start(name)
			// The setting belongs to the user namespace of the container.
			b.runLocal(append(inParentMounts, "nsenter", "-U", "-t", fmt.Sprint(b.initPID[name]),
				"sh", "-ec", `grep -q ' 65536$' /proc/self/uid_map; echo 0 >/proc/sys/user/max_user_namespaces`)...)
			b.sh(name, `sed 's/^MemTotal:.*/MemTotal: 1048576 kB/' /proc/meminfo >/run/meminfo; mount --bind /run/meminfo /proc/meminfo`)

			b.sh(name, "dpkg -i *.deb; tnode init --tls localhost; systemctl is-active tarbitratord")
			b.sh(name, "grep 'MemTotal: 1048576 kB' /proc/$(systemctl show -P MainPID tnoded)/root/proc/meminfo")
			b.checkDoctorWithoutRoot(name)
			b.checkFailingServices(name)
		})
	}
}

func (b *machines) checkDoctorWithoutRoot(name string) {
	out, _ := b.try(name, "setpriv --reuid=65533 --regid=65533 --clear-groups tarbitrator doctor") // it warns
	if strings.Contains(out, "critical") || !strings.Contains(out, "run this as root") {
		b.t.Errorf("tarbitrator doctor as an ordinary user:\n%s", out)
	}
}

// checkFailingServices makes the mistakes of packages.md#a-service-keeps-failing. The doctors must show the errors.
func (b *machines) checkFailingServices(name string) {
	const (
		link   = "mv /var/lib/%s /srv; ln -s /mnt/%[1]s /var/lib" // Debian 13 follows a link, so this one is dead
		unlink = "rm /var/lib/%s; mv /srv/%[1]s /var/lib"
	)
	for _, c := range []struct{ program, mistake, want, remedy string }{
		{"tarbitrator", fmt.Sprintf(link, "tarbitrator"), "STATE_DIRECTORY", fmt.Sprintf(unlink, "tarbitrator")},
		{"tnode", fmt.Sprintf(link, "tnode"), "STATE_DIRECTORY", fmt.Sprintf(unlink, "tnode")},
		{"tnode", "mkdir /srv/rows; tnode init --no-start --set dataDir=/srv/rows", "permission denied", "chown -R tnode: /srv/rows"},
	} {
		unit, doctor := c.program+"d", c.program+" doctor --json"
		b.sh(name, "systemctl stop "+unit)
		b.awaitOutput(name, doctor, "is not running")

		b.sh(name, c.mistake+"; systemctl start --no-block "+unit)
		b.awaitOutput(name, doctor+" | grep 'its last error'", c.want)
		out, _ := b.try(name, c.program+" doctor")
		b.t.Logf("after %s:\n%s", c.mistake, out)

		b.sh(name, c.remedy)
		b.awaitOutput(name, "systemctl show -p SubState "+unit, "running")
	}
}

// tdengineFiles are those of TDengine's arbitrator that collide with ours.
var tdengineFiles = []string{"/usr/bin/tarbitrator", "/etc/systemd/system/tarbitratord.service"}

// tdengineArbitrator creates the files of the installer of TDengine 2.x.
const tdengineArbitrator = `install -D /bin/true /usr/local/tarbitrator/bin/tarbitrator
	ln -sf /usr/local/tarbitrator/bin/tarbitrator /usr/bin/tarbitrator
	printf '[Service]\nExecStart=/usr/bin/tarbitrator\n' >/etc/systemd/system/tarbitratord.service`

// TestBesideTDengine checks that the deb refuses a machine with TDengine's arbitrator, but never an upgrade. TestRPM covers the rpm.
func TestBesideTDengine(t *testing.T) {
	const w, install = rig.Arbitrator, "dpkg -i tarbitrator_*.deb"
	b := newMachines(t, rig.Bin())
	b.createDisk(w)
	b.start(w)

	b.sh(w, tdengineArbitrator)
	for _, file := range tdengineFiles {
		out, err := b.try(w, install)
		if err == nil || !strings.Contains(out, file+" seems to belong to TDengine") {
			t.Fatalf("with %s: %v, want a refusal:\n%s", file, err, out)
		}
		b.sh(w, "rm "+file)
	}
	b.sh(w, install+"; systemctl is-active tarbitratord")

	// An operator's copy of our unit is no obstacle.
	b.sh(w, "cp /usr/lib/systemd/system/tarbitratord.service /etc/systemd/system; dpkg --remove tarbitrator; "+install)
	b.sh(w, "sed -i /^User=/d /etc/systemd/system/tarbitratord.service; "+install)
}
