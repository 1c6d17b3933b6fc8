package packages

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A container is an unpacked image. Its commands run in a chroot and in the network namespace of a
// machine, with the user and the environment that the image specifies.
type container struct {
	b       *machines
	machine string
	root    string
	dataDir string // below root
	process struct {
		User      struct{ UID, GID int }
		Args, Env []string
	}
	main *exec.Cmd // nil if it is not running
	log  string    // the file with its standard error
}

// newContainer unpacks the image of a machine, and adds the files that examples/compose provides, except the volume.
func (b *machines) newContainer(machine string) *container {
	t := b.t
	c := &container{b: b, machine: machine, root: unpack(t, artifact(t, program(machine)+"-*-image-"+runtime.GOARCH+".tar"))}
	c.dataDir = filepath.Join(c.root, "var/lib", program(machine))
	config := struct{ Process any }{&c.process}
	if err := json.Unmarshal(read(t, filepath.Join(c.root, "../config.json")), &config); err != nil {
		t.Fatal(err)
	}
	if c.process.User.UID == 0 {
		t.Fatalf("the image of %s runs as root", program(machine))
	}
	shLocal(t, "cd "+c.root+"; chmod 755 .; mkdir -p etc/tnode proc")
	for _, name := range rig.AllMachines {
		shLocal(t, fmt.Sprintf("echo %s %s >>%s/etc/hosts", b.Address(name), name, c.root))
	}
	if machine != rig.Arbitrator {
		shLocal(t, fmt.Sprintf("install -m 644 examples/compose/%s.cfg %s/etc/tnode/tnode.cfg", machine, c.root))
		shLocal(t, "echo timezone Asia/Kolkata >>"+c.root+"/etc/tnode/tnode.cfg") // the image has no zone files
	}
	shLocal(t, "mount -t proc proc "+c.root+"/proc")
	t.Cleanup(func() {
		c.kill()
		b.runLocal("umount", c.root+"/proc")
	})
	return c
}

// command returns a command like that of "docker exec".
func (c *container) command(args ...string) *exec.Cmd {
	chroot, err := exec.LookPath("chroot")
	if err != nil {
		c.b.t.Fatal(err)
	}
	user := fmt.Sprintf("--userspec=%d:%d", c.process.User.UID, c.process.User.GID)
	cmd := c.b.Command(c.machine, append([]string{chroot, user, c.root}, args...)...)
	cmd.Env = c.process.Env
	return cmd
}

// awaitExec repeats a command until its output matches pattern.
func (c *container) awaitExec(pattern, input string, args ...string) {
	c.b.t.Helper()
	c.b.wait(fmt.Sprintf("%q to print %s", args, pattern), func() bool {
		cmd := c.command(args...)
		cmd.Stdin = strings.NewReader(input)
		out, _ := cmd.CombinedOutput() // it may fail while the host starts
		return regexp.MustCompile(pattern).Match(out)
	})
}

func (c *container) expectRefusal(reason string) {
	c.b.t.Helper()
	var out strings.Builder
	cmd := c.command(c.process.Args...)
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		c.b.t.Fatal(err)
	}
	defer time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }).Stop() // cmd.Wait reports the signal
	err := cmd.Wait()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(out.String(), reason) {
		c.b.t.Errorf("%s: %v, want exit code 1 and %q:\n%s", c.machine, err, reason, &out)
	}
}

func (c *container) start() {
	c.main = c.command(c.process.Args...)
	c.log = filepath.Join(c.b.t.TempDir(), "log")
	log, err := os.Create(c.log)
	if err != nil {
		c.b.t.Fatal(err)
	}
	c.b.t.Cleanup(func() { log.Close() })
	c.main.Stderr = io.MultiWriter(c.b.t.Output(), log)
	if err := c.main.Start(); err != nil {
		c.b.t.Fatal(err)
	}
}

func (c *container) kill() {
	if c.main != nil {
		_ = c.main.Process.Kill() // it may have ended
		_ = c.main.Wait()         // reports the signal
		c.main = nil
	}
}

// TestImages checks that the native images start only with a volume, and runs the trial cluster of
// docs/guides/operate/packages.md#run-in-containers without a container engine.
func TestImages(t *testing.T) {
	b := newMachines(t, rig.Bin())
	containers := map[string]*container{}
	for _, name := range rig.AllMachines {
		c := b.newContainer(name)
		containers[name] = c
		c.expectRefusal("mount a disk or a volume")
		shLocal(t, "mount -t tmpfs memory "+c.dataDir)
		c.expectRefusal("in memory")
		shLocal(t, "umount "+c.dataDir)

		// Like a new named volume, this mount has the owner and the mode of the image's directory.
		shLocal(t, "mount --bind "+c.dataDir+" "+c.dataDir)
		t.Cleanup(func() { b.runLocal("umount", "--lazy", c.dataDir) })
		c.start()
	}
	first := containers[rig.A]
	var admit string
	b.wait("the second host to log its statement", func() bool {
		log, _ := os.ReadFile(containers[rig.B].log) // start has created it
		admit = regexp.MustCompile(`CREATE DNODE '.*?' PROOF '.*?'`).FindString(string(log))
		return admit != ""
	})
	first.awaitExec("Query OK", "", "tnode", "sql", "-s", admit)
	if out, err := first.command("tnode", "sql", "-u", "root", "-s", "SHOW USERS").CombinedOutput(); err == nil {
		t.Errorf("the default password was accepted:\n%s", out)
	}
	first.awaitExec("changed on all hosts", rig.Password+"\n", "tnode", "password")
	b.checkFailovers(func(name string) { containers[name].kill() }, func(name string) { containers[name].start() })
	containers[rig.Arbitrator].awaitExec("a:6030", "", "tarbitrator", "status")
	first.awaitExec("Asia/Kolkata", "", "tnode", "sql", "-s", "SELECT TIMEZONE()")
}

// TestEmulatedArbitrators runs each 32-bit arbitrator under qemu, for a pair of native hosts.
func TestEmulatedArbitrators(t *testing.T) {
	t.Parallel()
	emulators := map[string]string{"arm": "qemu-arm-static -cpu arm1176"}
	if *release { // only a release is built for MIPS
		emulators["mipsle"] = "qemu-mipsel-static -cpu 24Kc"
	}
	for arch, emulator := range emulators {
		t.Run(arch, func(t *testing.T) {
			bin := unpack(t, artifact(t, "*-linux-"+runtime.GOARCH+".tar.gz"))
			foreign := unpack(t, artifact(t, "*-linux-"+arch+".tar.gz"))
			wrapper := fmt.Sprintf("#!/bin/sh\nexec %s %s/tarbitrator \"$@\"\n", emulator, foreign)
			if err := os.WriteFile(filepath.Join(bin, "tarbitrator"), []byte(wrapper), 0o755); err != nil {
				t.Fatal(err)
			}
			if version := shLocal(t, bin+"/tarbitrator version"); !strings.Contains(version, "linux/"+arch) {
				t.Fatalf("the arbitrator is %s, want one for %s", version, arch)
			}
			b := newMachines(t, bin)
			must := func(err error) {
				if err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			must(b.Up(ctx))
			b.checkFailovers(func(name string) { must(b.Kill(name)) }, func(name string) { must(b.Start(name)) })
		})
	}
}

// checkFailovers kills and restarts each machine of a new cluster in turn, and writes while it is
// down. The last failover depends on the votes that the arbitrator has read back from its disk.
func (b *machines) checkFailovers(kill, start func(name string)) {
	clients := b.clients(nil)
	run := func(statement string) {
		if _, err := clients.Query(b.t.Context(), statement); err != nil {
			b.t.Fatalf("%s: %v", statement, err)
		}
	}
	b.awaitHealthy(clients)
	run("CREATE DATABASE d REPLICA 2")
	run("CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)")
	began := time.Now().UnixMilli()
	var written int64
	for _, name := range []string{rig.A, rig.Arbitrator, rig.B} {
		b.awaitHealthy(clients)
		kill(name)
		for range 20 {
			written++
			run(fmt.Sprintf("INSERT INTO d.t VALUES (%d, %d)", began+written, written))
		}
		start(name)
	}
	b.awaitHealthy(clients)
	for _, name := range []string{rig.A, rig.B} {
		b.wait("all rows on "+name, func() bool { return b.rows(clients, name) == uint64(written) })
	}
}
