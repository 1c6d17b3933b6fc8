package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file has the machines of TestSiteLife. They run the guides' commands without flags for paths or ports, but have no
// systemd, so the test starts and restarts the services. Package test/packages has machines with systemd.

// A network is a rig whose machines have names, and the files of an installation at their usual paths.
type network struct {
	t   *testing.T
	rig *rig.Rig

	share    string            // the directory that every machine sees as /mnt
	machines []*machine        // including those that are off
	dns      map[string]string // the address of each name
}

func newNetwork(t *testing.T) *network {
	r, err := rig.New(t.TempDir(), rig.Options{Bin: programs.Path(""), Spares: true})
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })

	n := &network{t: t, rig: r, share: t.TempDir(), dns: map[string]string{"localhost": "127.0.0.1"}}
	must(t, syscall.Mount("share", n.share, "tmpfs", 0, "")) // backups are refused on the disk of the data
	t.Cleanup(func() { must(t, syscall.Unmount(n.share, syscall.MNT_DETACH)) })
	must(t, os.Mkdir(filepath.Join(n.share, "nas"), 0o700))
	return n
}

// resolve points a name at m, on all machines.
func (n *network) resolve(name string, m *machine) {
	if m.place != "" {
		n.dns[name] = n.rig.Address(m.place)
	}
	hosts := ""
	for name, address := range n.dns {
		hosts += address + " " + name + "\n"
	}
	for _, each := range n.machines {
		each.write("/etc/hosts", hosts)
	}
}

// await is programs.AwaitAfter for a condition that starts processes.
func (n *network) await(what string, cond func() (ok bool, seen string)) {
	n.t.Helper()
	programs.AwaitAfter(n.t, maxClientDelay, what, func() (bool, string) {
		ok, seen := cond()
		if !ok {
			time.Sleep(300 * time.Millisecond)
		}
		return ok, seen
	})
}

// awaitOutput waits until the output of a command matches pattern, regardless of its exit code.
func (n *network) awaitOutput(m *machine, command, pattern string) {
	n.t.Helper()
	n.await(fmt.Sprintf("%s# %s prints %s", m.name, command, pattern), func() (bool, string) {
		out, _ := m.try(command)
		return regexp.MustCompile(pattern).MatchString(out), out
	})
}

// A machine has its own host name, /etc, /var/lib and /var/log.
type machine struct {
	*network
	name    string
	place   string // the rig's machine whose network it uses; empty for that of the test
	dir     string // holds its files
	service *programs.Process
}

func (n *network) newMachine(name, place string) *machine {
	m := &machine{network: n, name: name, place: place, dir: n.t.TempDir()}
	for _, dir := range []string{"var/lib", "var/log", "home"} {
		must(n.t, os.MkdirAll(filepath.Join(m.dir, dir), 0o755))
	}
	m.write("/etc/passwd", "root:x:0:0::/root:/bin/bash\n")
	m.write("/etc/nsswitch.conf", "hosts: files\n")
	n.machines = append(n.machines, m)
	n.resolve(m.fqdn(), m)
	return m
}

func (m *machine) fqdn() string { return m.name + ".example.com" }

// write replaces a file atomically. A relative path is in the directory in which commands run.
func (m *machine) write(path, text string) {
	if !filepath.IsAbs(path) {
		path = filepath.Join("home", path)
	}
	path = filepath.Join(m.dir, path)
	must(m.t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(m.t, os.WriteFile(path+".new", []byte(text), 0o600))
	must(m.t, os.Rename(path+".new", path))
}

// command returns the command that runs a script on m. The script finds root's password in $PASSWORD.
func (m *machine) command(script string) *exec.Cmd {
	const enter = `set -e; cd %q; echo %s >/proc/sys/kernel/hostname
		mount -n --bind %q /mnt; for d in var/lib var/log etc; do mount -n --bind $d /$d; done
		cd home; export PATH=%q:$PATH PASSWORD=%q; set +e
		`
	script = fmt.Sprintf(enter, m.dir, m.name, m.share, programs.Path(""), rig.Password) + script
	argv := []string{"unshare", "--mount", "--uts", "bash", "-c", script}
	if m.place != "" {
		argv = append([]string{"nsenter", "--net=/run/netns/" + m.rig.Namespace(m.place)}, argv...)
	}
	return exec.CommandContext(m.t.Context(), argv[0], argv[1:]...)
}

// try runs a script, and returns both of its outputs.
func (m *machine) try(script string) (string, error) {
	out, err := m.command(script).CombinedOutput()
	return string(out), err
}

// run runs a script that must succeed, and returns its standard output.
func (m *machine) run(script string) string {
	m.t.Helper()
	var messages strings.Builder
	cmd := m.command(script)
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		m.t.Fatalf("%s# %s: %v\n%s%s", m.name, script, err, out, &messages)
	}
	return string(out)
}

// sql runs statements as root, and returns the result as CSV.
func (m *machine) sql(statements string) string {
	m.t.Helper()
	return m.run("tnode sql --format csv <<'END'\n" + statements + ";\nEND")
}

// start runs a script in the background, until the test ends.
func (m *machine) start(script string) *programs.Process {
	cmd := m.command(script)
	p := programs.NewExternal(m.t, cmd.Path)
	p.Args, p.Peer = cmd.Args[1:], m.name
	return p.Start()
}

// startHost starts or restarts tnode, and waits until it serves.
func (m *machine) startHost() {
	m.t.Helper()
	if m.service != nil {
		m.service.Stop()
	}
	m.service = m.start("exec tnode start")
	m.awaitOutput(m, "tnode sql -s 'SHOW DNODES' >/dev/null && echo serving", "^serving")
}

// powerOff kills the service, and removes the service address that it may have had.
func (m *machine) powerOff() {
	m.service.StopWith(syscall.SIGKILL)
	m.run("ip address flush dev eth0 && ip address add " + m.rig.Address(m.place) + "/24 dev eth0")
}
