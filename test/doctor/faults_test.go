package doctor

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// firewall makes a machine drop or reject what comes to a port.
func (s site) firewall(name string, port int, verdict string) {
	s.sh(name, fmt.Sprintf("nft 'flush ruleset; table ip f { chain c { type filter hook input priority 0; tcp dport %d %s; }; }'", port, verdict))
}

// The second host, before its first start, looks at both directions by itself.
func TestFirewalls(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	s.finds(b, "ok", "reaches "+s.PeerEndPoint(b))
	s.firewall(b, 6030, "drop")
	s.finds(b, "critical", "does not reach "+s.PeerEndPoint(b))
	s.firewall(b, 6031, "reject")
	s.finds(b, "warning", "does not reach "+s.Address(b)+":6031")
	s.firewall(a, 6030, "reject with icmp type admin-prohibited")
	s.finds(b, "critical", s.PeerEndPoint(a)+" does not answer")
}

func TestArbitrator(t *testing.T) {
	s := newSite(t)
	s.finds(w, "warning", "does not run here")
	s.start(w, a)
	s.finds(w, "warning", "anybody who reaches")
	s.finds(b, "ok", ":6042 answers")
	s.firewall(w, 6042, "drop")
	s.finds(b, "critical", ":6042 does not answer")

	s.sh(b, "ip address add 10.78.0.1/32 dev eth0")
	for _, address := range []string{"10.78.0.1", "127.0.0.1", s.Address(a)} {
		s.set(b, "arbitrator", address)
		s.finds(b, "critical", "two of three are gone")
	}
}

// The arbitrator knows its hosts, so it sees from its side what is wrong with them.
func TestArbitratorLooksAtHosts(t *testing.T) {
	s := newSite(t)
	s.up()
	s.finds(w, "ok", "votes for 1 cluster")
	programs.AwaitSeen(t, "both hosts have connected once", func() (bool, string) {
		status, _ := s.Get(w, "http://127.0.0.1:6043/status")
		return strings.Contains(status, s.PeerEndPoint(a)) && strings.Contains(status, s.PeerEndPoint(b)), status
	})
	s.must(s.Kill(b))
	s.finds(w, "warning", s.PeerEndPoint(b)+" is not connected")
	s.sh(w, "ip address add "+s.Address(a)+"/32 dev lo; ip route del local "+s.Address(a)+" table local") // a stays connected
	s.finds(w, "critical", "two of three are gone")
}

func TestKeysDiffer(t *testing.T) {
	enrol := newKey(t)
	s := newSite(t, "--enrol-key", enrol)
	s.set(a, "enrolKey", enrol)
	s.set(a, "joinKey", newKey(t))
	s.start(w, a)
	s.finds(a, "ok", ":6042 answers")
	s.finds(b, "ok", "those that must be equal are")
	s.finds(b, "critical", "same enrolment key")

	s.set(b, "enrolKey", newKey(t))
	s.set(b, "joinKey", newKey(t))
	s.set(b, "gossipKey", strings.Repeat("ab", 32))
	s.set(b, "offlineThreshold", "1d")
	s.finds(b, "critical", "same enrolment key")
	s.finds(b, "critical", "another joinKey")
	s.finds(b, "warning", "another gossipKey, offlineThreshold")

	s.must(os.Chmod(enrol, 0o644))
	s.finds(a, "critical", "can be read by others")
}

// Somebody starts the second host before tnode init, and it bootstraps a cluster.
func TestClusterOfItsOwn(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	s.finds(a, "warning", "DEFAULT_PASSWORD")
	s.set(b, "firstEp", s.PeerEndPoint(b))
	s.set(b, "secondEp", s.PeerEndPoint(a))
	s.finds(b, "critical", "both have themselves as firstEp")

	s.set(b, "secondEp", s.PeerEndPoint(w)) // it knows nothing of a
	s.start(b)
	s.finds(a, "critical", "each bootstrapped a cluster")
	s.must(s.Kill(b))
	s.set(b, "firstEp", s.PeerEndPoint(a))
	s.finds(b, "critical", "each bootstrapped a cluster")
}

func TestEvenReplicasWithoutArbitrator(t *testing.T) {
	s := newSite(t)
	s.up()
	s.must(s.SQL(t.Context(), a, "ALTER CLUSTER ARBITRATOR ''"))
	s.finds(a, "warning", "even number of replicas")
}

func TestDisks(t *testing.T) {
	s := newSite(t)
	dir, etc := t.TempDir(), t.TempDir()
	s.set(a, "dataDir", dir)
	mounted := func(line string) []string {
		return []string{"unshare", "--mount", "sh", "-ec", line + `; exec "$@"`, "sh"}
	}
	s.finds(a, "ok", "2.0 GB free", mounted("mount -t tmpfs -o size=2G disk "+dir)...)
	s.finds(a, "critical", "8 MB free", mounted("mount -t tmpfs -o size=8M disk "+dir)...)
	s.finds(a, "critical", "read-only file system", mounted("mount -t tmpfs -o ro disk "+dir)...)
	s.must(os.WriteFile(etc+"/fstab", []byte("LABEL=rows "+dir+" ext4 nofail\n"), 0o600))
	s.finds(a, "critical", "is not mounted", mounted("mount --bind "+etc+" /etc")...)
	for _, name := range []string{a, w} {
		s.finds(name, "warning", "every statement waits", "strace", "-fqq", "-o", "/dev/null", "-e", "trace=fsync", "-e", "inject=fsync:delay_enter=30ms")
	}
}

// Of a host that runs it is its own limit that counts, not that of the operator's shell.
func TestFileLimit(t *testing.T) {
	s := newSite(t)
	s.finds(a, "critical", "files, and wants", "prlimit", "--nofile=512")
	s.start(a)
	s.finds(a, "ok", "may open", "prlimit", "--nofile=512")
	s.sh(a, fmt.Sprint("prlimit --nofile=1024 --pid ", s.Pid(a)))
	s.finds(a, "critical", "may open 1024 files")
}
