package peer

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file keeps a host connected to one peer, which is identified by its data directory. The
// link's goroutine (run) dials missing connections with backoff, probes whether a lost peer's process
// has exited, and reports changes to Config.OnLink. Rules such as R32 are in docs/internals/quorum.md.
//
// Two hosts have one connection for each Class: Beats for heartbeats and votes, Bulk for Raft
// appends, and classCalls for RPCs. Four types describe a link:
//
//	link      the state that run shares with the Net and its connections, under Net.mu
//	linkCopy  a copy of that state, so that run can dial without the lock
//	dialler   the backoff and the timers, private to run
//	Link      the exported status

// Timing of a link.
const (
	minRedialDelay    = 50 * time.Millisecond // jittered, doubled up to maxRedialDelay
	maxRedialDelay    = time.Second
	staleRedialDelay  = 10 * time.Second       // after a rejection as stale, which persists; a repaired directory dials by itself
	peerDialDelay     = 300 * time.Millisecond // how long the larger UUID waits for the smaller one to dial
	probeTimeout      = 200 * time.Millisecond
	exitProbeInterval = 10 * time.Millisecond // probe interval while it is unknown whether a process has exited
	exitProbeTimeout  = 50 * time.Millisecond

	maxLoggedErrors = 16 // addresses per directory whose logged errors are remembered
)

// link holds a Net's state for one directory and the connections to it. On a host, each link has
// a goroutine that dials and calls OnLink. On an arbitrator it has none.
//
// The state follows the Beats connection, which carries heartbeats and votes:
//
//	down, refused ──▶ up        Beats is connected
//	up            ──▶ refused   Beats is lost, and the peer's port refuses a connection
//	up            ──▶ down      Beats is lost otherwise
//	down          ──▶ refused   the link was up before, and a later probe or dial is refused
//
// A refused connection shows that the peer's process has exited (R32).
type link struct {
	net    *Net
	key    linkKey
	notice loop.Waker // signals a change of the fields below

	// Guarded by Net.mu.
	peer           *Peer              // nil if this side does not dial
	remote         Remote             // from the last handshake
	dialled        string             // the address of that connection; empty if the peer dialled
	conns          [3]*conn           // the current Beats, Bulk and calls connections; nil if absent
	served         map[*conn]struct{} // conns, and replaced connections that have not ended yet
	lost           *conn              // the Beats connection that ended, until run has seen it
	lostErr        error              // why lost ended
	dialErr        error              // error of the last attempt, or nil
	answered       id.UUID            // another directory that was found at the peer's address
	state          LinkState          // as last reported to OnLink
	sent, received uint64             // bytes on connections that have ended
	alerting       Alerting           // of the last Beats connection that has ended
	started        bool               // run has been started
	hint           bool               // Net.Hint reported the peer alive: dial without backoff
	renew          bool               // replace the Beats connection, to send an arbitrator the cluster's newest public key
}

// all returns the open connections. The caller holds Net.mu.
func (l *link) all() []*conn {
	return slices.Collect(maps.Keys(l.served))
}

func (l *link) statusLocked() Link {
	s := Link{
		Remote:   l.remote,
		State:    l.state,
		Cause:    l.dialErr,
		Answered: l.answered,
		Sent:     l.sent,
		Received: l.received,
		Alerting: l.alerting,
		Silent:   true, // State stays LinkUp without Beats until a dial in progress has ended
	}
	if l.dialErr != nil {
		s.Err = l.dialErr.Error()
	}
	if l.peer != nil && slices.Contains(l.peer.Addrs, l.dialled) {
		s.Dialled = l.dialled
	}
	s.Remote.Cluster, s.Remote.UUID = l.key.cluster, l.key.uuid

	for class, c := range l.conns {
		s.Classes[class] = c != nil
	}
	if c := l.conns[Beats]; c != nil {
		s.Secret, s.Silent = c.secretVersion, c.silentIntervals.Load() > 0
		s.Alerting = Alerting(c.alerting.Load())
		s.Storage = mounts.Storage(c.storage.Load())
		if v := c.version.Load(); v != nil {
			s.Version = *v
		}
	}

	for c := range l.served {
		s.Sent += c.sent.Load()
		s.Received += c.received.Load()
	}

	// On an arbitrator, a link has no goroutine that would update its state.
	if l.net.isArbitrator() && l.conns[Beats] != nil {
		s.State = LinkUp
	}
	return s
}

// linkCopy is a consistent copy of the link state for one iteration of run.
type linkCopy struct {
	peer    *Peer // nil if this side does not dial
	self    Identity
	remote  Remote
	up      bool  // the Beats connection exists
	lost    *conn // a Beats connection that ended since the last copy
	lostErr error
	missing []Class // classes to dial, most urgent first
	hint    bool    // the peer was seen elsewhere, so skip the backoff
}

// takeCopy returns the current state, and clears lost and hint.
func (l *link) takeCopy() linkCopy {
	n := l.net
	n.mu.Lock()
	defer n.mu.Unlock()
	v := linkCopy{
		peer: l.peer, self: n.mu.self, remote: l.remote, up: l.conns[Beats] != nil, lost: l.lost, lostErr: l.lostErr,
		hint: l.hint,
	}
	l.lost, l.lostErr, l.hint = nil, nil, false

	if l.peer == nil || l.key.cluster != n.mu.self.Cluster || l.key.cluster == 0 {
		v.peer = nil
		return v
	}

	for _, class := range []Class{Beats, classCalls, Bulk} {
		needed := class == Beats || !l.peer.Arbitrator // an arbitrator needs only Beats
		renew := class == Beats && l.renew
		if needed && (l.conns[class] == nil || renew) {
			v.missing = append(v.missing, class)
		}
	}
	return v
}

// dialler is the state of a link's goroutine.
type dialler struct {
	*link                          // provides net, key and state; its mutable fields are written under Net.mu
	log          *slog.Logger      // rate-limited, because the peer decides how often its link changes
	reported     Remote            // the peer as last passed to OnLink
	wasUp        bool              // the link has been up
	failureKnown bool              // a failed dial has been reported since the link was last up
	nextDial     time.Time         // time of the next attempt
	backoff      time.Duration     // delay after a round in which no address answered
	nextAddr     int               // index of the next address to try
	loggedErrors map[string]string // the logged errors, by address
	lostAddr     string            // peer address of the last lost connection
	probeUntil   time.Time         // until when to probe whether the process has exited
	nextProbe    time.Time         // time of the next probe
}

// run maintains the link's connections until ctx ends or the link is no longer needed.
//
// Each iteration copies the link's state, reports changes to OnLink, and then does one thing: it
// dials one missing connection, probes whether the peer has exited, or sleeps until one of these is
// due or the state changes.
func (l *link) run(ctx context.Context) {
	d := dialler{link: l, log: loglimit.New(l.net.log), loggedErrors: map[string]string{}}
	v := l.takeCopy()
	d.waitForPeerDial(v)
	for ; ctx.Err() == nil; v = l.takeCopy() {
		d.reportChanges(ctx, v)
		if v.peer == nil && l.removeIfUnused() {
			return
		}

		if v.up && len(v.missing) == 0 {
			d.clearFailures(v)
		}
		if v.hint {
			d.resetBackoff(v)
		}

		var timer <-chan time.Time
		if act, at := d.plan(v); act != nil {
			wait := time.Until(at)
			if wait <= 0 {
				act(ctx, v)
				continue
			}
			timer = time.After(wait)
		}

		select {
		case <-ctx.Done():
		case <-l.notice:
		case <-timer:
		}
	}
}

// plan returns the next action and its time. act is nil if there is nothing to do.
func (d *dialler) plan(v linkCopy) (act func(context.Context, linkCopy), at time.Time) {
	if len(v.missing) > 0 {
		act, at = d.attempt, d.nextDial
	}
	if d.shouldProbe(v) && (act == nil || d.nextProbe.Before(at)) {
		act, at = d.probeExit, d.nextProbe
	}
	return act, at
}

// removeIfUnused removes the link if it is unneeded and has no connections, and reports whether it did.
func (l *link) removeIfUnused() bool {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	wanted := l.peer != nil && l.key.cluster == l.net.mu.self.Cluster
	if wanted || len(l.served) > 0 {
		return false
	}
	delete(l.net.mu.links, l.key)
	return true
}

// reportChanges reports changes of the Beats connection to OnLink. After a loss it first probes the
// peer's port: a refusal is reported as LinkRefused, which lets groups elect a leader without a
// timeout. A restart of the peer is reported as a loss followed by LinkUp.
func (d *dialler) reportChanges(ctx context.Context, v linkCopy) {
	if v.lost != nil && d.link.state == LinkUp {
		d.log.Info("link lost", "peer", d.key.uuid.Short(), "err", v.lostErr)
		state := LinkDown
		// Probe the dialled address or, if the peer had dialled, the one that it advertised.
		d.lostAddr = v.lost.addr
		if d.lostAddr == "" {
			d.lostAddr = v.lost.remote.Addr
		}
		if !v.up && d.exited(ctx, probeTimeout) {
			state = LinkRefused
			d.drain()
		}

		d.setState(d.reported, state)
		d.waitForPeerDial(v)
		d.probeUntil, d.nextProbe = time.Now().Add(peerDialDelay), time.Now().Add(exitProbeInterval)
	}

	if !v.up {
		return
	}
	if d.state == LinkUp && d.reported.Start != v.remote.Start {
		d.setState(d.reported, LinkDown) // the peer restarted between two iterations of run
	}

	if d.state != LinkUp {
		d.wasUp, d.failureKnown, d.reported = true, false, v.remote
		d.setState(v.remote, LinkUp)
		d.log.Info("link up", "peer", d.key.uuid.Short(), "host", v.remote.Host, "addr", v.remote.Addr)
	}
}

// waitForPeerDial delays the next attempt if the peer should dial first. Two simultaneous connections would
// replace each other.
func (d *dialler) waitForPeerDial(v linkCopy) {
	larger := bytes.Compare(d.net.uuid[:], d.key.uuid[:]) > 0
	if larger && (v.peer == nil || !v.peer.Arbitrator) {
		d.nextDial = time.Now().Add(peerDialDelay)
	}
}

// resetBackoff makes the next attempt due after a hint that the directory is reachable. The side
// with the larger UUID still yields to the other.
func (d *dialler) resetBackoff(v linkCopy) {
	d.backoff, d.nextAddr = 0, 0
	if now := time.Now(); d.nextDial.After(now) {
		was := d.nextDial
		d.nextDial = now
		d.waitForPeerDial(v)
		if d.nextDial.After(was) { // a hint never postpones an attempt
			d.nextDial = was
		}
	}
}

// setState sets the link state, and calls OnLink if it changed.
func (d *dialler) setState(r Remote, s LinkState) {
	n := d.net
	n.mu.Lock()
	changed := d.state != s
	d.state = s
	n.mu.Unlock()
	if changed && n.cfg.OnLink != nil {
		n.cfg.OnLink(r, s)
	}
}

// exited reports whether the peer process of a lost connection has exited, which is the case if its
// endpoint refuses a connection (R32). A timeout or a successful connection proves nothing.
func (d *dialler) exited(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nc, err := d.net.cfg.Dial(ctx, d.lostAddr)
	if err == nil {
		nc.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// shouldProbe reports whether the connection was lost recently and it is still unknown whether the
// process has exited.
func (d *dialler) shouldProbe(v linkCopy) bool {
	return !v.up && d.state == LinkDown && time.Now().Before(d.probeUntil)
}

// probeExit repeats the probe. The kernel closes the sockets of a dead process one by one, and the
// listening socket may be the last.
func (d *dialler) probeExit(ctx context.Context, _ linkCopy) {
	if d.exited(ctx, exitProbeTimeout) {
		d.drain()
		d.setState(d.reported, LinkRefused)
	}
	d.nextProbe = time.Now().Add(exitProbeInterval)
}

// drain closes the remaining connections of an exited process, and waits until none of its frames
// can be delivered (R15).
func (d *dialler) drain() {
	n := d.net
	n.mu.Lock()
	var old []*conn
	for c := range d.served {
		if c.remote.Start == d.reported.Start {
			old = append(old, c)
		}
	}
	n.mu.Unlock()

	for _, c := range old {
		c.fail(errClosed)
	}
	for _, c := range old {
		<-c.done
	}
}

// attempt dials the first missing class at one address, and schedules the next attempt:
//
//	connected to a host           at once, for the next missing class
//	connected to an arbitrator    after maxRedialDelay, if one is needed
//	either side is stale          after staleRedialDelay
//	failed, more addresses left   at once, at the next address
//	failed at the last address    after a jittered backoff, at the first address
func (d *dialler) attempt(ctx context.Context, v linkCopy) {
	addrs := v.addrs()
	if len(addrs) == 0 {
		d.nextDial = time.Now().Add(maxRedialDelay)
		return
	}
	if d.nextAddr >= len(addrs) {
		d.nextAddr = 0
	}

	addr := addrs[d.nextAddr]
	c, err := d.net.dial(ctx, addr, v.missing[0], v.self, *v.peer)
	if err == nil {
		d.net.serve(c)
		if c.remote.Role == Arbitrator {
			d.nextDial = time.Now().Add(maxRedialDelay) // in case it must be renewed again
		}
		return
	}

	if ctx.Err() != nil {
		return
	}
	if d.wasUp && d.state == LinkDown && addr == d.reported.Addr && errors.Is(err, syscall.ECONNREFUSED) {
		d.setState(d.reported, LinkRefused)
	}

	stale := errors.As(err, new(*staleError))
	// An arbitrator's further addresses are guesses, at which its spare usually answers.
	guessed := v.peer.Arbitrator && d.nextAddr > 0
	if stale || !guessed {
		d.recordFailure(addr, err)
	}
	if stale || d.nextAddr == len(addrs)-1 {
		d.reportFailure(v)
	}
	if stale {
		d.nextDial = time.Now().Add(staleRedialDelay)
		return
	}

	d.nextAddr++
	if d.nextAddr >= len(addrs) {
		d.backoff = rate.Backoff{Min: minRedialDelay, Max: maxRedialDelay}.Next(d.backoff)
		d.nextDial = time.Now().Add(d.backoff/2 + rand.N(d.backoff/2))
	}
}

// reportFailure tells OnLink once that a data host cannot be reached. Its silence counts only from then on (R60).
func (d *dialler) reportFailure(v linkCopy) {
	if d.failureKnown || v.peer.Arbitrator || d.state != LinkDown || d.net.cfg.OnLink == nil {
		return
	}
	d.failureKnown = true
	d.net.cfg.OnLink(Remote{UUID: d.key.uuid}, LinkUnreachable)
}

// addrs returns the endpoints to try: the last advertised one, then those of the Peer.
func (v *linkCopy) addrs() []string {
	var out []string
	for _, addr := range append([]string{v.remote.Addr}, v.peer.Addrs...) {
		if addr != "" && !slices.Contains(out, addr) {
			out = append(out, addr)
		}
	}
	return out
}

// recordFailure records the error of an attempt, and logs it if its kind has changed for addr.
func (d *dialler) recordFailure(addr string, err error) {
	kind := "not reachable"
	var refused *refusedError
	var stale *staleError
	switch {
	case errors.As(err, &stale):
		kind = stale.kind()
	case errors.As(err, &refused):
		kind = refused.verdict.String()
	case errors.Is(err, ErrOtherKey):
		kind = ErrOtherKey.Error()
	case errors.Is(err, errSecret):
		kind = errSecret.Error()
	}

	n := d.net
	n.mu.Lock()
	d.dialErr = err
	d.answered = id.UUID{}
	if refused != nil && refused.verdict == verdictOtherUUID {
		d.answered = refused.uuid
	}
	n.mu.Unlock()

	if d.loggedErrors[addr] != kind {
		if len(d.loggedErrors) > maxLoggedErrors {
			clear(d.loggedErrors) // the peer has changed its address often
		}
		d.loggedErrors[addr] = kind
		d.log.Warn("peer not connected", "peer", d.key.uuid.Short(), "addr", addr, "reason", kind, "err", err)
	}
}

// clearFailures resets the backoff and clears the recorded errors.
func (d *dialler) clearFailures(v linkCopy) {
	d.backoff = 0
	if len(d.loggedErrors) > 0 {
		d.log.Info("peer connected again", "peer", d.key.uuid.Short(), "addr", v.remote.Addr)
		clear(d.loggedErrors)
	}
	d.net.mu.Lock()
	d.dialErr, d.answered = nil, id.UUID{}
	d.net.mu.Unlock()
}
