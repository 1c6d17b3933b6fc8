// Package testhost runs real hosts inside the test's own process. It is the one host for quick tests.
//
// A host is the one that tnode start runs, with its WAL, Raft groups, vnodes, SQL engine and HTTP
// server. It reads a configuration file and listens on the loopback interface.
//
// Start hosts inside bubble.Run. They then have a simulated clock and network, so the test neither waits nor
// depends on the speed of the machine. Only a test that needs real sockets or subtests starts them outside.
//
// Package node imports nearly everything, so a test in a package below node must be an external one (package x_test).
// If that package also has internal tests, put the tests on a host in its subdirectory hosttest.
// Otherwise the go command compiles the package's importers again, which takes 10 to 50 CPU seconds.
//
// When a host is stopped, or its test ends, the invariants of its stores and catalogs are checked.
// Stop returns when the ports and the data directory are free.
//
// A host can be stopped and started, but not killed or frozen. For crashes, signals and the command
// line, use package programs. All hosts of a test binary share its heap and environment.
package testhost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
)

// walSegmentBytes is small, because a host fills its WAL files with zeros when it starts.
const walSegmentBytes = 1 << 20

func init() {
	meta.CheapenHashesForTests()
	replication.Compress([]byte{0})                                 // its first call creates a channel, which must not belong to a bubble
	if err := os.Setenv(mounts.AllowVolatileEnv, "1"); err != nil { // TMPDIR may be on tmpfs
		panic(err)
	}
}

// A Cluster is a programs.Cluster whose machines run in this process. They stop when the test ends.
type Cluster struct {
	*programs.Cluster
	services []*atomic.Pointer[node.Services] // in the order of Hosts
}

// Start starts a single host, and waits until it serves. config holds additional configuration lines.
func Start(t testing.TB, config ...string) *Cluster {
	t.Helper()
	return New(t, 1, config...).Start()
}

// StartPair starts two hosts and an arbitrator, and waits until all three vote.
func StartPair(t testing.TB, config ...string) *Cluster {
	t.Helper()
	return New(t, 2, config...).Start()
}

// New configures a cluster like programs.NewCluster, and does not start it.
func New(t testing.TB, hosts int, config ...string) *Cluster {
	t.Helper()
	c := &Cluster{Cluster: programs.NewCluster(t, hosts, config...)}
	if c.Arbitrator != nil {
		adoptArbitrator(c.Arbitrator)
	}
	for _, h := range c.Hosts {
		c.adopt(h)
	}
	return c
}

// Start starts all machines, and waits as programs.Cluster.Start does. It returns c.
func (c *Cluster) Start() *Cluster {
	c.T.Helper()
	c.Cluster.Start()
	return c
}

// AddHost configures another data host. It neither starts the host nor runs CREATE DNODE.
func (c *Cluster) AddHost() *programs.Process {
	c.T.Helper()
	h := c.Cluster.AddHost()
	c.adopt(h)
	return h
}

// Services returns the components of Hosts[i], which must serve. A restart replaces them.
func (c *Cluster) Services(i int) *node.Services { return c.services[i].Load() }

// adopt makes h run in this process.
func (c *Cluster) adopt(h *programs.Process) {
	services := new(atomic.Pointer[node.Services])
	c.services = append(c.services, services)
	h.InProcess = func(ctx context.Context, out io.Writer) error { return runHost(ctx, h, out, services.Store) }
	h.BeforeStop = func() error { return checkInvariants(services.Load()) }
}

// runHost runs a data host until ctx ends. It passes the host's services to built.
func runHost(ctx context.Context, h *programs.Process, out io.Writer, built func(*node.Services)) error {
	config, err := readConfig(h.Conf)
	if err != nil {
		return err
	}
	secrets, err := keyfile.ReadSecrets(config)
	if err != nil {
		return err
	}
	err = node.Run(ctx, node.Config{
		Config: config, Secrets: secrets, ConfigDir: h.Dir, Ready: func() {}, Built: built,
		BackupSocket:    filepath.Join(h.Dir, "backup.sock"), // without one, a schedule would run the test binary as tnode
		ShutdownTimeout: wait.Limit,                          // no exit frees the ports and files of a host that gives up
		WALSegmentBytes: walSegmentBytes,
	}, slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: config.LogLevel()})))
	if err != nil {
		return err
	}
	return programs.AwaitReleased(config.DataDir,
		config.Listen(config.ServerPort), config.Listen(config.HTTPPort), config.Listen(config.GossipPort))
}

// checkInvariants checks the store and the catalog of each replica that a host has open. s is nil if the
// host has not got that far.
func checkInvariants(s *node.Services) error {
	if s == nil {
		return nil
	}
	for _, v := range s.Cluster.Vnodes() {
		if err := v.CheckInvariants(); err != nil {
			return fmt.Errorf("vgroup %d violates an invariant: %w", v.Group(), err)
		}
	}
	return nil
}

func readConfig(path string) (conf.Config, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return conf.Config{}, err
	}
	config, _, err := node.ParseConfig(path, bytes.NewReader(text))
	return config, err
}

// adoptArbitrator makes a run in this process.
func adoptArbitrator(a *programs.Process) {
	a.InProcess = func(ctx context.Context, out io.Writer) error {
		for {
			err := runArbitrator(ctx, a, out)
			reinitialized := errors.Is(err, arbitrator.ErrReinitialized)
			if err != nil && !reinitialized {
				return err
			}
			if err := programs.AwaitReleased(filepath.Join(a.Dir, "data"), a.Peer, a.HTTP); err != nil || !reinitialized {
				return err
			}
		}
	}
}

// runArbitrator runs an arbitrator until ctx ends. It sends no alerts, and its only flag is --enrol-key.
func runArbitrator(ctx context.Context, a *programs.Process, out io.Writer) (err error) {
	var key peer.Secret
	if i := slices.Index(a.Args, "--enrol-key"); i >= 0 {
		if key, err = keyfile.Read(a.Args[i+1]); err != nil {
			return err
		}
	}
	log := slog.New(slog.NewTextHandler(out, nil))
	options := arbitrator.StoreOptions()
	options.SegmentBytes = walSegmentBytes
	store, err := arbitrator.OpenDir(ctx, filepath.Join(a.Dir, "data"), options, nil, log)
	if err != nil {
		return fmt.Errorf("open the votes: %w", err)
	}
	l, err := network.Listen("tcp", a.Peer)
	if err != nil {
		return errors.Join(err, store.Log().Close())
	}
	statusListener, err := network.Listen("tcp", a.HTTP)
	if err != nil {
		return errors.Join(err, l.Close(), store.Log().Close())
	}
	store.RequireKey(key)
	server := arbitrator.NewServer(store, store.Records(), a.Peer, log)
	status := &httptest.Server{Listener: statusListener, Config: &http.Server{Handler: server.Handler()}}
	status.Start()
	defer status.Close()
	return server.Run(ctx, l)
}
