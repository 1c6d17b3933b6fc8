package peer

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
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
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// The bounds of a Net.
const (
	handshakeWithin = 5 * time.Second
	dialWithin      = time.Second            // of a data host, which may have another address; an arbitrator may be as far away as its caller's patience lasts
	maxUnproved     = 256                    // accepted connections in the handshake; for one more, another makes room
	maxGuests       = 64                     // guest connections; likewise
	guestLife       = 60 * time.Second       // of a guest connection
	strangersPart   = 4                      // the part of an arbitrator's connections that clusters which it does not know may take
	maxHosts        = 64                     // directories of one cluster with connections to an arbitrator
	sureHosts       = 4                      // of those, the ones that other clusters can't keep out
	noiseEvery      = 10 * time.Second       // between log lines about strangers
	lastWordsWithin = 100 * time.Millisecond // to write what is queued when a Net stops: a goodbye
)

// classCalls is the class of the connection for calls. It is the transport's own:
// no message travels on it.
const classCalls Class = 2

// Net keeps the connections of one process: to every peer of SetPeers one for
// Beats, one for Bulk and one for calls; an arbitrator has only those that
// hosts make. All methods may be called from any goroutine.
//
// Of two hosts the one with the smaller UUID dials; the other does too if
// nothing came within 300 ms, so that one good direction is enough. When two
// connections of one class exist, the newer one stays.
type Net struct {
	cfg     Config
	key     *ecdh.PrivateKey // cfg.Key
	uuid    id.UUID          // of the own directory, which follows from it
	log     *slog.Logger
	methods map[string]method // fixed before Run
	queued  atomic.Int64      // bytes that wait to be written, estimated, on all connections
	kick    loop.Bell         // a link has no goroutine yet
	// Peers that have proved nothing: in the handshake, and guests. Those who are silent, and
	// those from where most come, make room for the others.
	unproved, guests *connlimit.Limiter
	wg               sync.WaitGroup // everything that Run started

	// Never call a callback or do I/O with mu held.
	mu struct {
		sync.Mutex
		self     Identity
		lineage  Lineage
		sequence uint64 // last told; zero: none
		peers    []Peer // of the last SetPeers
		links    map[linkKey]*link
		unproved map[net.Conn]struct{}
		accepted int
		guests   map[*conn]struct{}
		stopped  bool
		noise    struct {
			last    time.Time
			skipped int
		}
	}
}

type linkKey struct {
	cluster id.Cluster
	uuid    id.UUID
}

// method is one call that others may make: one of both is set.
type method struct {
	members Handler
	all     OpenHandler
}

// NewNet returns a Net that neither listens nor dials until Run.
func NewNet(cfg Config, self Identity, log *slog.Logger) *Net {
	cfg.MaxConns = cmp.Or(cfg.MaxConns, 4096)
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", addr)
		}
	}
	n := &Net{cfg: cfg, key: cfg.Key.private(), uuid: cfg.Key.UUID(), log: log, methods: make(map[string]method), kick: loop.NewBell()}
	n.unproved, n.guests = connlimit.New(maxUnproved), connlimit.New(maxGuests)
	n.mu.unproved = make(map[net.Conn]struct{})
	n.mu.lineage = cfg.Lineage
	if cfg.Lineage.Boot == 0 {
		var nonce [8]byte
		rand.Read(nonce[:]) // never fails (crypto/rand, Go 1.24)
		n.mu.lineage = cfg.Lineage.Next(binary.LittleEndian.Uint64(nonce[:]), 0)
	}
	n.mu.self, n.mu.links, n.mu.guests = self, make(map[linkKey]*link), make(map[*conn]struct{})
	return n
}

// Run accepts connections of l and dials the peers until ctx ends. It closes l.
// When it returns, everything it started has returned too. A Net runs once.
func (n *Net) Run(ctx context.Context, l net.Listener) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	n.wg.Go(func() { stop(n.accept(ctx, l)) })
	n.kick.Ring()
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

// stop lets no further connection in and ends those there are, once what is
// queued is written or had time to be.
func (n *Net) stop() {
	n.mu.Lock()
	n.mu.stopped = true
	unproved := slices.Collect(maps.Keys(n.mu.unproved))
	var serving []*conn
	for _, l := range n.mu.links {
		serving = append(serving, l.all()...)
	}
	serving = slices.AppendSeq(serving, maps.Keys(n.mu.guests))
	n.mu.Unlock()
	for _, nc := range unproved {
		nc.Close()
	}
	lastWords := time.NewTimer(lastWordsWithin)
	defer lastWords.Stop()
	for _, c := range serving {
		c.finish()
	}
	for _, c := range serving {
		select {
		case <-c.done:
			continue
		case <-lastWords.C:
			lastWords.Reset(0) // the others have had their time, too
		}
		c.fail(errClosed)
	}
}

// startLinks gives every link that lacks one its goroutine.
func (n *Net) startLinks(ctx context.Context) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.mu.links {
		if !l.started && n.cfg.Keys == nil {
			l.started = true
			n.wg.Go(func() { l.run(ctx) })
		}
	}
}

// SetIdentity makes a guest a member, or gives a member other secrets. Connections
// made as somebody else are closed, and the peers are dialled again. Connections that were
// made with another secret than the newest stay if they lead to a peer, which has proved
// its directory; all others end. So SetPeers comes first.
func (n *Net) SetIdentity(self Identity) {
	n.mu.Lock()
	var closing []*conn
	was := n.mu.self
	n.mu.self = self
	same := was.Cluster == self.Cluster && was.Host == self.Host
	if was != self {
		for _, l := range n.mu.links {
			for c := range l.served {
				if !same || l.peer == nil && !n.provedLocked(&self, c) {
					closing = append(closing, c)
				}
			}
			if same && l.peer != nil && l.peer.Arbitrator {
				l.renew = true // only a new connection tells it the keys that are valid now
				l.notice.Ring()
			}
		}
		n.wantLocked()
	}
	n.mu.Unlock()
	n.kick.Ring()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// SetPeers says which directories to keep connections to. Those no longer named
// are closed.
func (n *Net) SetPeers(peers []Peer) {
	n.mu.Lock()
	n.mu.peers = slices.Clone(peers)
	closing := n.wantLocked()
	n.mu.Unlock()
	n.kick.Ring()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// Hint says that a directory has just been heard elsewhere: one that is not
// connected is dialled now, not when its back-off is over.
func (n *Net) Hint(u id.UUID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.mu.links[linkKey{n.mu.self.Cluster, u}]; l != nil && l.peer != nil {
		l.hint = true
		l.notice.Ring()
	}
}

// wantLocked gives every peer a link under the own cluster, and returns the
// connections of links that nobody wants any more.
func (n *Net) wantLocked() (closing []*conn) {
	if n.cfg.Keys != nil {
		return nil // an arbitrator takes who comes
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
		l.notice.Ring()
	}
	for key, l := range n.mu.links {
		if !wanted[key] {
			l.peer = nil
			closing = append(closing, l.all()...)
			l.notice.Ring()
		}
	}
	return closing
}

// linkLocked returns the link called key, making it if need be.
func (n *Net) linkLocked(key linkKey) *link {
	l := n.mu.links[key]
	if l == nil {
		l = &link{net: n, key: key, notice: loop.NewBell(), served: make(map[*conn]struct{})}
		n.mu.links[key] = l
	}
	return l
}

// Send queues messages to a directory of the own cluster. It never blocks. False:
// not connected, or the queue is full, and all of them are dropped; Raft and the
// feeder repeat themselves. The messages must not change any more.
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

// MarkOldCopy makes this directory say of itself that it is an old copy, so that
// nobody lets it in any more. Connections that exist are closed.
func (n *Net) MarkOldCopy() {
	n.mu.Lock()
	n.mu.lineage.OldCopy = true
	var closing []*conn
	for _, l := range n.mu.links {
		closing = append(closing, l.all()...)
	}
	n.mu.Unlock()
	for _, c := range closing {
		c.fail(errClosed)
	}
}

// admission returns what handshakes end with.
func (n *Net) admission() admission {
	n.mu.Lock()
	defer n.mu.Unlock()
	return admission{n.mu.lineage, n.verifyLineage}
}

// TellSequence tells every directory that is connected, and each that connects
// later, how far this one's log has come, durably (R42).
func (n *Net) TellSequence(sequence uint64) {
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

// Close ends the connections that a remote directory has made with this Net.
// It may connect again.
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

// Handle registers a method that members may call. It must be called before Run.
func (n *Net) Handle(name string, h Handler) { n.methods[name] = method{members: h} }

// HandleAll registers a method that guests may call, too. It must be called before
// Run.
func (n *Net) HandleAll(name string, h OpenHandler) { n.methods[name] = method{all: h} }

// Call runs a method on a directory of the own cluster and waits for its
// answer. It does not wait for a connection.
func (n *Net) Call(ctx context.Context, to id.UUID, name string, req []byte) ([]byte, error) {
	n.mu.Lock()
	c := n.connLocked(linkKey{n.mu.self.Cluster, to}, classCalls)
	n.mu.Unlock()
	if c == nil {
		return nil, fmt.Errorf("call %s: %w", name, ErrUnreachable)
	}
	return c.do(ctx, name, req)
}

// CallAddr runs a method on whoever answers at addr, as a guest, over a
// connection of its own. It needs neither Run nor a cluster. Both sides prove
// key, the admission key, unless it is zero.
func (n *Net) CallAddr(ctx context.Context, addr string, key Secret, name string, req []byte) ([]byte, error) {
	return n.callOnce(ctx, addr, Identity{}, Peer{AdmissionKey: key}, name, req)
}

// callOnce runs one call over a connection of its own.
func (n *Net) callOnce(ctx context.Context, addr string, self Identity, p Peer, name string, req []byte) ([]byte, error) {
	c, err := n.dial(ctx, addr, classCalls, self, p)
	if err != nil {
		return nil, fmt.Errorf("call %s: %w: %w", name, ErrUnreachable, err) // err names addr
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = c.serve() })
	defer serving.Wait()
	defer c.fail(errClosed)
	body, err := c.do(ctx, name, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", addr, err)
	}
	return body, nil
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

// admission is the last part of a handshake: each side tells its lineage, verifies
// that of the other, and says whether it may pass (R42). It comes after the proofs, so that
// nobody without the cluster's secret can make one member refuse another.
type admission struct {
	own    Lineage
	verify func(Remote, Lineage) error // nil: everybody passes
}

// The bounds of what the other side may say here.
const (
	maxLineage = 10 + 1 + (MaxHistory+1)*(8+10)
	maxWhy     = 512
)

// copyError ends a handshake because one side is an old copy of its directory.
type copyError struct {
	by   Remote // who was refused, or has refused
	us   bool   // this side was refused, too or only
	why  string // what the other side says of this one; empty unless us
	them error  // what Verify says of the other side; nil: it may pass
}

func (e *copyError) Error() string {
	switch {
	case e.them == nil:
		return fmt.Sprintf("%s refuses this data directory: %s", e.by.UUID.Short(), e.why)
	case e.us:
		return fmt.Sprintf("%v; and it refuses this data directory: %s", e.them, e.why)
	}
	return e.them.Error()
}

func (e *copyError) Unwrap() error { return e.them }

// kind is the part of Error that stays the same from attempt to attempt.
func (e *copyError) kind() string {
	var clone *cloneError
	switch {
	case e.them == nil:
		return "it refuses this data directory as an old copy"
	case errors.As(e.them, &clone):
		return "a copy of its data directory answers there"
	}
	return "its data directory is an old copy"
}

// appendLineage appends the own lineage, as a frame.
func (a admission) appendLineage(b []byte, seal *sealer) []byte {
	b, start := begin(b, frameLineage)
	return seal.end(AppendLineage(b, &a.own), start)
}

// appendVerdict appends a frame: empty if the other side may pass.
func appendVerdict(b []byte, seal *sealer, refusal error) []byte {
	b, start := begin(b, frameVerdict)
	if refusal != nil {
		text := refusal.Error()
		b = append(b, text[:min(len(text), maxWhy)]...)
	}
	return seal.end(b, start)
}

// dial is the dialler's part. said is what it was about to say.
func (a admission) dial(rw io.ReadWriter, s *session, said []byte) error {
	refusal, err := a.verifyNext(rw, s)
	if err != nil {
		return err
	}
	said = appendVerdict(said, s.seal, refusal)
	if _, err := rw.Write(a.appendLineage(said, s.seal)); err != nil {
		return err
	}
	verdict, err := readVerdict(rw, s)
	if err != nil {
		return errors.Join(refused(s, refusal, ""), err)
	}
	return refused(s, refusal, verdict)
}

// accept is the acceptor's part, after it has sent its lineage.
func (a admission) accept(rw io.ReadWriter, s *session) error {
	verdict, err := readVerdict(rw, s)
	if err != nil {
		return err
	}
	refusal, err := a.verifyNext(rw, s)
	if err != nil {
		return errors.Join(refused(s, nil, verdict), err)
	}
	if _, err := rw.Write(appendVerdict(nil, s.seal, refusal)); err != nil {
		return errors.Join(refused(s, refusal, verdict), err)
	}
	return refused(s, refusal, verdict)
}

// verifyNext reads the other side's lineage and verifies it.
func (a admission) verifyNext(r io.Reader, s *session) (refusal, err error) {
	kind, payload, err := s.open.readFrame(r, maxLineage)
	if err != nil {
		return nil, err
	}
	if kind != frameLineage {
		return nil, fmt.Errorf("frame of type %d in place of a lineage", kind)
	}
	l, err := DecodeLineage(payload)
	if err != nil {
		return nil, err
	}
	s.remote.Start = l.Start
	if a.verify == nil {
		return nil, nil
	}
	return a.verify(s.remote, l), nil
}

func readVerdict(r io.Reader, s *session) (string, error) {
	kind, payload, err := s.open.readFrame(r, maxWhy)
	if err != nil {
		return "", err
	}
	if kind != frameVerdict {
		return "", fmt.Errorf("frame of type %d in place of a verdict", kind)
	}
	return printable.Replace(string(payload), ' '), nil
}

// refused puts both verdicts into one error; nil if both sides may pass.
func refused(s *session, them error, verdict string) error {
	if them == nil && verdict == "" {
		return nil
	}
	return &copyError{by: s.remote, us: verdict != "", why: verdict, them: them}
}

// refused tells the owner if a handshake has failed because the other side
// takes this directory for an old copy. A peer that has not proved to know the secret
// (an introduction proves nothing) is not believed.
func (n *Net) refused(err error) {
	if copied, ok := errors.AsType[*copyError](err); ok && copied.us && !copied.by.Introduced && n.cfg.OnRefusedAsCopy != nil {
		n.cfg.OnRefusedAsCopy(copied.by, copied.why)
	}
}
