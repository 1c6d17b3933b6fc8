// Package readme installs sites as the README does: with TLS, a password for root, and a database plant that a
// collector has created in nanoseconds.
//
// The machines have the names, ports and paths of the manual, so a test can run a page's commands unchanged. They are
// namespaces, which need root. They have neither packages nor systemd; test/packages covers those.
package readme

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

// Password is root's password at every site.
const Password = rig.Password

// Main implements TestMain like programs.Main. As root, it runs the tests in a network namespace, as NewNetwork requires.
func Main(m *testing.M, root string) int {
	if _, inside := rig.Inside(); !inside && os.Geteuid() == 0 {
		code, err := rig.Enter(context.Background())
		if err == nil {
			return code
		}
		fmt.Println("running without network namespaces:", err)
	}
	return programs.Main(m, root)
}

// Command returns the command of the README's installation that begins with prefix.
func Command(t testing.TB, prefix string) string {
	t.Helper()
	return docs.Command(t, "../README.md#install", prefix)
}

// A Network connects the data hosts of its sites.
type Network struct {
	t         *testing.T
	hosts     *os.File // the hosts file of all machines
	addresses sync.Map // the same, by name
	rigs      []*rig.Rig
}

// NewNetwork returns a network without sites. Without root, it skips the test.
func NewNetwork(t *testing.T) *Network {
	t.Helper()
	if _, inside := rig.Inside(); !inside {
		prereq.Missing(t, "network namespaces need root")
	}
	hosts, err := os.Create(filepath.Join(t.TempDir(), "hosts"))
	must(t, err)
	t.Cleanup(func() { hosts.Close() })
	_, err = fmt.Fprintln(hosts, "127.0.0.1 localhost")
	must(t, err)
	return &Network{t: t, hosts: hosts}
}

// A Site is one cluster. The embedded Site is its first host, with a client that verifies the hosts and logs in as root.
type Site struct {
	*testsite.Site
	Hosts      []*Machine
	Arbitrator *Machine // nil for a single host

	network *Network
	rig     *rig.Rig
	init    string
}

// Install boots the machines that a tnode init command names, and installs a site with that command.
func (n *Network) Install(init string) *Site {
	t := n.t
	t.Helper()
	r, err := rig.New(t.TempDir(), rig.Options{})
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })
	for _, other := range n.rigs {
		must(t, rig.Connect(r, other))
	}
	n.rigs = append(n.rigs, r)

	s := &Site{network: n, rig: r, init: init}
	words := strings.Fields(init)
	for i, word := range words {
		if !strings.HasSuffix(word, ".example.com") {
			continue
		}
		if words[i-1] == "--arbitrator" {
			s.StartArbitrator(word)
		} else {
			s.BootHost(word)
		}
	}

	booted := time.Now()
	s.createCluster(t)
	if len(n.rigs) > 1 { // the programs of the earlier sites must know the new names
		time.Sleep(hostsCacheTime - time.Since(booted))
	}
	return s
}

// hostsCacheTime is how long Go's resolver uses the hosts file without reading it again.
const hostsCacheTime = 5 * time.Second

// StartArbitrator boots the machine of the arbitrator, and starts its service.
func (s *Site) StartArbitrator(name string) {
	s.Arbitrator = s.network.boot(name, s.rig.Address(rig.Arbitrator), s.rig.Namespace(rig.Arbitrator))
	s.Arbitrator.Service = s.Arbitrator.Process(s.network.t, "tarbitrator", "--data-dir", "/var/lib/tarbitrator").Start()
}

// BootHost boots the machine of the first or second data host. It neither configures nor starts its service.
func (s *Site) BootHost(name string) *Machine {
	place := rig.AllMachines[len(s.Hosts)]
	host := s.network.boot(name, s.rig.Address(place), s.rig.Namespace(place))
	host.Service = host.Process(s.network.t, "tnode", "start")
	s.Hosts = append(s.Hosts, host)
	return host
}

// Reinstall erases the data hosts, and installs the site again. It gets a new CA.
func (s *Site) Reinstall(t *testing.T) {
	t.Helper()
	for _, host := range s.Hosts {
		host.Service.Stop()
		host.Run(t, "rm -r /etc/tnode/* /var/lib/tnode")
	}
	s.createCluster(t)
}

// createCluster follows the README's steps on the data hosts, up to the collector.
func (s *Site) createCluster(t *testing.T) {
	t.Helper()
	first := s.Hosts[0]
	first.Run(t, s.init)
	s.Site = &testsite.Site{Process: first.Service.Start(), Client: s.dial(t)}
	programs.AwaitSeen(t, "the first host serves", func() (bool, string) {
		out, err := first.Try("tnode sql -s 'SHOW DATABASES'")
		return err == nil, out
	})
	first.Run(t, "echo '"+Password+"' | "+Command(t, "tnode password"))

	for _, host := range s.Hosts[1:] {
		host.Run(t, first.Run(t, "tnode invite 2>/dev/null"))
		host.Service.Start()
		s.AwaitRows(t, "SHOW MNODES", "role=slave")
	}
	first.Run(t, Command(t, "tnode collector add"))
}

func (s *Site) dial(t *testing.T) *client.Client {
	t.Helper()
	config := client.DefaultConfig()
	config.EndPoints, config.Password = nil, Password
	for _, host := range s.Hosts {
		config.EndPoints = append(config.EndPoints, host.Name+":6041")
	}
	config.Dial = s.network.dial
	var err error
	config.TLS, err = client.TLS(s.Hosts[0].Path(caFile), "", "")
	must(t, err)

	c, err := client.New(config)
	must(t, err)
	s.network.t.Cleanup(c.Close) // t may be a subtest
	return c
}

// dial connects the test to a machine by name.
func (n *Network) dial(ctx context.Context, endPoint string) (net.Conn, error) {
	name, port, _ := strings.Cut(endPoint, ":")
	address, _ := n.addresses.Load(name)
	return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint(address, ":", port))
}

const caFile = "/etc/tnode/ca.crt"

// CopyCA saves the site's ca.crt under the given name in the Home of a machine.
func (s *Site) CopyCA(to *Machine, name string) {
	to.t.Helper()
	text, err := os.ReadFile(s.Hosts[0].Path(caFile))
	must(to.t, err)
	to.Save(name, string(text))
}
