package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// Handler runs a forwarded request on the host that leads group g, or refuses
// with a *consensus.NotLeaderError if this host does not. from is the host that
// forwards, this one included. An error with SQLCode() reaches the caller with
// code and text.
type Handler func(ctx context.Context, from id.UUID, g id.Group, body []byte) ([]byte, error)

const (
	callPrefix = "group." // + method: [group u32 LE][body] -> reply
	// tryTime bounds one try. A broken connection or another leader ends it much
	// earlier; CREATE DATABASE may take 20 s.
	tryTime    = 30 * time.Second
	firstPause = 10 * time.Millisecond // between rounds that found no master
	lastPause  = 200 * time.Millisecond
)

// handlers are fixed once Run has begun.
type handlers struct {
	mu sync.Mutex
	m  map[string]Handler
}

func (h *handlers) init() { h.m = map[string]Handler{} }

func (h *handlers) get(method string) Handler {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.m[method]
}

// Handle registers a method that Forward can reach on every host. It must be
// called before the network runs.
func (h *Host) Handle(method string, fn Handler) {
	h.handlers.mu.Lock()
	h.handlers.m[method] = fn
	h.handlers.mu.Unlock()
	h.net.Handle(callPrefix+method, func(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
		if len(req) < 4 {
			return nil, fmt.Errorf("call %s: %d bytes are no request", method, len(req))
		}
		g := id.Group(binary.LittleEndian.Uint32(req))
		if err := h.mayAsk(from, method); err != nil {
			return outcome.Encode(nil, err), nil
		}
		body, err := fn(ctx, from, g, req[4:])
		return outcome.Encode(body, err), nil
	})
}

// mayAsk refuses hosts that are no members, though they know the secret: one that was
// dropped must neither change anything nor be told the next secret. The mnode master
// judges reports itself, and says what has become of their sender.
func (h *Host) mayAsk(from id.UUID, method string) error {
	switch d, known := h.View().DnodeOf(from); {
	case method == methodReport, known && !d.Dropped:
		return nil
	case known:
		return &outcome.CodedError{Code: mnode.CodeRefused, Text: fmt.Sprintf("dnode %d was dropped", d.ID)}
	}
	return fmt.Errorf("%w: this host has not heard of directory %s yet", outcome.ErrNotRun, from.Short())
}

// flight is one forwarded call that is under way.
type flight struct {
	group  id.Group
	target id.UUID
	began  time.Time
	cancel context.CancelFunc
}

// flights lets one goroutine end every forwarded call whose host is seen to
// lead no more (R46).
type flights struct {
	leaders leaders

	mu  sync.Mutex
	all map[*flight]struct{}
}

func (f *flights) init() { f.all = map[*flight]struct{}{} }

func (f *flights) add(x *flight) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all[x] = struct{}{}
}

func (f *flights) remove(x *flight) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.all, x)
}

// abandon ends the flights to others than these leaders.
func (f *flights) abandon(leaders map[id.Group]id.UUID) {
	f.mu.Lock()
	var stale []*flight
	for x := range maps.Keys(f.all) {
		if leader := leaders[x.group]; !leader.IsZero() && leader != x.target {
			stale = append(stale, x)
		}
	}
	f.mu.Unlock()
	for _, x := range stale {
		x.cancel()
	}
}

// slow returns the groups that have a flight under way for longer than slowCall, with its target.
func (f *flights) slow() map[id.Group]id.UUID {
	f.mu.Lock()
	defer f.mu.Unlock()
	targets := map[id.Group]id.UUID{}
	for x := range f.all {
		if time.Since(x.began) >= slowCall {
			targets[x.group] = x.target
		}
	}
	return targets
}

// watch ends flights to former leaders until ctx ends.
func (f *flights) watch(ctx context.Context, groups Groups) error {
	for {
		changed := groups.Changed()
		leaders := map[id.Group]id.UUID{}
		for _, s := range groups.Statuses() {
			leaders[s.Group] = s.Leader
		}
		f.abandon(leaders)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Forward runs method on the host that leads g and returns its answer. It waits
// for a leader until ctx ends. A try that certainly did nothing is repeated; so
// is one whose outcome is unknown, with the same body: whoever forwards a
// change puts an id into it under which the leader knows a repetition (R46).
func (h *Host) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	s := leaderSearch{h: h, group: g}
	wait := firstPause
	for {
		changed := h.groups.Changed()
		if s.dropped() {
			return nil, s.droppedError()
		}
		for range s.members() { // at most one round over all before a pause
			target, ok := s.next()
			if !ok {
				break
			}
			reply, err := h.try(ctx, target, g, method, body)
			if err == nil {
				h.flights.leaders.set(g, target)
				return reply, nil
			}
			if ctx.Err() != nil {
				s.retry(err)
				return nil, s.noMaster(ctx)
			}
			if !s.retry(err) {
				return nil, s.refusal(method, err)
			}
		}
		select {
		case <-ctx.Done():
			return nil, s.noMaster(ctx)
		case <-changed:
		case <-time.After(wait):
		}
		wait = min(2*wait, lastPause)
	}
}

// Ask runs method once on a certain host, whether it leads g or not.
func (h *Host) Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error) {
	reply, err := h.net.Call(ctx, target, callPrefix+method, append(binary.LittleEndian.AppendUint32(nil, uint32(g)), body...))
	if err != nil {
		return nil, err
	}
	return outcome.Decode(g, reply)
}

// try runs one call. Calls to this host take the short way.
func (h *Host) try(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error) {
	if target == h.Self() {
		fn := h.handlers.get(method)
		if fn == nil {
			return nil, fmt.Errorf("no such call: %s", method)
		}
		return fn(ctx, target, g, body)
	}
	tried, cancel := context.WithTimeout(ctx, tryTime)
	x := &flight{group: g, target: target, began: time.Now(), cancel: cancel}
	h.flights.add(x)
	defer func() {
		h.flights.remove(x)
		cancel()
	}()
	req := binary.LittleEndian.AppendUint32(make([]byte, 0, 4+len(body)), uint32(g))
	reply, err := h.net.Call(tried, target, callPrefix+method, append(req, body...))
	switch {
	case err == nil:
		return outcome.Decode(g, reply)
	case errors.Is(err, outcome.ErrWaited): // but the call may be under way
		return nil, fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil, err
}

// leaderSearch finds the leader of one group for one request.
type leaderSearch struct {
	h          *Host
	group      id.Group
	hint       id.UUID // whom the last refusal named
	recalled   id.UUID // who was asked for having answered last
	asked      int     // members asked in turn
	mayHaveRun bool    // some try may have run
	last       error
}

// members returns the data members' directories, this host first if it is one.
func (s *leaderSearch) members() []id.UUID {
	g, _ := s.h.View().Group(s.group)
	var out []id.UUID
	for _, m := range g.Data() {
		out = append(out, m.UUID)
	}
	if s.group == id.Mnode && len(out) == 0 {
		out = append(out, s.h.Self())
	}
	return out
}

// dropped reports whether the group was dropped, as far as this host knows: nobody will
// answer for it.
func (s *leaderSearch) dropped() bool {
	v := s.h.View()
	g, known := v.Group(s.group)
	return s.group != id.Mnode && (known && g.State == mnode.Dropping || v.InTrash(s.group) || !known && s.group < v.NextGroup)
}

// droppedError says what is known of a request to a group that is gone.
func (s *leaderSearch) droppedError() error {
	err := fmt.Errorf("vgroup %d: %w", s.group, outcome.ErrDropped)
	if s.mayHaveRun {
		err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return err
}

// next picks whom to ask: the one that a refusal has just named, the leader
// that this host sees, the one that has answered last, or one member after the other.
func (s *leaderSearch) next() (id.UUID, bool) {
	if !s.hint.IsZero() {
		u := s.hint
		s.hint = id.UUID{}
		return u, true
	}
	if s, ok := s.h.groups.Status(s.group); ok && !s.Leader.IsZero() {
		return s.Leader, true
	}
	if u := s.h.flights.leaders.get(s.group); !u.IsZero() && u != s.recalled {
		s.recalled = u
		return u, true
	}
	members := s.members()
	if len(members) == 0 {
		return id.UUID{}, false
	}
	u := members[s.asked%len(members)]
	s.asked++
	return u, true
}

// retry takes the failure of a try and reports whether another one is in order.
func (s *leaderSearch) retry(err error) bool {
	switch outcome.Of(err) {
	case outcome.Elsewhere:
		if other, ok := errors.AsType[*consensus.NotLeaderError](err); ok && other.Group == s.group && other.Leader != s.h.Self() {
			s.hint = other.Leader
		}
	case outcome.Unknown:
		s.mayHaveRun = true
	case outcome.Later:
		if !s.mayHaveRun { // this try did nothing, which says nothing about the earlier one
			return false
		}
	case outcome.Refused:
		return false
	}
	s.last = err
	return true
}

// refusal is what the caller is told of a try that is not repeated. If mayAsk has refused
// it, this host was dropped and has not heard of it yet: that is no verdict on the
// statement, which clients are to take to another host.
func (s *leaderSearch) refusal(method string, err error) error {
	switch {
	case method == methodReport, method == callJoin, !errors.Is(err, &outcome.CodedError{Code: mnode.CodeRefused}):
		return err
	case s.mayHaveRun:
		return fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return Readiness{State: Dropped, What: err.Error(), Next: "ask another host"}.Err()
}

// noMaster says what is known when ctx has ended.
func (s *leaderSearch) noMaster(ctx context.Context) error {
	g, _ := s.h.View().Group(s.group)
	e := &outcome.NoMasterError{Group: s.group, CutOff: s.h.cutOff(), Waits: s.h.waitsFor(g), Err: s.last}
	switch {
	case s.mayHaveRun:
		e.Err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, s.last)
	case s.last == nil:
		e.Err = context.Cause(ctx)
	}
	return e
}

// leaders remembers who has answered last for each group. A host without a replica of a
// group sees none of its elections, and has nothing else to go by. It is a hint: whoever is
// asked wrongly refuses.
type leaders struct {
	mu sync.Mutex
	of map[id.Group]id.UUID
}

func (l *leaders) get(g id.Group) id.UUID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.of[g]
}

func (l *leaders) set(g id.Group, u id.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.of == nil {
		l.of = map[id.Group]id.UUID{}
	}
	l.of[g] = u
}

// prune forgets who is no member of its group any more.
func (l *leaders) prune(v *mnode.View) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.of, func(n id.Group, u id.UUID) bool {
		g, _ := v.Group(n)
		_, member := g.On(u)
		return !member
	})
}

const (
	// slowCall is how long a call is under way until the other members are asked whether
	// they lead, and how often they are: it adds at most that to a failover.
	slowCall = 50 * time.Millisecond
	// leadsWithin is how long their answer is waited for; it takes no disk.
	leadsWithin = 200 * time.Millisecond
)

// findLeaders does for groups whose leader this host does not see what flights.watch does for the
// others. Without it a call to a host that has frozen would last until the connection is given up.
func (h *Host) findLeaders(ctx context.Context) error {
	var seen *mnode.View
	for loop.Pause(ctx, slowCall) == nil {
		if v := h.View(); v != seen {
			h.flights.leaders.prune(v)
			seen = v
		}
		var asking sync.WaitGroup
		for n, target := range h.flights.slow() {
			if s, ok := h.groups.Status(n); ok && !s.Leader.IsZero() {
				continue
			}
			g, _ := seen.Group(n)
			for _, m := range g.Data() {
				if m.UUID != target && m.UUID != h.Self() {
					asking.Go(func() { h.askLeads(ctx, n, m.UUID) })
				}
			}
		}
		asking.Wait()
	}
	return nil
}

// askLeads sends the calls for a group to a member, if that says that it leads.
func (h *Host) askLeads(ctx context.Context, g id.Group, member id.UUID) {
	ctx, cancel := context.WithTimeout(ctx, leadsWithin)
	defer cancel()
	if _, err := h.try(ctx, member, g, methodLeads, nil); err == nil {
		h.flights.leaders.set(g, member)
		h.flights.abandon(map[id.Group]id.UUID{g: member})
	}
}

func (h *Host) serveLeads(_ context.Context, _ id.UUID, g id.Group, _ []byte) ([]byte, error) {
	if s, _ := h.groups.Status(g); s.Leader != h.Self() {
		return nil, &consensus.NotLeaderError{Group: g, Leader: s.Leader}
	}
	return nil, nil
}

// Hints is what this host hears of others beside reports and the log. Hints may
// be late, wrong or missing: they make a status newer and a connection earlier,
// and nothing that must be right goes by them.
type Hints interface {
	// EndPoint is where a directory said last that it can be dialled; empty: it
	// was never heard.
	EndPoint(u id.UUID) string
	// Gone says since when a directory seems to be gone, and why; an empty why:
	// it does not seem so.
	Gone(u id.UUID) (since time.Time, why string)
}

// HintsChanged makes this host look at its hints again.
func (h *Host) HintsChanged() { h.wakeReconcile.Ring() }

// vanished says why a host that was heard at a given time has gone since; empty: no
// hint says so. What comes later than a hint refutes it.
func (h *Host) vanished(u id.UUID, heard time.Time) string {
	if h.cfg.Hints == nil {
		return ""
	}
	since, why := h.cfg.Hints.Gone(u)
	if !since.After(heard) {
		return ""
	}
	return why
}

// Addrs lists where a member may be dialled: where it was heard, where the
// record of the cluster has it, and what the configuration and the arbitrator
// name that belongs to nobody else. The last is how hosts that have all moved
// find each other; the handshake tells who answers.
func (h *Host) Addrs(d mnode.Dnode) []string {
	var list []string
	add := func(ep string) {
		if ep != "" && ep != h.cfg.EndPoint && !slices.Contains(list, ep) {
			list = append(list, ep)
		}
	}
	if h.cfg.Hints != nil {
		add(h.cfg.Hints.EndPoint(d.UUID))
	}
	add(d.EndPoint)
	elsewhere := []string{h.cfg.FirstEP, h.cfg.SecondEP}
	if others := h.others.Load(); others != nil {
		elsewhere = append(elsewhere, *others...)
	}
	for _, ep := range elsewhere {
		of, taken := h.View().DnodeAt(ep)
		if !taken || of.ID == h.Dnode() { // what was this host's may be anyone's now
			add(ep)
		}
	}
	return list
}

// applyPeers tells the network whom to keep connections to: every other
// member, and the arbitrator while any group has it as a member (A39), or it is to hear of a
// new secret. A survivor keeps to it: it must be seen there before another host may go on
// alone (R35). Without a View, the host dials the members that its configuration names.
func (h *Host) applyPeers(v *mnode.View) {
	var peers []peer.Peer
	if seeds := h.seeds.Load(); seeds != nil && v.Cluster.ID == 0 {
		peers = slices.Clone(*seeds)
	}
	for _, d := range v.Live() {
		if !d.UUID.IsZero() && d.UUID != h.Self() {
			peers = append(peers, peer.Peer{UUID: d.UUID, Addrs: h.Addrs(d)})
		}
	}
	_, survived := h.record.Recovery()
	if arb := v.Arbitrator; !arb.UUID.IsZero() && arb.EndPoint != "" && (survived || v.NeedsArbitrator() || v.Cluster.Former != peer.Secret{}) {
		peers = append(peers, peer.Peer{UUID: arb.UUID, Addrs: []string{arb.EndPoint}, Arbitrator: true, AdmissionKey: h.cfg.EnrolKey})
	}
	for _, arb := range slices.Concat(v.Former, displaced(v)) { // until every group has the new one
		peers = append(peers, peer.Peer{UUID: arb.UUID, Addrs: []string{arb.EndPoint}, Arbitrator: true, AdmissionKey: h.cfg.EnrolKey})
	}
	h.net.SetPeers(peers)
}

// displaced is the directories that still vote although another one has answered at the
// arbitrator's address. If one is put back, it may be the only majority there is.
func displaced(v *mnode.View) (list []mnode.Arbitrator) {
	if v.Arbitrator.EndPoint == "" {
		return nil
	}
	for _, g := range v.Groups {
		for _, m := range g.Members {
			is := func(a mnode.Arbitrator) bool { return a.UUID == m.UUID }
			if m.Witness && !m.Joining && !m.Leaving && !is(v.Arbitrator) && !slices.ContainsFunc(v.Former, is) && !slices.ContainsFunc(list, is) {
				list = append(list, mnode.Arbitrator{UUID: m.UUID, EndPoint: v.Arbitrator.EndPoint})
			}
		}
	}
	return list
}
