// Package gossip uses serf and memberlist to learn which hosts of a cluster are alive
// and where they are. The results are only hints, which keep the status current and speed up
// reconnection. They never determine cluster membership or anything else that affects correctness.
// A process at a gossiped address must still authenticate in the handshake of consensus/peer.
package gossip

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Config configures a Gossip. It must not change after New.
type Config struct {
	Cluster  id.Cluster
	UUID     id.UUID
	Dnode    id.Host
	EndPoint string // the endpoint that other hosts dial: fqdn:serverPort
	// Start counts the starts on this data directory, so that updates from an earlier start can
	// be ignored. Nonce distinguishes two starts with the same count.
	Start, Nonce uint64
	Key          Key // hosts with different keys cannot gossip with each other
	// Changed, if not nil, is called by Run whenever the state of a host changes. It must not
	// block.
	Changed func()
}

// Check returns an error that lists all problems in c.
func (c Config) Check() error {
	var errs []error
	if c.Cluster == 0 || c.Dnode == 0 || c.UUID.IsZero() {
		errs = append(errs, errors.New("gossip: this host has not joined a cluster yet"))
	}
	if _, _, err := net.SplitHostPort(c.EndPoint); err != nil || len(c.EndPoint) > maxEndPointBytes {
		errs = append(errs, fmt.Errorf("gossip: endpoint %q is not host:port", c.EndPoint))
	}
	if c.Key == (Key{}) {
		errs = append(errs, errors.New("gossip: no key"))
	}
	return errors.Join(errs...)
}

// A Key encrypts and authenticates gossip.
type Key [32]byte

// String hides the key.
func (Key) String() string { return "(key)" }

// DeriveKey derives a gossip key from the cluster's secret, for hosts without a configured key.
func DeriveKey(secret [32]byte) Key { return Key(mac(secret, "tarbitrator gossip key 1")) }

// Fingerprint returns a fingerprint of k, with which hosts can compare keys without revealing them.
func (k Key) Fingerprint() string {
	sum := mac(k, "tarbitrator gossip key print 1")
	return hex.EncodeToString(sum[:8])
}

func mac(key [32]byte, label string) [32]byte {
	h := hmac.New(sha256.New, key[:])
	h.Write([]byte(label))
	return [32]byte(h.Sum(nil))
}

// Timing for two to four hosts on one network. A killed host is detected within about a second:
// it misses a probe, misses the fallback probe, and is suspected for three intervals. A frozen or
// busy host that was declared dead refutes that when it resumes.
const (
	probeInterval    = 250 * time.Millisecond
	probeTimeout     = 125 * time.Millisecond
	suspectRounds    = 3
	streamTimeout    = time.Second // timeout for one exchange over TCP
	pushPullInterval = 15 * time.Second
	memberRetention  = 30 * time.Second // retention of a member that has failed or left
	// An update is sent four times: once per gossipInterval, and with each probe and its response. A leaving
	// host waits for all four, so that a lost packet or a busy machine does not make a clean shutdown look
	// like a crash. The library's ticker wakes an idle host once per gossipInterval, even without updates.
	gossipInterval = 100 * time.Millisecond
	leaveTimeout   = 500 * time.Millisecond // timeout for each step of leaving
)

// Gossip is this host's member of the gossip pool. Create it with New and start it with Run.
type Gossip struct {
	cfg   Config
	keys  *memberlist.Keyring // safe for concurrent use
	ports *Ports
	log   *slog.Logger

	lookup func(ctx context.Context, network, name string) ([]netip.Addr, error) // resolves host names
	dial   func(ctx context.Context, network, address string) (net.Conn, error)  // only to find a route

	hosts    atomic.Pointer[map[id.UUID]Host] // copy-on-write
	expected atomic.Pointer[[]ExpectedHost]   // the argument of the last SetExpected
	wake     loop.Waker                       // SetExpected was called

	// ---- owned by Run ----
	table     hostTable
	scheduler joinScheduler
}

// New returns a Gossip that uses ports. Run closes the ports.
func New(cfg Config, ports *Ports, log *slog.Logger) (*Gossip, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	keys, err := memberlist.NewKeyring(nil, cfg.Key[:])
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g := &Gossip{cfg: cfg, keys: keys, ports: ports, log: log, lookup: net.DefaultResolver.LookupNetIP, wake: loop.NewWaker()}
	g.dial = new(network.Dialer).DialContext
	g.expected.Store(new([]ExpectedHost))
	g.table = newHostTable(cfg.UUID)
	g.scheduler = newJoinScheduler()
	g.publish()
	return g, nil
}

// UseKeys changes the keys at run time. Outgoing gossip is encrypted with newest. Incoming gossip
// may use newest or any of others.
func (g *Gossip) UseKeys(newest Key, others ...Key) error {
	valid := append(others, newest)
	for _, k := range valid {
		if err := g.keys.AddKey(k[:]); err != nil {
			return fmt.Errorf("gossip: %w", err)
		}
	}
	if err := g.keys.UseKey(newest[:]); err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	for _, old := range slices.Clone(g.keys.GetKeys()) { // RemoveKey modifies the original
		if !slices.Contains(valid, Key(old)) {
			if err := g.keys.RemoveKey(old); err != nil {
				return fmt.Errorf("gossip: %w", err)
			}
		}
	}
	return nil
}

// Host is the last gossiped state of another host.
type Host struct {
	UUID     id.UUID
	Dnode    id.Host
	EndPoint string // its advertised endpoint
	Start    uint64 // see Config.Start
	State    State
	Since    time.Time // when State was observed
}

// State is the liveness of a host according to gossip.
type State uint8

// The states of a host.
const (
	Unknown State = iota // never seen
	Alive
	Silent // stopped responding: killed, frozen or unreachable
	Left   // announced its shutdown
)

// String returns the name of the state in lower case.
func (s State) String() string { return [...]string{"unknown", "alive", "silent", "left"}[s] }

// Host returns the state of the host whose data directory has UUID u, or the zero Host if it is
// unknown.
func (g *Gossip) Host(u id.UUID) Host { return (*g.hosts.Load())[u] }

func (g *Gossip) publish() {
	hosts := maps.Clone(g.table.hosts)
	g.hosts.Store(&hosts)
}

// ExpectedHost is a host that is expected to take part in gossip.
type ExpectedHost struct {
	UUID      id.UUID
	Dnode     id.Host
	Connected bool // the transport is connected to it, so silence indicates a gossip problem
	// Addrs lists its possible gossip addresses as host:port, the most likely first.
	Addrs []string
}

// SetExpected replaces the list of expected hosts.
func (g *Gossip) SetExpected(list []ExpectedHost) {
	g.expected.Store(&list)
	g.wake.Wake()
}

// Run gossips until ctx ends, and then announces that this host is leaving. It first waits until
// the host's own name resolves, because after a power failure a host may start before its name
// server. It returns early only if gossip cannot start. The goroutines of serf and memberlist exit
// within one probe interval after it returns.
func (g *Gossip) Run(ctx context.Context) error {
	defer g.ports.Close()
	at := g.awaitAddress(ctx)
	if ctx.Err() != nil {
		return nil
	}
	// Dials outlive ctx, so that a join in progress can find the hosts to notify of the leave.
	dials, cancelDials := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelDials()
	t := newTransport(dials, g.ports, at)
	defer t.close()
	events := make(chan serf.Event, 64) // serf blocks while it is full
	s, err := serf.Create(g.serfConfig(t, events))
	if err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	t.serve()
	g.log.Debug("gossip started", "addr", at)
	var joins sync.WaitGroup
	g.eventLoop(ctx, s, t, events, &joins)

	left := make(chan error, 1)
	go func() {
		timeout := time.AfterFunc(leaveTimeout, cancelDials)
		joins.Wait()
		timeout.Stop()
		left <- errors.Join(s.Leave(), s.Shutdown())
	}()
	for {
		select {
		case <-events: // discard events, so that serf does not block
		case err := <-left:
			if err != nil {
				g.log.Debug("gossip shutdown failed", "err", err)
			}
			return nil
		}
	}
}

// serfConfig returns the configuration for serf. Each start of a host uses a new member name, so
// that stale state about an earlier start cannot conflict with it.
func (g *Gossip) serfConfig(t memberlist.Transport, events chan<- serf.Event) *serf.Config {
	m := memberlist.DefaultLANConfig()
	m.Transport, m.Keyring = t, g.keys
	m.Label = fmt.Sprintf("tarbitrator/%d", g.cfg.Cluster)
	m.ProbeInterval, m.ProbeTimeout, m.SuspicionMult = probeInterval, probeTimeout, suspectRounds
	m.SuspicionMaxTimeoutMult = 1 // there are too few hosts to confirm a suspicion
	m.GossipInterval = gossipInterval
	m.TCPTimeout, m.PushPullInterval, m.GossipToTheDeadTime = streamTimeout, pushPullInterval, memberRetention
	m.EnableCompression = false // messages are only tens of bytes long

	c := serf.DefaultConfig()
	c.NodeName = fmt.Sprintf("%d-%s-%016x", g.cfg.Dnode, g.cfg.UUID.Short(), g.cfg.Nonce)
	c.Tags = encodeTags(g.cfg)
	c.EventCh, c.MemberlistConfig = events, m
	c.Merge = &mergeDelegate{cluster: g.cfg.Cluster}
	c.Logger = libraryLog(g.log)
	m.Logger = c.Logger
	c.BroadcastTimeout, c.LeavePropagateDelay = leaveTimeout, 0
	// Reconnection is left to the joinScheduler, which has the current addresses.
	c.ReconnectInterval, c.ReconnectTimeout, c.TombstoneTimeout = time.Hour, memberRetention, memberRetention
	c.EventBuffer, c.QueryBuffer = 1, 1 // user events and queries are not used
	c.DisableCoordinates, c.EnableNameConflictResolution = true, false
	return c
}

// eventLoop records events in the host table and looks for missing hosts until ctx ends. A join may
// still be in progress when it returns; the caller waits for joins.
func (g *Gossip) eventLoop(ctx context.Context, s *serf.Serf, t *transport, events <-chan serf.Event, joins *sync.WaitGroup) {
	joined := make(chan struct{}, 1)
	joining := false
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case e := <-events:
			g.handleEvent(e)
		case <-g.wake:
			g.scheduler.setExpected(time.Now(), *g.expected.Load())
		case <-joined:
			joining = false
		case <-timer.C:
		}

		now := time.Now()
		g.logBlockages(now)

		// A join waits for the network, so it runs beside the loop. Only one runs at a time, so the send to joined
		// never blocks.
		if !joining {
			if addrs := g.scheduler.addrsToJoin(now, g.table.alive); len(addrs) > 0 {
				joining = true
				joins.Go(func() {
					join(ctx, s, t, addrs)
					joined <- struct{}{}
				})
			}
		}
		timer.Reset(g.scheduler.nextDelay(now))
	}
}

// handleEvent records a member event in the host table and publishes any change.
func (g *Gossip) handleEvent(e serf.Event) {
	m, ok := e.(serf.MemberEvent)
	if !ok {
		return
	}
	changed := false
	for i := range m.Members {
		host, ok := g.hostFromMember(&m.Members[i], m.Type)
		if !ok || !g.table.update(host) {
			continue
		}
		changed = true
		g.log.Info("gossip state changed", "host", host.Dnode, "state", host.State, "end_point", host.EndPoint, "start", host.Start)
	}
	if changed {
		g.publish()
		if g.cfg.Changed != nil {
			g.cfg.Changed()
		}
	}
}

// hostFromMember converts a member in an event to a Host. It returns false if the event should be ignored.
func (g *Gossip) hostFromMember(m *serf.Member, event serf.EventType) (Host, bool) {
	host, err := parseTags(m.Tags, g.cfg.Cluster)
	if err != nil {
		return Host{}, false // mergeDelegate has already rejected it with an error
	}
	host.Since = time.Now()
	switch event {
	case serf.EventMemberJoin, serf.EventMemberUpdate:
		host.State = Alive
	case serf.EventMemberFailed:
		host.State = Silent
	case serf.EventMemberLeave:
		host.State = Left
	default:
		return Host{}, false // reaped: its departure is already recorded
	}
	return host, true
}

// logBlockages logs once when gossip with a connected host stays blocked, and once when it recovers.
func (g *Gossip) logBlockages(now time.Time) {
	for _, b := range g.scheduler.blocked(now, g.table.alive) {
		if b.recovered {
			g.log.Info("gossip with host restored", "host", b.host.Dnode)
			continue
		}
		g.log.Warn("gossip cannot reach a connected host, which only delays host status updates; open gossipPort for TCP and UDP",
			"host", b.host.Dnode, "tried", b.host.Addrs)
	}
}

// libraryLog returns the logger for serf and memberlist. Their errors are routine effects of
// unauthenticated traffic and dead hosts, and Gossip itself logs everything that operators need.
// Their output is therefore logged at debug level. Otherwise it costs nothing, because a
// log.Logger that discards its output does not format it.
func libraryLog(to *slog.Logger) *log.Logger {
	if !to.Enabled(context.Background(), slog.LevelDebug) {
		return log.New(io.Discard, "", 0)
	}
	return log.New(logWriter{loglimit.New(to)}, "", 0)
}

// maxLineBytes bounds a line, which may quote an unauthenticated packet.
const maxLineBytes = 512

// logWriter is an io.Writer that logs each line as a debug record.
type logWriter struct{ to *slog.Logger }

// Write logs b, which log.Logger passes as one line.
func (l logWriter) Write(b []byte) (int, error) {
	l.to.Debug("gossip library", "text", printable.Line(strings.TrimSpace(string(b)), maxLineBytes))
	return len(b), nil
}
