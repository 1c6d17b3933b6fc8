package doctor

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// firewall makes a machine drop or reject incoming TCP packets for a port.
func (s site) firewall(name string, port int, verdict string) {
	s.sh(name, fmt.Sprintf("nft 'flush ruleset; table ip f { chain c { type filter hook input priority 0; tcp dport %d %s; }; }'", port, verdict))
}

// TestFirewalls checks that doctor probes both directions from a host that has never started.
func TestFirewalls(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	s.awaitFinding(b, "ok", "can reach "+s.PeerEndPoint(b))
	s.firewall(b, 6030, "drop")
	s.awaitFinding(b, "critical", "cannot reach "+s.PeerEndPoint(b))
	s.firewall(b, 6031, "reject")
	s.awaitFinding(b, "warning", "cannot reach "+s.Address(b)+":6031")
	s.firewall(a, 6030, "reject with icmp type admin-prohibited")
	s.awaitFinding(b, "critical", s.PeerEndPoint(a)+" is unreachable")
}

// TestStandbyPortClosed checks that doctor, status, safe and the drill agree about a host that no client can reach.
func TestStandbyPortClosed(t *testing.T) {
	s := newSite(t)
	s.up()
	expect := func(succeeds bool, want string, args ...string) {
		t.Helper()
		programs.AwaitAfter(t, 15*time.Second, "tnode "+args[0]+" prints "+want, func() (bool, string) {
			argv := slices.Concat([]string{filepath.Join(rig.Bin(), "tnode"), args[0], "-c", s.ConfigFile(a)}, args[1:])
			out, err := s.Command(a, argv...).CombinedOutput()
			return (err == nil) == succeeds && strings.Contains(strings.Join(strings.Fields(string(out)), " "), want), string(out)
		})
	}
	expect(true, "", "safe", "1")
	s.firewall(b, 6041, "drop")
	closed := "client port " + s.EndPoint(b)
	expect(false, closed, "safe", "1")
	expect(false, closed, "drill")
	expect(true, "", "safe", "2")
	expect(false, "NO_FAILOVER", "status", "--check")
	s.awaitFinding(a, "warning", s.EndPoint(b)+" is unreachable")
	s.sh(b, "nft flush ruleset")
	expect(true, "", "safe", "1")
}

func TestArbitrator(t *testing.T) {
	s := newSite(t)
	s.awaitFinding(w, "warning", "tarbitrator is not running on this machine")
	s.start(w, a)
	s.awaitFinding(w, "ok", "votes for")
	s.awaitFinding(b, "ok", ":6042 is reachable")
	s.firewall(w, 6042, "drop")
	s.awaitFinding(b, "critical", ":6042 is unreachable")

	s.sh(b, "ip address add 10.78.0.1/32 dev eth0")
	for _, address := range []string{"10.78.0.1", "127.0.0.1", s.Address(a)} {
		s.set(b, "arbitrator", address)
		s.awaitFinding(b, "critical", "two of three votes are lost")
	}
}

// TestArbitratorChecksHosts checks that the arbitrator's doctor reports problems of the hosts that
// have connected to it.
func TestArbitratorChecksHosts(t *testing.T) {
	s := newSite(t)
	s.up()
	s.awaitFinding(w, "ok", "votes for 1 cluster")
	programs.AwaitSeen(t, "both hosts have connected once", func() (bool, string) {
		status, _ := s.Get(w, "http://127.0.0.1:6043/status")
		return strings.Contains(status, s.PeerEndPoint(a)) && strings.Contains(status, s.PeerEndPoint(b)), status
	})
	s.must(s.Kill(b))
	s.awaitFinding(w, "warning", s.PeerEndPoint(b)+" is not connected")
	s.sh(w, "ip address add "+s.Address(a)+"/32 dev lo; ip route del local "+s.Address(a)+" table local") // a stays connected
	s.awaitFinding(w, "critical", "two of three votes are lost")
}

func TestKeysDiffer(t *testing.T) {
	enrol := newKey(t)
	s := newSite(t, "--enrol-key", enrol)
	s.set(a, "enrolKey", enrol)
	s.start(w, a)
	s.awaitFinding(a, "ok", ":6042 is reachable")
	s.awaitFinding(b, "ok", "settings that must be equal match")
	s.awaitFinding(b, "critical", "requires an enrolment key")

	s.set(b, "enrolKey", newKey(t))
	s.set(b, "electionTimeout", "600")
	s.awaitFinding(b, "critical", "a different enrolment key")
	s.awaitFinding(b, "warning", "different values for electionTimeout")
	s.awaitFinding(b, "warning", "electionTimeout 600 has no unit")

	s.must(os.Chmod(enrol, 0o644))
	s.awaitFinding(a, "critical", "is accessible to other users")
}

func TestCertificateIsMissing(t *testing.T) {
	s := newSite(t)
	s.set(a, "tlsCert", t.TempDir()+"/missing.pem")
	s.set(a, "tlsKey", newKey(t))
	s.awaitFinding(a, "critical", "missing.pem")
}

// TestSeparateClusters starts the second host before tnode init, so that it bootstraps its own
// cluster.
func TestSeparateClusters(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	s.awaitFinding(a, "warning", "DEFAULT_PASSWORD")
	s.set(b, "firstEp", s.PeerEndPoint(b))
	s.set(b, "secondEp", s.PeerEndPoint(a))
	s.awaitFinding(b, "critical", "both have themselves as firstEp")

	s.set(b, "secondEp", s.PeerEndPoint(w)) // b has no reference to a
	s.start(b)
	s.awaitFinding(a, "critical", "bootstrapped separate clusters")
	s.must(s.Kill(b))
	s.set(b, "firstEp", s.PeerEndPoint(a))
	s.awaitFinding(b, "critical", "bootstrapped separate clusters")
}

func TestEvenReplicasWithoutArbitrator(t *testing.T) {
	s := newSite(t)
	s.up()
	s.must(s.SQL(t.Context(), a, "ALTER CLUSTER SET arbitrator ''"))
	s.awaitFinding(a, "warning", "even number of replicas")
}

func TestDisks(t *testing.T) {
	s := newSite(t)
	dir, etc := t.TempDir(), t.TempDir()
	s.set(a, "dataDir", dir)
	mounted := func(line string) []string {
		return []string{"unshare", "--mount", "sh", "-ec", line + `; exec "$@"`, "sh"}
	}
	s.awaitFinding(a, "ok", "2.0 GiB free", mounted("mount -t tmpfs -o size=2G disk "+dir)...)
	s.awaitFinding(a, "critical", "8 MiB free", mounted("mount -t tmpfs -o size=8M disk "+dir)...)
	s.awaitFinding(a, "critical", "read-only file system", mounted("mount -t tmpfs -o ro disk "+dir)...)
	s.must(os.WriteFile(etc+"/fstab", []byte("LABEL=rows "+dir+" ext4 nofail\n"), 0o600))
	s.awaitFinding(a, "critical", "is not mounted", mounted("mount --bind "+etc+" /etc")...)
	for _, name := range []string{a, w} {
		s.awaitFinding(name, "warning", "every write waits", "strace", "-fqq", "-o", "/dev/null", "-e", "trace=fsync", "-e", "inject=fsync:delay_enter=30ms")
	}
}

// TestFileLimit checks that doctor uses the limit of a running host, not that of the operator's
// shell.
func TestFileLimit(t *testing.T) {
	s := newSite(t)
	s.awaitFinding(a, "critical", "but tnode needs", "prlimit", "--nofile=512")
	s.start(a)
	s.awaitFinding(a, "ok", "open file limit is", "prlimit", "--nofile=512")
	s.sh(a, fmt.Sprint("prlimit --nofile=1024 --pid ", s.Pid(a)))
	s.awaitFinding(a, "critical", "open file limit is 1024,")
	// Root in a container lacks CAP_SYS_RESOURCE, and differs from the service's user and group.
	s.awaitFinding(a, "critical", "open file limit is 1024,", "setpriv", "--regid=1", "--clear-groups", "--bounding-set=-sys_resource")
}

// TestWrongMTU drops large packets in one direction at a time.
func TestWrongMTU(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	for _, c := range []struct{ from, to, endPoint string }{
		{b, a, s.PeerEndPoint(a)}, {a, b, s.PeerEndPoint(a)}, {b, w, s.Address(w) + ":6042"},
	} {
		s.must(s.Degrade(c.from, []string{c.to}, rig.Line{MaxPacketBytes: 1400}))
		s.awaitFinding(b, "critical", c.endPoint+" loses large packets")
		s.must(s.RestoreLines())
	}
	s.must(s.Freeze(a))
	if _, printed := s.runDoctor(b); strings.Contains(printed, "large packets") {
		t.Errorf("a frozen host is taken for a wrong MTU:\n%s", printed)
	}
}

// The hosts are joined by a direct cable, and the service address is in the office's subnet.
func TestSecondNetwork(t *testing.T) {
	s := newSite(t)
	s.start(w, a)
	s.sh(b, "ip link add office type veth peer name switch; ip address add 10.66.7.2/24 dev office; ip link set office up")
	s.set(b, "serviceAddress", "10.66.7.50/24")
	s.awaitFinding(b, "warning", "outside the subnet 10.66.7.0/24 of the service address")

	s.set(b, "serviceAddress", s.ServiceAddress()+"/24")
	if _, printed := s.runDoctor(b); strings.Contains(printed, "outside the subnet") || !strings.Contains(printed, "can reach") {
		t.Errorf("with one network:\n%s", printed)
	}
}
