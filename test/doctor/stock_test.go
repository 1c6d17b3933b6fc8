package doctor

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A stockMachine runs tnode with Debian's hosts file, which maps the machine's own name to 127.0.1.1.
type stockMachine struct {
	site
	name, dir string
	log       syncBuffer
}

func newStockMachine(s site, name string) *stockMachine {
	m := &stockMachine{site: s, name: name, dir: s.t.TempDir()}
	hosts := "127.0.0.1 localhost\n"
	for _, other := range rig.AllMachines {
		address := s.Address(other)
		if other == name {
			address = "127.0.1.1"
		}
		hosts += fmt.Sprintf("%s %s.example.com %[2]s\n", address, other)
	}
	s.must(os.WriteFile(filepath.Join(m.dir, "hosts"), []byte(hosts), 0o644))
	s.sh(name, "ip address add 172.17.0.1/32 dev lo") // like a container bridge, it comes first and leads nowhere
	return m
}

// wrapper returns the command that runs its arguments with the machine's name and hosts file.
func (m *stockMachine) wrapper() []string {
	return []string{"unshare", "--mount", "--uts", "sh", "-ec", "hostname " + m.name + "; mount --bind " + m.dir + `/hosts /etc/hosts; exec "$@"`, "sh"}
}

func (m *stockMachine) argv(command string, args ...string) []string {
	argv := append(m.wrapper(), filepath.Join(rig.Bin(), "tnode"), command, "-c", filepath.Join(m.dir, "tnode.cfg"))
	return append(argv, args...)
}

func (m *stockMachine) tnode(command string, args ...string) (string, error) {
	out, err := m.Command(m.name, m.argv(command, args...)...).CombinedOutput()
	return string(out), err
}

// setUp runs tnode init or tnode join, and starts the host.
func (m *stockMachine) setUp(command string, args ...string) {
	m.t.Helper()
	flags := []string{"--no-start", "--set", "dataDir=" + m.dir + "/data", "--set", "logDir=" + m.dir + "/log"}
	if out, err := m.tnode(command, append(flags, args...)...); err != nil {
		m.t.Fatalf("tnode %s: %v\n%s", command, err, out)
	}
	host := m.Command(m.name, m.argv("start")...)
	host.Stdout, host.Stderr = &m.log, &m.log
	m.must(host.Start())
	m.t.Cleanup(func() {
		m.must(host.Process.Kill())
		_ = host.Wait() // it reports the signal
	})
	m.await("msg=serving", m.log.String)
}

func (m *stockMachine) await(want string, read func() string) {
	m.t.Helper()
	programs.AwaitSeen(m.t, m.name+" prints "+want, func() (bool, string) {
		out := read()
		return strings.Contains(out, want), out
	})
}

// output returns a function that runs a command. Its exit code reflects warnings, and is ignored.
func (m *stockMachine) output(command string, args ...string) func() string {
	return func() string {
		out, _ := m.tnode(command, args...)
		return out
	}
}

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(b)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// TestStockHostsFile follows the README on machines that resolve their own names to 127.0.1.1.
func TestStockHostsFile(t *testing.T) {
	s := newSite(t)
	s.start(w)
	first, second := newStockMachine(s, a), newStockMachine(s, b)
	first.setUp("init", "--tls", "--set", "debugFlag=135", "--arbitrator", w+".example.com", a+".example.com", b+".example.com")
	words := strings.Fields(first.output("invite")())
	second.setUp("join", words[len(words)-2:]...)
	for _, m := range []*stockMachine{first, second} {
		m.await(`msg="gossip started" addr=`+s.Address(m.name)+":", m.log.String)
		m.await("state=alive", m.log.String)
		m.await("any one of", m.output("status"))
		m.await("all configured names resolve", m.output("doctor"))
	}
}

// TestArbitratorOnStockHost names the host's own machine as its arbitrator.
func TestArbitratorOnStockHost(t *testing.T) {
	s := newSite(t)
	s.set(a, "arbitrator", a+".example.com")
	s.awaitFinding(a, "critical", "two of three votes are lost", newStockMachine(s, a).wrapper()...)
}
