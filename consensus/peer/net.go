package peer

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/connlimit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/network"
)

// This file has the Net and its exported methods. A Net has one link per remote data directory
// (link.go), and a link has one current connection per class (conn.go). Net.mu guards all links.
// Connections are collected under it and closed after it is released. A lineage is the start
// history by which peers detect a stale data directory (lineage.go, and R42 in
// docs/internals/quorum.md).

// Limits and timeouts of a Net.
const (
	handshakeTimeout   = 5 * time.Second
	dialTimeout        = time.Second            // for a data host; an arbitrator may be distant and gets longer
	maxHandshakes      = 256                    // accepted connections in the handshake; a new one evicts another
	maxUnauthConns     = 64                     // unauthenticated connections; a new one evicts another
	unauthLifetime     = 60 * time.Second       // lifetime of an unauthenticated connection
	maxIntroducedConns = 16                     // connections of unknown clusters that proved no admission key; a new one evicts another
	maxHosts           = 64                     // connected directories per cluster
	reservedHosts      = 4                      // directories per cluster that are admitted even beyond MaxConns
	warnInterval       = 10 * time.Second       // minimum interval between log lines about failed incoming connections
	flushTimeout       = 100 * time.Millisecond // time to flush queued messages, such as KindGoodbye, at shutdown
)

// classCalls is the class of the connection for calls. It is internal to the transport and carries
// no messages.
const classCalls Class = 2

// A Net manages the connections of one process. A host keeps three connections to each data host
// passed to SetPeers, one of each class: Beats for votes and heartbeats, Bulk for Raft appends, and
// one for calls (RPCs). An arbitrator only accepts connections. The methods are safe for
// concurrent use.
//
// Of two hosts, the one with the smaller UUID dials. The other also dials if no connection arrives
// within 300 ms, so one working direction is enough. A new connection replaces an older one of the
// same class.
type Net struct {
	cfg     Config
	key     *ecdh.PrivateKey // cfg.Key
	uuid    id.UUID          // the local directory, derived from key
	log     *slog.Logger
	methods map[string]method // call handlers by name; fixed before Run
	queued  atomic.Int64      // estimated bytes queued on all connections
	kick    loop.Waker        // signals that a link needs its goroutine
	// handshaking limits the connections in the handshake, unauth those of unauthenticated peers, and introduced
	// those of maxIntroducedConns. Connections from the busiest address, and silent ones, are evicted first.
	handshaking, unauth, introduced *connlimit.Limiter
	wg                              sync.WaitGroup // all goroutines started by Run

	// Never call a callback or do I/O with mu held.
	mu struct {
		sync.Mutex
		self        Identity
		lineage     Lineage
		sequence    uint64   // durable WAL sequence number, from AnnounceSequence
		alerting    Alerting // from the last SetAlerting
		peers       []Peer   // from the last SetPeers
		links       map[linkKey]*link
		handshaking map[net.Conn]struct{} // connections in the handshake, for stop to close
		accepted    int                   // incoming connections of all links, counted against MaxConns
		unauth      map[*conn]struct{}    // connections of unauthenticated peers, which have no link
		stopped     bool
		warnLimited struct {
			last    time.Time // when a rate-limited warning was last logged
			skipped int       // warnings suppressed since then
		}
	}
}

// linkKey identifies a remote data directory.
type linkKey struct {
	cluster id.Cluster
	uuid    id.UUID
}

// method is a registered handler. Exactly one field is set.
type method struct {
	members Handler     // serves only a Member
	all     OpenHandler // also serves a Stranger and a Client
}

// NewNet returns a Net that neither listens nor dials until Run.
func NewNet(cfg Config, self Identity, log *slog.Logger) *Net {
	cfg.MaxConns = cmp.Or(cfg.MaxConns, 4096)
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			var d network.Dialer
			return d.DialContext(ctx, "tcp", addr)
		}
	}

	n := &Net{cfg: cfg, key: cfg.Key.private(), uuid: cfg.Key.UUID(), log: log, methods: make(map[string]method), kick: loop.NewWaker()}
	n.handshaking, n.unauth = connlimit.New(maxHandshakes), connlimit.New(maxUnauthConns)
	n.introduced = connlimit.New(maxIntroducedConns)
	n.mu.handshaking = make(map[net.Conn]struct{})

	n.mu.lineage = cfg.Lineage
	if cfg.Lineage.Boot == 0 {
		var nonce [8]byte
		rand.Read(nonce[:]) // never fails (crypto/rand, Go 1.24)
		n.mu.lineage = cfg.Lineage.Next(binary.LittleEndian.Uint64(nonce[:]), 0)
	}
	n.mu.self, n.mu.links, n.mu.unauth = self, make(map[linkKey]*link), make(map[*conn]struct{})
	return n
}

// isArbitrator reports whether this process is an arbitrator rather than a data host.
func (n *Net) isArbitrator() bool { return n.cfg.Keys != nil }

// Run accepts connections on l and dials the peers until ctx ends. It closes l, and waits for all
// its goroutines before it returns. Run may be called only once.
func (n *Net) Run(ctx context.Context, l net.Listener) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	n.wg.Go(func() { stop(n.accept(ctx, l)) })
	n.kick.Wake()

	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-n.kick:
			n.startLinks(ctx)
		}
	}

	l.Close()
	n.stop()
	n.wg.Wait()
	return context.Cause(ctx)
}

// stop rejects new connections and closes the existing ones, once their queues are written or
// flushTimeout has passed.
func (n *Net) stop() {
	n.mu.Lock()
	n.mu.stopped = true
	handshaking := slices.Collect(maps.Keys(n.mu.handshaking))
	var serving []*conn
	for _, l := range n.mu.links {
		serving = append(serving, l.all()...)
	}
	serving = slices.AppendSeq(serving, maps.Keys(n.mu.unauth))
	n.mu.Unlock()

	for _, nc := range handshaking {
		nc.Close()
	}

	flushTimer := time.NewTimer(flushTimeout)
	defer flushTimer.Stop()
	for _, c := range serving {
		c.finish()
	}
	for _, c := range serving {
		select {
		case <-c.done:
			continue
		case <-flushTimer.C:
			flushTimer.Reset(0) // the deadline has passed for the remaining connections too
		}
		c.fail(errClosed)
	}
}

// startLinks starts a goroutine for every link that lacks one. It does nothing on an arbitrator.
func (n *Net) startLinks(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.mu.links {
		if !l.started && !n.isArbitrator() {
			l.started = true
			n.wg.Go(func() { l.run(ctx) })
		}
	}
}

// SetIdentity sets the identity after joining a cluster, or the secrets during a rotation. If the
// cluster or host ID changes, all connections are closed and the peers are redialled. Connections
// that were made with an older secret stay open only if they lead to a data host among the current
// peers, whose directory is authenticated. SetPeers must therefore be called first.
func (n *Net) SetIdentity(self Identity) {
	n.mu.Lock()
	var closing []*conn
	was := n.mu.self
	n.mu.self = self
	same := was.Cluster == self.Cluster && was.Host == self.Host
	if was != self {
		for _, l := range n.mu.links {
			isDataHost := l.peer != nil && !l.peer.Arbitrator
			for c := range l.served {
				revoked := !isDataHost && !n.authorizedLocked(&self, c)
				if !same || revoked {
					closing = append(closing, c)
				}
			}
			if same && l.peer != nil && l.peer.Arbitrator {
				l.renew = true // the arbitrator learns the current keys only from a handshake
				l.notice.Wake()
			}
		}
		n.syncLinksLocked()
	}
	n.mu.Unlock()

	n.kick.Wake()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// SetPeers sets the directories to keep connections to. It closes the connections to all others.
func (n *Net) SetPeers(peers []Peer) {
	n.mu.Lock()
	n.mu.peers = slices.Clone(peers)
	closing := n.syncLinksLocked()
	n.mu.Unlock()
	n.kick.Wake()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// Hint signals that directory u was just seen through another channel. If it is not connected, it
// is dialled without waiting for the backoff.
func (n *Net) Hint(u id.UUID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.mu.links[linkKey{n.mu.self.Cluster, u}]; l != nil && l.peer != nil {
		l.hint = true
		l.notice.Wake()
	}
}

// syncLinksLocked ensures that every peer has a link in the local cluster, and returns the connections
// of links that are no longer needed.
func (n *Net) syncLinksLocked() (closing []*conn) {
	if n.isArbitrator() {
		return nil // an arbitrator has no list of peers
	}

	wanted := make(map[linkKey]bool, len(n.mu.peers))
	for _, p := range n.mu.peers {
		if p.UUID.IsZero() || p.UUID == n.uuid {
			continue
		}
		key := linkKey{n.mu.self.Cluster, p.UUID}
		wanted[key] = true
		p.Addrs = slices.Clone(p.Addrs)
		l := n.linkLocked(key)
		l.peer = &p
		l.sendNameLocked()
		l.notice.Wake()
	}

	for key, l := range n.mu.links {
		if !wanted[key] {
			l.peer = nil
			closing = append(closing, l.all()...)
			l.notice.Wake()
		}
	}
	return closing
}

// linkLocked returns the link for key, creating it if necessary.
func (n *Net) linkLocked(key linkKey) *link {
	l := n.mu.links[key]
	if l == nil {
		l = &link{net: n, key: key, notice: loop.NewWaker(), served: make(map[*conn]struct{})}
		n.mu.links[key] = l
	}
	return l
}

// Send queues messages for a directory of the local cluster. It never blocks. If there is no
// connection or the queue is full, it drops all of msgs and returns false; the sender resends them.
// The caller must not modify the messages afterwards.
func (n *Net) Send(to id.UUID, class Class, msgs []Message) bool {
	n.mu.Lock()
	c := n.connLocked(linkKey{n.mu.self.Cluster, to}, class)
	n.mu.Unlock()
	return c != nil && c.push(msgs)
}

// SendTo is Send for an arbitrator, which serves many clusters.
func (n *Net) SendTo(cluster id.Cluster, to id.UUID, class Class, msgs []Message) bool {
	n.mu.Lock()
	c := n.connLocked(linkKey{cluster, to}, class)
	n.mu.Unlock()
	return c != nil && c.push(msgs)
}

func (n *Net) connLocked(key linkKey, class Class) *conn {
	if l := n.mu.links[key]; l != nil {
		return l.conns[class]
	}
	return nil
}

// MarkStale marks this directory as stale in future handshakes, so that all peers reject it, and
// closes the existing connections.
func (n *Net) MarkStale() {
	n.mu.Lock()
	n.mu.lineage.Stale = true
	var closing []*conn
	for _, l := range n.mu.links {
		closing = append(closing, l.all()...)
	}
	n.mu.Unlock()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// lineageExchange returns the parameters for the last phase of a handshake.
func (n *Net) lineageExchange() lineageExchange {
	n.mu.Lock()
	defer n.mu.Unlock()
	return lineageExchange{n.mu.lineage, n.verifyLineage}
}

// AnnounceSequence sends the durable WAL sequence number to every connected directory, and to each
// one that connects later (R42).
func (n *Net) AnnounceSequence(sequence uint64) {
	n.mu.Lock()
	n.mu.sequence = sequence
	var beats []*conn
	for _, l := range n.mu.links {
		if c := l.conns[Beats]; c != nil {
			beats = append(beats, c)
		}
	}
	n.mu.Unlock()

	for _, c := range beats {
		c.queueControl(control{kind: frameSequence, id: sequence})
	}
}

// Close closes the connections to a remote directory. The directory may reconnect.
func (n *Net) Close(r Remote) {
	n.mu.Lock()
	var closing []*conn
	if l := n.mu.links[linkKey{r.Cluster, r.UUID}]; l != nil {
		closing = l.all()
	}
	n.mu.Unlock()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// Handle registers a method that only a Member may call. It must be called before Run.
func (n *Net) Handle(name string, h Handler) { n.methods[name] = method{members: h} }

// HandleAll registers a method that a Stranger or a Client may also call. It must be called before Run.
func (n *Net) HandleAll(name string, h OpenHandler) { n.methods[name] = method{all: h} }

// Methods returns the sorted names of all registered methods.
func (n *Net) Methods() []string { return slices.Sorted(maps.Keys(n.methods)) }

// Call invokes a method on a directory of the local cluster and waits for the response. It returns
// ErrUnreachable at once if there is no connection.
func (n *Net) Call(ctx context.Context, to id.UUID, name string, req []byte) ([]byte, error) {
	n.mu.Lock()
	c := n.connLocked(linkKey{n.mu.self.Cluster, to}, classCalls)
	n.mu.Unlock()
	if c == nil {
		return nil, fmt.Errorf("call %s: %w", name, ErrUnreachable)
	}
	return c.do(ctx, name, req)
}

// CallAddr invokes a method on the process at addr, as an unauthenticated peer and over a
// dedicated connection. It needs neither Run nor a cluster. If key is not zero, both sides must
// prove it as the admission key.
func (n *Net) CallAddr(ctx context.Context, addr string, key Secret, name string, req []byte) ([]byte, error) {
	return n.CallPinned(ctx, addr, id.UUID{}, key, name, req)
}

// CallPinned is like CallAddr, but sends the request only to a peer that proves that it is the
// directory pin. The zero pin accepts any peer.
func (n *Net) CallPinned(ctx context.Context, addr string, pin id.UUID, key Secret, name string, req []byte) ([]byte, error) {
	body, _, err := n.callOnce(ctx, addr, Identity{}, Peer{UUID: pin, AdmissionKey: key}, name, req)
	return body, err
}

// Lookup is CallAddr for CallLookup. It also returns the directory that has responded, as the handshake
// has proved it. It returns ErrTooLarge for a response that no honest peer would send.
func (n *Net) Lookup(ctx context.Context, addr string, key Secret, req []byte) (body []byte, by id.UUID, _ error) {
	body, by, err := n.callOnce(ctx, addr, Identity{}, Peer{AdmissionKey: key}, CallLookup, req)
	if len(body) > maxLookupBytes {
		return nil, id.UUID{}, fmt.Errorf("%s: call %s: %w", addr, CallLookup, ErrTooLarge)
	}
	return body, by, err
}

// maxLookupBytes has room for the endpoints of all hosts of a cluster, and for the other fields.
const maxLookupBytes = 2 * maxHosts * maxAddr

// callOnce runs one call over a dedicated connection, and returns the response and its sender.
func (n *Net) callOnce(ctx context.Context, addr string, self Identity, p Peer, name string, req []byte) ([]byte, id.UUID, error) {
	c, err := n.dial(ctx, addr, classCalls, self, p)
	if err != nil {
		return nil, id.UUID{}, fmt.Errorf("call %s: %w: %w", name, ErrUnreachable, err) // err includes addr
	}

	var serving sync.WaitGroup
	serving.Go(func() { _ = c.serve() })
	defer serving.Wait()
	defer c.fail(errClosed)

	body, err := c.do(ctx, name, req)
	if err != nil {
		return nil, id.UUID{}, fmt.Errorf("%s: %w", addr, err)
	}
	return body, c.remote.UUID, nil
}

// Links returns the state of all links, ordered by cluster and UUID.
func (n *Net) Links() []Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := make([]Link, 0, len(n.mu.links))
	for _, l := range n.mu.links {
		out = append(out, l.statusLocked())
	}
	slices.SortFunc(out, func(a, b Link) int {
		return cmp.Or(cmp.Compare(a.Remote.Cluster, b.Remote.Cluster), slices.Compare(a.Remote.UUID[:], b.Remote.UUID[:]))
	})
	return out
}
