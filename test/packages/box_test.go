package packages

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// boxes are the three machines of a cluster, each with a systemd of its own that runs in a
// container. What is written there is gone with the test.
type boxes struct {
	*rig.Rig // its cables, and the names of its machines
	t        *testing.T
	dir      string
	leader   map[string]int // process 1 of each box that is up
	version  string         // commands are typed among its packages: now or next
	printed  string         // by all that was typed from the manual
}

// boot starts three machines with nothing on them but the packages.
func boot(t *testing.T) *boxes {
	b := lay(t)
	for _, name := range rig.Everybody {
		b.layOut(name)
		if !b.up(name) { // nothing of ours is on it yet
			said, _ := os.ReadFile(b.console(name))
			t.Fatalf("systemd-nspawn boots no container on this machine: %s", said)
		}
	}
	return b
}

// lay lays the cables of three machines that have no disks yet.
func lay(t *testing.T) *boxes {
	t.Parallel()
	dir := t.TempDir()
	cables, err := rig.New(filepath.Join(dir, "rig"), rig.Options{Bin: rig.Bin()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cables.Close() })
	return &boxes{Rig: cables, t: t, dir: dir, leader: map[string]int{}, version: "now"}
}

// outside is the start of a command line that acts on the mounts of who has started this
// process. The rig's own don't have what systemd needs.
var outside = []string{"nsenter", fmt.Sprintf("--mount=/proc/%d/ns/mnt", os.Getppid())}

// built is what "make test-packages" has made: a small Debian with systemd, and packages.
func (b *boxes) built(name string) string {
	b.t.Helper()
	path, err := filepath.Abs(filepath.Join("../../bin", name))
	if err != nil {
		b.t.Fatal(err)
	}
	return path
}

func (b *boxes) root(name string) string { return filepath.Join(b.dir, name, "root") }

// layOut makes a machine's disk: the base, and what is written above it. Packages of this
// version are in /root/now, those of a later one in /root/next.
func (b *boxes) layOut(name string) {
	b.t.Helper()
	upper, disk, root := filepath.Join(b.dir, name, "upper"), filepath.Join(b.dir, name, "disk"), b.root(name)
	for _, dir := range []string{disk, root, filepath.Join(upper, "root/now"), filepath.Join(upper, "root/next"), filepath.Join(upper, "etc")} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			b.t.Fatal(err)
		}
	}
	hosts := "127.0.0.1 localhost\n"
	for _, other := range rig.Everybody {
		hosts += b.Address(other) + " " + other + ".example.com " + other + "2.example.com " + other + "\n"
	}
	for file, text := range map[string]string{"etc/hosts": hosts, "etc/hostname": name + "\n"} {
		if err := os.WriteFile(filepath.Join(upper, file), []byte(text), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
	for _, from := range []string{"now", "next"} {
		packages, err := filepath.Glob(b.built("packages/" + from + "/*.deb"))
		if err != nil || len(packages) == 0 {
			b.t.Fatalf("no packages (make test-packages makes them): %v", err)
		}
		b.do(append(append([]string{"cp", "-t"}, filepath.Join(upper, "root", from)), packages...)...)
	}
	// In memory: on one disk, dpkg on one machine would stall the syncs of all others.
	b.do(append(outside, "sh", "-ec", `mount -t tmpfs -o size=4G disk "$1"; cp -a "$2" "$1/upper"; mkdir "$1/work"
		mount -t overlay overlay -o "lowerdir=$3,upperdir=$1/upper,workdir=$1/work" "$4"`, "sh", disk, upper, b.built("debian"), root)...)
	b.t.Cleanup(func() {
		if b.t.Failed() {
			console, err := os.ReadFile(b.console(name))
			b.t.Logf("console of %s: %s %v", name, console, err)
		}
		b.crash(name)
		b.do(append(outside, "umount", root, disk)...)
	})
}

// start switches a machine on that ran before.
func (b *boxes) start(name string) {
	b.t.Helper()
	if !b.up(name) {
		b.t.Fatalf("%s does not come back", name)
	}
}

func (b *boxes) console(name string) string { return filepath.Join(b.dir, name, "console") }

// up switches a machine on, and reports whether its systemd has started within a minute what it
// is to start.
func (b *boxes) up(name string) bool {
	b.t.Helper()
	console, err := os.OpenFile(b.console(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		b.t.Fatal(err)
	}
	defer console.Close()
	words := append(outside[:len(outside):len(outside)], "systemd-nspawn", "--quiet", "--directory="+b.root(name), "--boot",
		"--register=no", "--keep-unit", "--console=pipe", "--machine="+name,
		fmt.Sprintf("--network-namespace-path=/proc/%d/root/run/netns/%s", os.Getpid(), b.Namespace(name)))
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Stdout, cmd.Stderr = console, console
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	go func() { _ = cmd.Wait() }() // ends with its machine
	for late := time.Now().Add(time.Minute); time.Now().Before(late); time.Sleep(50 * time.Millisecond) {
		if b.runs(name, cmd.Process.Pid) {
			return true
		}
	}
	return false
}

// runs finds process 1 of a machine, the child of the one that has made the container, and
// asks it whether all is started.
func (b *boxes) runs(name string, parent int) bool {
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", parent))
	if err != nil {
		return false
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(children)))
	if err != nil {
		return false
	}
	b.leader[name] = pid
	out, _ := b.try(name, "systemctl is-system-running") // its exit code says the same
	return strings.HasPrefix(out, "running") || strings.HasPrefix(out, "degraded")
}

// crash takes a machine's power away.
func (b *boxes) crash(name string) {
	if pid := b.leader[name]; pid != 0 {
		if p, err := os.FindProcess(pid); err == nil {
			_ = p.Kill()
			b.wait("the end of "+name, func() bool { return !alive(pid) })
		}
		delete(b.leader, name)
	}
}

func alive(pid int) bool {
	_, err := os.Stat(fmt.Sprintf("/proc/%d", pid))
	return err == nil
}

// try runs a line of shell on a machine, as root.
func (b *boxes) try(name, line string) (string, error) {
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "-t", fmt.Sprint(b.leader[name]), "-a", "bash", "-o", "pipefail", "-ec", "cd /root/"+b.version+"; "+line)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive"}
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// sh is try for what has to succeed.
func (b *boxes) sh(name, line string) string {
	b.t.Helper()
	out, err := b.try(name, line)
	if err != nil {
		b.t.Fatalf("%s# %s\n%s%v", name, line, out, err)
	}
	return out
}

// do runs a command on this machine.
func (b *boxes) do(words ...string) {
	b.t.Helper()
	if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
		b.t.Errorf("%s: %v: %s", strings.Join(words, " "), err, out)
	}
}

// wait waits for something that comes by itself.
func (b *boxes) wait(what string, come func() bool) {
	b.t.Helper()
	for late := time.Now().Add(time.Minute); !come(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(late) {
			b.t.Fatalf("waited a minute for %s", what)
		}
	}
}
