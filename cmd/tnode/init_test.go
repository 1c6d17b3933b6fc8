package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/test/support/tty"
)

// The same command runs on both hosts. It detects which host this machine is, and preserves the
// other lines of the configuration file.
func TestInit(t *testing.T) {
	machine, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "tnode.cfg")
	if err := os.WriteFile(path, []byte("# ours\ndebugFlag 135\nfqdn old\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code := run(t.Context(), []string{"tnode", "init", "-c", path, "-a", "w.invalid", "--set", "labels=dc=a,rack=1", "203.0.113.1", machine, "--set", "dataDir=/srv/rows"}); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got, _, err := conf.Parse(path, strings.NewReader(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	want := conf.Default()
	want.FirstEp, want.SecondEp, want.FQDN = "203.0.113.1:6030", machine+":6030", machine
	want.Arbitrator, want.DataDir, want.DebugFlag = "w.invalid:6042", "/srv/rows", 135
	want.Replica, want.Labels = 2, "dc=a,rack=1"
	want.DefaultPassword = false
	if got != want || !strings.HasPrefix(string(b), "# ours\n") {
		t.Errorf("got\n%s", b)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, error %v: want as before", info.Mode(), err)
	}
}

func TestInitSetsReplicaOnlyForAPairWithoutOne(t *testing.T) {
	for _, c := range []struct {
		file, args string
		want       int
	}{
		{"", "127.0.0.1", 0},
		{"", "127.0.0.1 203.0.113.1", 2},
		{"", "--set replica=1 127.0.0.1 203.0.113.1", 1},
		{"replica 3\n", "127.0.0.1 203.0.113.1", 3},
	} {
		path := filepath.Join(t.TempDir(), "tnode.cfg")
		if err := os.WriteFile(path, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		code := run(t.Context(), append([]string{"tnode", "init", "-c", path}, strings.Fields(c.args)...))
		if got, _, err := readConfig(path); code != 0 || err != nil || got.Replica != c.want {
			t.Errorf("%+v: exit code %d, error %v, replica %d", c, code, err, got.Replica)
		}
	}
}

func TestInitTakesThePortOfThisHost(t *testing.T) {
	for args, want := range map[string]uint16{
		"127.0.0.1:7030":                       7030,
		"203.0.113.1:7030 127.0.0.1":           6030,
		"--set fqdn=b a:7030 b:7130":           7130,
		"--set fqdn=a a:6030 a:7030":           6030,
		"--set serverPort=7130 127.0.0.1:7030": 7130,
	} {
		path := filepath.Join(t.TempDir(), "tnode.cfg")
		code := run(t.Context(), append([]string{"tnode", "init", "-c", path}, strings.Fields(args)...))
		if got, _, err := readConfig(path); code != 0 || err != nil || got.ServerPort != want {
			t.Errorf("%s: exit code %d, error %v, serverPort %d, want %d", args, code, err, got.ServerPort, want)
		}
	}
}

func TestInitName(t *testing.T) {
	for name, valid := range map[string]bool{"Plant #1": true, "a\nreplica 3": false} {
		path := filepath.Join(t.TempDir(), "tnode.cfg")
		code := run(t.Context(), []string{"tnode", "init", "-c", path, "--name", name, "127.0.0.1"})
		if got, _, _ := readConfig(path); (code == 0) != valid || valid && got.ClusterName != name {
			t.Errorf("%q: exit code %d, name %q", name, code, got.ClusterName)
		}
	}
}

func TestInitReadsEnrolKey(t *testing.T) {
	for input, valid := range map[string]bool{strings.Repeat("ab", 32) + "\n": true, "abab\n": false, "": false} {
		path := filepath.Join(t.TempDir(), "tnode.cfg")
		tool := exec.Command(os.Args[0], "init", "-c", path, "--enrol-key", "-", "127.0.0.1")
		tool.Env, tool.Stdin = append(os.Environ(), "RUN_AS_TNODE=1"), strings.NewReader(input)
		out, err := tool.CombinedOutput()
		config, _, _ := readConfig(path)        // empty if nothing was written
		key, _ := keyfile.Read(config.EnrolKey) // zero if there is none
		if (err == nil) != valid || (key[0] == 0xab) != valid {
			t.Errorf("%q: %v, key %x:\n%s", input, err, key, out)
		}
	}
}

// runInit runs tnode init in a process of its own. It returns the output and the service address
// that was written.
func runInit(t *testing.T, args ...string) (output, serviceAddress string) {
	path := filepath.Join(t.TempDir(), "tnode.cfg")
	tool := exec.Command(os.Args[0], append([]string{"init", "-c", path}, args...)...)
	tool.Env = append(os.Environ(), "RUN_AS_TNODE=1")
	out, _ := tool.CombinedOutput()  // the output names any failure
	config, _, _ := readConfig(path) // empty if nothing was written
	return string(out), config.ServiceAddress
}

func TestInitRecommendsServiceAddressToAPair(t *testing.T) {
	for args, want := range map[string]bool{
		"127.0.0.1 203.0.113.1": true,
		"127.0.0.1":             false,
		"--set serviceAddress=203.0.113.50/24 127.0.0.1 203.0.113.1": false,
	} {
		out, _ := runInit(t, strings.Fields(args)...)
		if !strings.Contains(out, "Saved to") || strings.Contains(out, "--service-address") != want {
			t.Errorf("%s: want a recommendation: %t, got\n%s", args, want, out)
		}
	}
}

// test/clients has the cases that need an interface in the subnet.
func TestInitRefusesServiceAddress(t *testing.T) {
	for address, want := range map[string]string{
		"":                "with the prefix length",
		"203.0.113.50":    "with the prefix length",
		"203.0.113.1/24":  "is the address of 203.0.113.1",
		"203.0.113.3/24":  "is the address of 203.0.113.3",
		"203.0.113.50/24": "no interface is in the subnet 203.0.113.0/24",
	} {
		out, written := runInit(t, "--service-address", address, "-a", "203.0.113.3", "127.0.0.1", "203.0.113.1:6030")
		if written != "" || !strings.Contains(out, want) {
			t.Errorf("%q: wrote %q, want an error with %q, got\n%s", address, written, want, out)
		}
	}
}

// On a terminal, init prompts for the hosts if the command line names none.
func TestInitPrompts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tnode.cfg")
	user, program := tty.Open(t)
	if _, err := user.WriteString("127.0.0.1 203.0.113.1\n203.0.113.3\n\n"); err != nil {
		t.Fatal(err)
	}
	tool := exec.Command(os.Args[0], "init", "-c", path)
	tool.Env, tool.Stdin = append(os.Environ(), "RUN_AS_TNODE=1"), program
	if out, err := tool.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	got, _, err := readConfig(path)
	if err != nil || !got.UsesTLS() || got.SecondEp != "203.0.113.1:6030" || got.FQDN != "127.0.0.1" || got.Arbitrator != "203.0.113.3:6042" {
		t.Errorf("error %v, configuration\n%v", err, got)
	}
}

// A backup has the answers, so a rebuild under other names asks nothing.
func TestRebuildDoesNotPrompt(t *testing.T) {
	// Not parallel: the child process could inherit the lock on the backup directory of another test.
	h, _ := startWithTLS(t)
	key, dir := newRecoveryKey(t, h), filepath.Join(t.TempDir(), "backup")
	mustRunTnode(t, "backup", "-c", h.Conf, dir)
	burn(t, h)

	user, program := tty.Open(t)
	if _, err := user.WriteString("n\n"); err != nil {
		t.Fatal(err)
	}
	tool := exec.Command(os.Args[0], "init", "-c", h.Conf, "--from", dir, "--recovery-key", key, h.Peer)
	tool.Env, tool.Stdin = append(os.Environ(), "RUN_AS_TNODE=1"), program
	if out, err := tool.CombinedOutput(); err != nil || strings.Contains(string(out), "[Y/n]") {
		t.Fatalf("error %v, output\n%s", err, out)
	}
}

func TestInitRefuses(t *testing.T) {
	dir := t.TempDir()
	for _, args := range [][]string{
		{"203.0.113.1", "203.0.113.2"},                // neither is this machine
		{"203.0.113.1", "203.0.113.2", "203.0.113.3"}, // more than two hosts
		{"--set", "httpPort=many", "127.0.0.1"},       // invalid port
		{"--set", "nonsense=1", "127.0.0.1"},          // unknown key
		{},                                            // no hosts, and no terminal to prompt on
	} {
		if code := run(t.Context(), append([]string{"tnode", "init", "-c", filepath.Join(dir, "tnode.cfg")}, args...)); code == 0 {
			t.Errorf("%q was accepted", args)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left %v, error %v", left, err)
	}
}
