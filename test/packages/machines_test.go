package packages

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// machines is the three machines of a cluster. Each is a container that runs its own systemd. Their
// files are deleted when the test ends.
type machines struct {
	*rig.Rig // provides the network and the machine names
	t        *testing.T
	dir      string
	initPID  map[string]int // PID of process 1 of each running machine
	versions []string       // the directories of packages that each machine has in /root
	version  string         // package directory in which commands run; one of versions
	printed  string         // output of all commands run from the manual, newest first

	// unprivileged machines have their own user namespace, as in Proxmox or Incus, and no network.
	unprivileged bool
}

// boot starts three bare machines that hold only the package files.
func boot(t *testing.T) *machines {
	b := newMachines(t, rig.Bin())
	for _, name := range rig.AllMachines {
		b.createDisk(name)
		b.start(name)
	}
	return b
}

// newMachines sets up the network of three machines that have no disks yet. bin holds the
// programs that the rig itself starts. The test runs in parallel with others.
func newMachines(t *testing.T, bin string) *machines {
	t.Parallel()
	return newSerialMachines(t, bin)
}

// newSerialMachines is like newMachines, but does not make the test parallel.
func newSerialMachines(t *testing.T, bin string) *machines {
	dir := t.TempDir()
	network, err := rig.New(filepath.Join(dir, "rig"), rig.Options{Bin: bin})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = network.Close() })

	b := &machines{Rig: network, t: t, dir: dir, initPID: map[string]int{}, versions: versions, version: "now"}
	t.Cleanup(func() { // a cgroup is busy until its systemd-nspawn has exited
		remove := append(inParentMounts, "sh", "-ec", removeCgroups, b.cgroupPrefix())
		b.wait("the removal of the cgroups", func() bool { return exec.Command(remove[0], remove[1:]...).Run() == nil })
	})
	return b
}

// Each boot gets a cgroup of its own. Otherwise all machines would share system.slice/tnoded.service, and
// their systemd would see the processes of the others there. Both scripts take the name, or its prefix, as $0.
const (
	hierarchies = "/sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified" // that of v2, and those of the hybrid layout
	enterCgroup = `for h in ` + hierarchies + `; do
		if [ -e $h/cgroup.procs ]; then mkdir $h/$0; echo $$ >$h/$0/cgroup.procs; fi; done; exec "$@"`
	removeCgroups = `for h in ` + hierarchies + `; do
		for group in $h/$0*; do if [ -d $group ]; then find $group -depth -type d -exec rmdir {} +; fi; done; done`
)

// cgroupPrefix is unique among all tests that run on this machine.
func (b *machines) cgroupPrefix() string { return b.Namespace(rig.A) + "-" }

// inParentMounts is a command prefix that enters the mount namespace of the parent process. The
// rig's own namespace lacks mounts that systemd needs.
var inParentMounts = []string{"nsenter", fmt.Sprintf("--mount=/proc/%d/ns/mnt", os.Getppid())}

// artifact returns the path of something that "make test-packages" has built: a small Debian with
// systemd, or packages.
func (b *machines) artifact(name string) string {
	b.t.Helper()
	path, err := filepath.Abs(filepath.Join("../../bin", name))
	if err != nil {
		b.t.Fatal(err)
	}
	return path
}

func (b *machines) root(name string) string { return filepath.Join(b.dir, name, "root") }

// allowVolatile is in the environment of all services and commands, because the disks are overlays.
const allowVolatile = mounts.AllowVolatileEnv + "=1"

// versions names the directories in /root that hold packages: those of the previous release, those of
// this tree, and those of this tree with a higher version and other configuration files.
var versions = []string{"previous", "now", "next"}

// createDisk creates a machine's disk as a writable overlay on the base image.
func (b *machines) createDisk(name string) {
	b.t.Helper()
	upper, disk, root := filepath.Join(b.dir, name, "upper"), filepath.Join(b.dir, name, "disk"), b.root(name)
	for _, dir := range []string{disk, root, filepath.Join(upper, "root"), filepath.Join(upper, "etc/systemd/system.conf.d")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			b.t.Fatal(err)
		}
	}
	hosts := "127.0.0.1 localhost\n" + b.Address(rig.Arbitrator) + " mail.example.com\n"
	for _, other := range rig.AllMachines {
		address := b.Address(other)
		if other == name {
			address = "127.0.1.1" // as Debian's installer writes it
		}
		hosts += address + " " + other + ".example.com " + other + "\n" + b.Address(other) + " " + other + "2.example.com\n"
	}
	for file, text := range map[string]string{
		"etc/hosts":    hosts,
		"etc/fstab":    "nas /mnt/nas tmpfs mode=755,size=4G 0 0\n",
		"etc/hostname": name + "\n",
		"etc/systemd/system.conf.d/volatile.conf": "[Manager]\nDefaultEnvironment=" + allowVolatile + "\n",
	} {
		if err := os.WriteFile(filepath.Join(upper, file), []byte(text), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
	for _, from := range b.versions {
		packages, err := filepath.Glob(b.artifact("packages/" + from + "/*.deb"))
		if err != nil || len(packages) == 0 {
			b.t.Fatalf("no packages (make test-packages makes them): %v", err)
		}
		b.runLocal(append([]string{"install", "-D", "-t", filepath.Join(upper, "root", from)}, packages...)...)
	}
	b.mountDisk(name)
	b.t.Cleanup(func() {
		if b.t.Failed() {
			console, err := os.ReadFile(b.console(name))
			b.t.Logf("console of %s: %s %v", name, console, err)
			journal, _ := exec.Command(inParentMounts[0], inParentMounts[1], "journalctl", "--root", root, "-n", "60").CombinedOutput() // it names any error
			b.t.Logf("journal of %s: %s", name, journal)
		}
		b.destroy(name)
	})
}

// imageOf returns the image of packaging/test-image that a machine boots: Debian 12 for b, and Debian 13 for the others.
func imageOf(name string) string {
	if name == rig.B {
		return "debian12"
	}
	return "debian"
}

// mountDisk gives a machine the files that createDisk has prepared. It uses tmpfs: on a shared disk,
// dpkg on one machine would stall the syncs of the others.
func (b *machines) mountDisk(name string) {
	b.runLocal(append(inParentMounts, "sh", "-ec", `cd "$1"; mount -t tmpfs -o size=4G disk disk; cp -a upper disk/upper; mkdir disk/work
		mount -t overlay overlay -o "lowerdir=$2,upperdir=$1/disk/upper,workdir=$1/disk/work" root`, "sh", filepath.Join(b.dir, name), b.artifact(imageOf(name)))...)
}

// destroy stops a machine, and discards everything that it has written.
func (b *machines) destroy(name string) {
	b.crash(name)
	b.runLocal(append(inParentMounts, "umount", b.root(name), filepath.Join(b.dir, name, "disk"))...)
}

// start powers on a machine, and waits until it has booted.
func (b *machines) start(name string) {
	b.t.Helper()
	b.powerOn(name)
	b.awaitBoot(name)
}

func (b *machines) console(name string) string { return filepath.Join(b.dir, name, "console") }

// powerOn begins to boot a machine. options are further arguments of systemd-nspawn.
func (b *machines) powerOn(name string, options ...string) {
	b.t.Helper()
	console, err := os.OpenFile(b.console(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		b.t.Fatal(err)
	}
	defer console.Close()

	network := []string{fmt.Sprintf("--network-namespace-path=/proc/%d/root/run/netns/%s", os.Getpid(), b.Namespace(name))}
	if b.unprivileged {
		network = []string{"--private-network", "--private-users=identity", "--private-users-ownership=off"}
	}
	args := slices.Concat(inParentMounts, []string{
		"sh", "-ec", enterCgroup, b.cgroupPrefix() + rand.Text(),
		"systemd-nspawn", "--quiet", "--directory=" + b.root(name), "--boot", "--register=no", "--keep-unit", "--console=pipe",
		"--machine=" + b.Namespace(name), "--hostname=" + name, // at its exit, systemd-nspawn removes files by the machine's name
		"--capability=CAP_NET_ADMIN,CAP_IPC_LOCK", // Telegraf locks memory
	}, network, options)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = console, console
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	go func() { _ = cmd.Wait() }() // returns when the machine stops

	b.wait("process 1 of "+name, func() bool {
		if !alive(cmd.Process.Pid) {
			output, _ := os.ReadFile(b.console(name))
			b.t.Fatalf("systemd-nspawn cannot boot a container on this machine: %s", output)
		}
		b.initPID[name] = initOf(cmd.Process.Pid)
		return b.initPID[name] != 0
	})
}

// switchOn is like powerOn, but lets tnode see the new boot ID, by which it recognizes a boot. systemd-nspawn provides
// that ID. On Debian 12, three options of the sandbox would hide it behind a /proc of their own.
func (b *machines) switchOn(name string, options ...string) {
	unit := filepath.Join(b.dir, name, "boot.conf")
	b.must(os.WriteFile(unit, []byte("[Service]\nProtectProc=default\nProtectKernelTunables=false\nProtectControlGroups=false\n"), 0o644))
	b.powerOn(name, append(options, "--bind-ro="+unit+":/run/systemd/system/tnoded.service.d/boot.conf")...)
}

// checkBootIDs checks the rig itself: without the new boot ID, a host would not wait for the other one.
func (b *machines) checkBootIDs() {
	for _, name := range dataHosts {
		b.sh(name, "cmp <(cat /proc/sys/kernel/random/boot_id) <(cat /proc/$(systemctl show --value -p MainPID tnoded)/root/proc/sys/kernel/random/boot_id)")
	}
}

// initOf returns process 1 of a machine, which is the child of the systemd-nspawn process parent. It
// returns 0 until that child runs systemd, because earlier children only set up the container.
func initOf(parent int) int {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", parent)) // empty after an error
	pid, _ := strconv.Atoi(strings.TrimSpace(string(children)))
	if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "systemd\n" {
		return 0
	}
	return pid
}

// awaitBoot fails the test unless the systemd of a machine finishes starting within a minute.
func (b *machines) awaitBoot(name string) {
	b.t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		out, _ := b.try(name, "systemctl is-system-running") // the exit code adds nothing to the output
		if strings.HasPrefix(out, "running") || strings.HasPrefix(out, "degraded") {
			return
		}
	}
	b.t.Fatalf("%s did not finish booting", name)
}

// powerOff shuts a machine down in order.
func (b *machines) powerOff(name string) {
	pid := b.initPID[name]
	_, _ = b.try(name, "systemctl --no-block poweroff") // the shutdown may kill the command
	b.wait("the shutdown of "+name, func() bool { return !alive(pid) })
	delete(b.initPID, name)
}

// crash simulates a power loss by killing a machine's process 1.
func (b *machines) crash(name string) {
	if pid := b.initPID[name]; pid != 0 {
		if p, err := os.FindProcess(pid); err == nil {
			_ = p.Kill()
			b.wait("the end of "+name, func() bool { return !alive(pid) })
		}
		delete(b.initPID, name)
	}
}

func alive(pid int) bool {
	_, err := os.Stat(fmt.Sprintf("/proc/%d", pid))
	return err == nil
}

// try runs a shell command on a machine as root.
func (b *machines) try(name, line string) (string, error) { return b.tryFor(wait.Limit, name, line) }

// tryFor is like try, with another timeout.
func (b *machines) tryFor(timeout time.Duration, name, line string) (string, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "-t", fmt.Sprint(b.initPID[name]), "-a", "bash", "-o", "pipefail", "-ec", "cd /root/"+b.version+"; "+line)
	cmd.Env = []string{"PATH=/root/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive", allowVolatile}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.WaitDelay = 10 * time.Second // after the timeout, a child of the shell may keep the output open
	err := cmd.Run()
	return out.String(), err
}

// sh is like try, but fails the test on an error.
func (b *machines) sh(name, line string) string {
	b.t.Helper()
	out, err := b.try(name, line)
	if err != nil {
		b.t.Fatalf("%s# %s\n%s%v", name, line, out, err)
	}
	return out
}

// runLocal runs a command outside the containers.
func (b *machines) runLocal(args ...string) {
	b.t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		b.t.Errorf("%s: %v: %s", strings.Join(args, " "), err, out)
	}
}

func (b *machines) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// wait polls for up to two minutes until cond returns true.
func (b *machines) wait(what string, cond func() bool) {
	b.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !cond(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			b.t.Fatalf("waited two minutes for %s", what)
		}
	}
}
