package packages

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// engineMachine is the script of a machine's process 1. It runs in new namespaces, with the machine's directory and
// its name as arguments. Podman gets its own disk and state there, and every container ends with this process.
const engineMachine = `
	cd "$1"; hostname "$2"
	truncate -s 8G disk; mkfs.ext4 -q disk
	mount -o loop disk /var/lib
	mount --bind hosts /etc/hosts
	mount --bind containers /etc/containers
	mount -t tmpfs run /run
	mount --bind root /root
	mount -t tmpfs shm /dev/shm

	# crun refuses a system with both versions of cgroups. "ip netns exec" has mounted a sysfs without either.
	mount -t tmpfs cgroup /sys/fs/cgroup
	touch /root/ready
	sleep infinity & wait`

// containersConf lets Podman run without systemd and cgroups, and without raising any limit.
const containersConf = `
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=8192:8192", "nproc=4096:4096"]
log_driver = "k8s-file"
[network]
network_backend = "netavark"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
`

// dockerCommand lets the guide's commands run under Podman.
const dockerCommand = `#!/bin/sh
if [ "$1" = compose ]; then shift; exec podman-compose "$@"; fi
exec podman "$@"
`

// engines is machines that have only Podman. Commands run in a directory with the files of the images and compose.yaml.
type engines struct {
	*machines
	tag string // of the images of this tree
}

// bootEngines starts the named machines.
func bootEngines(t *testing.T, names ...string) *engines {
	e := &engines{machines: newMachines(t, rig.Bin())}
	e.tag = imageTag(artifact(t, imageFile("tnode", "*")))
	for _, name := range names {
		e.bootEngine(name)
	}
	return e
}

func imageFile(program, version string) string {
	return program + "-" + version + "-image-" + runtime.GOARCH + ".tar"
}

// imageTag returns the tag of the image in a file. A tag cannot contain all characters of a version.
func imageTag(file string) string {
	version := regexp.MustCompile(`^\w+-(.*)-image-`).FindStringSubmatch(filepath.Base(file))[1]
	return strings.NewReplacer("+", "-", "~", "-").Replace(version)
}

func (e *engines) bootEngine(name string) {
	t, dir := e.t, filepath.Join(e.dir, name)
	hosts := "127.0.0.1 localhost\n"
	for _, other := range rig.AllMachines {
		hosts += e.Address(other) + " " + other + ".example.com\n"
	}
	for file, text := range map[string]string{
		"hosts":                      hosts,
		"containers/containers.conf": containersConf,
		"containers/policy.json":     `{"default": [{"type": "insecureAcceptAnything"}]}`,
		"root/bin/docker":            dockerCommand,
		"root/now/compose.yaml":      string(read(t, "../../examples/compose/compose.yaml")),
	} {
		shLocal(t, "mkdir -p "+filepath.Dir(filepath.Join(dir, file)))
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, program := range []string{"tnode", "tarbitrator"} {
		e.runLocal("cp", artifact(t, imageFile(program, "*")), filepath.Join(dir, "root/now", imageFile(program, e.tag)))
	}

	cmd := e.Command(name, "unshare", "--mount", "--uts", "--pid", "--mount-proc", "--kill-child", "bash", "-ec", engineMachine, "init", dir, name)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := e.Command(name, "nsenter", "-t", fmt.Sprint(e.initPID[name]), "-a", "sh", "-c",
				"podman ps -a; podman ps -aq | xargs -rn1 podman logs --tail 40").CombinedOutput() // it names any error
			t.Logf("containers of %s:\n%s", name, logs)
		}
		e.crash(name)
		_ = cmd.Process.Kill() // in case process 1 is not known yet
		_ = cmd.Wait()         // reports the signal
		if t.Failed() {
			t.Logf("process 1 of %s: %s", name, &stderr)
		}
	})

	e.wait("the start of "+name, func() bool {
		_, err := os.Stat(filepath.Join(dir, "root/ready"))
		return err == nil
	})
	child := read(t, fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
	pid, err := strconv.Atoi(strings.TrimSpace(string(child)))
	if err != nil {
		t.Fatal(err)
	}
	e.initPID[name] = pid
}

// guide returns the shell blocks of a section of the guide to containers, with the version of this tree.
func (e *engines) guide(section string) []block {
	blocks := e.page("guides/operate/packages.md#" + section)
	for _, k := range blocks {
		for i, line := range k.lines {
			line = regexp.MustCompile(`\d+\.\d+\.\d+`).ReplaceAllLiteralString(strings.TrimSpace(line), e.tag)
			k.lines[i] = strings.ReplaceAll(line, "amd64", runtime.GOARCH)
		}
	}
	return blocks
}

// on follows lines of the guide on a machine.
func (e *engines) on(name string, lines ...string) {
	e.t.Helper()
	e.follow(block{machine: name, lines: lines})
}

// expectRefusal checks that a command fails with exit code 1, and gives a reason.
func (e *engines) expectRefusal(name, line, reason string) {
	e.t.Helper()
	out := e.sh(name, line+" || echo exit code $?")
	if !strings.Contains(out, reason) || !strings.HasSuffix(out, "exit code 1\n") {
		e.t.Errorf("%s# %s\n%swant %q and exit code 1", name, line, out, reason)
	}
}
