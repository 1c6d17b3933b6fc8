package doctor

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/probe"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// TestFaults reproduces each fault and checks the level and text of the finding.
func TestFaults(t *testing.T) {
	t.Setenv(mounts.AllowVolatileEnv, "1")
	here := conf.Default()
	here.FQDN, here.DataDir = "127.0.0.1", t.TempDir()
	here.FirstEp, here.SecondEp = here.EndPoint(), "127.0.0.2:6030"
	here = here.Resolve("")
	for _, c := range []struct {
		name  string
		check func(t *testing.T, c conf.Config) []Finding
		level Level
		want  string
	}{
		{"healthy", func(_ *testing.T, c conf.Config) []Finding { return checkNames(t.Context(), c) }, OK, "all configured names resolve"},
		{"unresolvable name", func(_ *testing.T, c conf.Config) []Finding {
			c.SecondEp = "b.invalid:6030"
			return checkNames(t.Context(), c)
		}, Critical, "cannot resolve b.invalid"},
		{"fqdn is localhost", func(_ *testing.T, c conf.Config) []Finding {
			c.FQDN, c.FirstEp, c.SecondEp = "localhost", "localhost:6030", "203.0.113.1:6030"
			return checkNames(t.Context(), c)
		}, Critical, "connect to themselves"},
		{"fqdn resolves to another machine", func(_ *testing.T, c conf.Config) []Finding {
			c.FQDN = "203.0.113.1"
			return checkNames(t.Context(), c)
		}, Critical, "not an address of this machine"},
		{"a port is taken", func(t *testing.T, c conf.Config) []Finding {
			c.HTTPPort = listen(t, "127.0.0.1")
			c.Bind = "127.0.0.1"
			list, release := checkPorts(c, false)
			release()
			return list
		}, Critical, "address already in use"},
		{"nothing runs on the other host", func(_ *testing.T, c conf.Config) []Finding {
			return Host{Config: c}.checkOtherHost(t.Context(), c.SecondEp)
		}, Critical, "nothing is listening on 127.0.0.2:6030"},
		{"the other host's name does not resolve", func(_ *testing.T, c conf.Config) []Finding {
			return Host{Config: c}.checkOtherHost(t.Context(), "b.invalid:6030")
		}, Critical, "check the DNS server"},
		{"the arbitrator's name does not resolve", func(_ *testing.T, c conf.Config) []Finding {
			c.Arbitrator = "w.invalid:6042"
			return Host{Config: c}.checkArbitrator(t.Context(), peer.Secret{})
		}, Critical, "check the DNS server"},
		{"this host's name does not resolve on the other one", func(t *testing.T, c conf.Config) []Finding {
			c.FQDN, c.FirstEp = "a.invalid", "a.invalid:6030"
			other := startProbeServer(t, probe.Host{Config: c, Cluster: func() id.Cluster { return 0 }, Now: time.Now})
			return Host{Config: c, Cluster: 1}.checkOtherHost(t.Context(), other)
		}, Critical, "on 127.0.0.1, check the DNS server"},
		{"the other host's clock is wrong", func(t *testing.T, c conf.Config) []Finding {
			other := startProbeServer(t, probe.Host{Config: c, Cluster: func() id.Cluster { return 0 }, Now: func() time.Time { return time.Now().Add(-time.Hour) }})
			return Host{Config: c, Cluster: 1}.checkOtherHost(t.Context(), other)[1:2]
		}, Warning, "differs by -1h0m"},
		{"two hosts and no arbitrator", func(_ *testing.T, c conf.Config) []Finding {
			return Host{Config: c}.checkArbitrator(t.Context(), peer.Secret{})
		}, Critical, "the other stops serving"},
		{"an arbitrator that does not run", func(_ *testing.T, c conf.Config) []Finding {
			c.Arbitrator = "127.0.0.3:6042"
			return Host{Config: c}.checkArbitrator(t.Context(), peer.Secret{})
		}, Critical, "nothing is listening on 127.0.0.3:6042"},
		{"an arbitrator on a data host", func(_ *testing.T, c conf.Config) []Finding {
			c.SecondEp, c.Arbitrator = "203.0.113.1:6030", "203.0.113.1:6042"
			return Host{Config: c}.checkArbitrator(t.Context(), peer.Secret{})
		}, Critical, "two of three votes are lost"},
		{"a full disk", func(_ *testing.T, c conf.Config) []Finding { return CheckDisk(c.DataDir, 1<<62) }, Critical, "MiB free"},
		{"unwritable directory", func(_ *testing.T, _ conf.Config) []Finding { return CheckDisk("/proc/self", 0) }, Critical, "is not writable"},
		{"a directory that is not there yet", func(_ *testing.T, c conf.Config) []Finding { return CheckDisk(filepath.Join(c.DataDir, "a/b"), 0) }, OK, "and fsync takes"},
		{"a host that is in no cluster", func(_ *testing.T, c conf.Config) []Finding {
			refuses := func(context.Context) (*client.Status, error) { return nil, errors.New("type CREATE DNODE") }
			return Host{Config: c, PID: os.Getpid(), Status: refuses}.Examine(t.Context())
		}, Critical, "type CREATE DNODE"},
	} {
		t.Run(c.name, func(t *testing.T) {
			list := c.check(t, here)
			var text strings.Builder
			if err := Print(&text, list, false); err != nil {
				t.Fatal(err)
			}
			flat := strings.Join(strings.Fields(text.String()), " ")
			if Worst(list) != c.level || !strings.Contains(flat, c.want) {
				t.Errorf("got %v, want %v and %q:\n%s", Worst(list), c.level, c.want, text.String())
			}
		})
	}
}

// listen occupies a free port on address and returns it.
func listen(t *testing.T, address string) uint16 {
	l, err := net.Listen("tcp", address+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	_, port, _ := net.SplitHostPort(l.Addr().String())
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		t.Fatal(err)
	}
	return uint16(n)
}

// startProbeServer serves probes as another host would, and returns its endpoint. It runs in this
// process, because a separate process on this machine could not have a different clock.
func startProbeServer(t *testing.T, h probe.Host) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := peer.NewNet(peer.Config{Key: peer.NewKey()}, peer.Identity{}, slog.New(slog.DiscardHandler))
	n.HandleAll(probe.Method, func(ctx context.Context, _ peer.Remote, body []byte) ([]byte, error) { return h.Answer(ctx, body) })
	var running sync.WaitGroup
	running.Go(func() { _ = n.Run(t.Context(), l) })
	t.Cleanup(running.Wait)
	return l.Addr().String()
}

func TestFirstHostNeedsSecondEpInAnotherSite(t *testing.T) {
	s := &client.Status{
		Dnode: 1, Sites: []client.Site{{Dnodes: []uint32{1, 2}}, {Dnodes: []uint32{3}}},
		Machines: []client.Machine{{Name: "dnode 2", EndPoint: "a2:6030"}, {Name: "dnode 3", EndPoint: "b1:6030"}},
	}
	for _, c := range []struct {
		first, second string
		want          Level
	}{{"a1:6030", "", Warning}, {"a1:6030", "a2:6030", Warning}, {"a1:6030", "b1:6030", OK}, {"a2:6030", "", OK}} {
		config := conf.Default()
		config.FQDN, config.FirstEp, config.SecondEp = "a1", c.first, c.second
		if got := checkSecondEp(config, s); Worst(got) != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestVolatileDisk(t *testing.T) {
	t.Setenv(mounts.AllowVolatileEnv, "")
	list := CheckDisk(prereq.MemoryDir(t), 0)
	if Worst(list) != Critical || !strings.Contains(list[0].Description, "tmpfs") {
		t.Errorf("got %+v, want a critical finding about tmpfs", list)
	}
}

func TestIsThisMachine(t *testing.T) {
	for _, c := range []struct {
		endPoint, resolved string
		want               bool
	}{
		{"a.example.com:6030", "127.0.1.1", true},
		{"a.example.com:6030", "203.0.113.1", false},
		{"a.example.com:6030", "", false},
		{"localhost:6030", "127.0.0.1", false},
		{"127.0.1.1:6030", "127.0.1.1", false},
	} {
		if got := isThisMachine(c.endPoint, net.ParseIP(c.resolved)); got != c.want {
			t.Errorf("%s at %q: got %t", c.endPoint, c.resolved, got)
		}
	}
}
