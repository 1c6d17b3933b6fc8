package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file forwards a request to the leader of a group, which may be this host. Forward runs in
// the caller's goroutine, with its own leaderSearch, and retries until it finds the leader. inflight.go
// cancels an attempt whose target no longer leads. R46 is a rule of docs/internals/quorum.md.

const (
	callPrefix = "group." // + method: [group u32 LE][body] -> reply
	// writePrefix precedes the method of a client's write, whose body starts with View.Prohibitions (u64 LE)
	// and the length-prefixed user.
	writePrefix = "write."
	// readPrefix precedes the method of any other request to a vgroup, whose response ends with View.Prohibitions (u64 LE).
	readPrefix = "read."
	// attemptTimeout is the timeout of one attempt. CREATE DATABASE may take 20 s. A broken connection
	// or a leader change ends an attempt much earlier.
	attemptTimeout    = 30 * time.Second
	minForwardBackoff = 10 * time.Millisecond // initial backoff between rounds that found no leader
	maxForwardBackoff = 200 * time.Millisecond
)

// handlers maps methods to their Handlers. It does not change once Run has started.
type handlers struct {
	mu sync.Mutex
	m  rpc.Handlers
}

func (h *handlers) init() { h.m = rpc.Handlers{} }

func (h *handlers) get(method string) rpc.Handler {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.m[method]
}

// Handle registers a method that Forward can reach on every host. It must be
// called before the network runs.
func (h *Host) Handle(method string, fn rpc.Handler) {
	fn = h.recovering(method, fn)
	h.handlers.mu.Lock()
	h.handlers.m[method] = fn
	h.handlers.mu.Unlock()
	h.handleRemote(method, fn)
	h.handleRemote(writePrefix+method, h.rejectStaleWriters(fn))
	h.handleRemote(readPrefix+method, h.reportProhibitions(fn))
}

// recovering makes a panic of fn fail only its request. The outcome is unknown, because fn may have
// proposed an entry. Apply runs in another goroutine, so a panic there still stops the replica.
func (h *Host) recovering(method string, fn rpc.Handler) rpc.Handler {
	log := loglimit.New(h.log) // Forward repeats the request
	return func(ctx context.Context, from id.UUID, g id.Group, body []byte) (_ []byte, err error) {
		defer func() {
			if p := recover(); p != nil {
				log.Error("forwarded request panicked", "method", method, "panic", p, "stack", string(debug.Stack()))
				err = fmt.Errorf("%w: call %s failed because of a bug; please report it with the log of tnode",
					consensus.ErrUnknownOutcome, method)
			}
		}()
		return fn(ctx, from, g, body)
	}
}

// handleRemote serves a method for the other members.
func (h *Host) handleRemote(method string, fn rpc.Handler) {
	h.net.Handle(callPrefix+method, func(ctx context.Context, from id.UUID, req []byte) ([]byte, error) {
		if len(req) < 4 {
			return nil, fmt.Errorf("call %s: request of %d bytes is too short", method, len(req))
		}
		g := id.Group(binary.LittleEndian.Uint32(req))
		if err := h.checkMember(from, method); err != nil {
			return outcome.Encode(nil, err), nil
		}
		body, err := fn(ctx, from, g, req[4:])
		return outcome.Encode(body, err), nil
	})
}

// checkMember rejects calls from hosts that have the cluster secret but are not members. A dropped
// host must neither change anything nor learn the next secret. Status reports are exempt: the mnode
// leader checks them itself, and its response informs the sender of its removal.
func (h *Host) checkMember(from id.UUID, method string) error {
	switch d, known := h.View().DnodeOf(from); {
	case method == methodReport, known && !d.Dropped:
		return nil
	case known:
		return &outcome.CodedError{Code: errcode.NotAdmitted, Text: fmt.Sprintf("dnode %d was dropped", d.ID)}
	}
	return fmt.Errorf("%w: data directory %s is not in this host's metadata yet", outcome.ErrNotRun, from.Short())
}

// Forward runs method on the leader of g and returns the response. It waits for a leader until
// ctx ends. It retries attempts that had no effect, and also attempts with an unknown outcome. The
// body of a write must therefore contain an ID by which the leader detects duplicates (R46).
func (h *Host) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	s := leaderSearch{h: h, group: g, readsTrash: method == rpc.MethodReadTrash}
	wait := minForwardBackoff
	for {
		// Take the channel before the attempts, or an election that ends during them would not end the wait.
		changed := h.groups.Changed()
		if s.dropped() {
			return nil, s.droppedError()
		}

		for range s.members() { // at most one attempt per member before backing off
			target, ok := s.next()
			if !ok {
				break
			}
			reply, err := h.tryAuthorized(ctx, target, g, s.methodFor(method), body)
			if err == nil {
				h.inflight.SetLeader(g, target)
				return reply, nil
			}

			if errors.Is(err, errProhibited) {
				return nil, s.abort(err)
			}
			if ctx.Err() != nil || outcome.BlockedTooLong(ctx, err) {
				s.retry(err)
				return nil, s.noMasterError(ctx)
			}
			if !s.retry(err) {
				return nil, s.finalError(method, err)
			}
		}

		select {
		case <-ctx.Done():
			return nil, s.noMasterError(ctx)
		case <-changed:
		case <-time.After(wait):
		}
		wait = rate.Backoff{Min: minForwardBackoff, Max: maxForwardBackoff}.Next(wait)
	}
}

// Ask runs method once on target, whether or not that host leads g.
func (h *Host) Ask(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error) {
	reply, err := h.net.Call(ctx, target, callPrefix+method, append(binary.LittleEndian.AppendUint32(nil, uint32(g)), body...))
	if err != nil {
		return nil, err
	}
	return outcome.Decode(g, reply)
}

// try makes one attempt. A call to this host invokes the handler directly.
func (h *Host) try(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error) {
	if target == h.Self() {
		fn := h.handlers.get(method)
		if fn == nil {
			return nil, fmt.Errorf("no such call: %s", method)
		}
		return fn(ctx, target, g, body)
	}
	return h.tryRemote(ctx, target, g, method, nil, body)
}

// tryRemote makes one attempt on another host. Its handler receives header and body as one.
func (h *Host) tryRemote(ctx context.Context, target id.UUID, g id.Group, method string, header, body []byte) ([]byte, error) {
	tried, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	done := h.inflight.Add(g, target, cancel)
	defer done()
	req := binary.LittleEndian.AppendUint32(nil, uint32(g))
	reply, err := h.net.Call(tried, target, callPrefix+method, slices.Concat(req, header, body))
	switch {
	case err == nil:
		return outcome.Decode(g, reply)
	case errors.Is(err, outcome.ErrWaitTimeout): // timed out, but the call may still be running
		return nil, fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return nil, err
}

// leaderSearch finds the leader of one group for one request.
type leaderSearch struct {
	h           *Host
	group       id.Group
	hint        id.UUID // the leader named by the last NotLeaderError
	triedCached id.UUID // the cached leader that has already been tried
	attempts    int     // position of the round robin
	readsTrash  bool    // the request is an rpc.MethodReadTrash
	mayHaveRun  bool    // an attempt had an unknown outcome
	last        error   // of the last attempt that could be retried
}

// methodFor returns the method for the next attempt.
func (s *leaderSearch) methodFor(method string) string {
	if !s.mayHaveRun || s.h.handlers.get(method+rpc.Resent) == nil {
		return method
	}
	return method + rpc.Resent
}

// members returns the host UUIDs of the group's data members. If the View has no mnode members
// yet, it returns this host for the mnode.
func (s *leaderSearch) members() []id.UUID {
	g, _ := s.h.View().Group(s.group)
	var out []id.UUID
	for _, m := range g.DataMembers() {
		out = append(out, m.UUID)
	}
	if s.group == id.Mnode && len(out) == 0 {
		out = append(out, s.h.Self())
	}
	return out
}

// dropped reports whether the View shows the group as dropped, so that no leader will answer.
func (s *leaderSearch) dropped() bool {
	v := s.h.View()
	g, known := v.Group(s.group)
	dropping := known && g.State == meta.Dropping
	removed := !known && s.group < v.NextGroup // a higher ID may belong to a group that is newer than v
	trashed := v.InTrash(s.group) && !s.readsTrash
	return s.group != id.Mnode && (dropping || trashed || removed)
}

// droppedError returns the error for a request to a dropped group.
func (s *leaderSearch) droppedError() error {
	return s.abort(fmt.Errorf("vgroup %d: %w", s.group, outcome.ErrDropped))
}

// abort returns the error for a search that ends because of err, before its next attempt.
func (s *leaderSearch) abort(err error) error {
	if s.mayHaveRun {
		err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return err
}

// next returns the host to try next. In order of preference, that is the leader named by the last
// error, the local replica's leader, the cached leader, or the next member in round-robin order.
func (s *leaderSearch) next() (id.UUID, bool) {
	if !s.hint.IsZero() {
		u := s.hint
		s.hint = id.UUID{}
		return u, true
	}
	if s, ok := s.h.groups.Status(s.group); ok && !s.Leader.IsZero() {
		return s.Leader, true
	}
	if u := s.h.inflight.Leader(s.group); !u.IsZero() && u != s.triedCached && !s.h.inflight.Avoids(u) {
		s.triedCached = u
		return u, true
	}
	members := s.members()
	if len(members) == 0 {
		return id.UUID{}, false
	}
	if s.attempts == 0 { // begin with a member that is not suspected of being frozen
		s.attempts = max(0, slices.IndexFunc(members, func(u id.UUID) bool { return !s.h.inflight.Avoids(u) }))
	}
	u := members[s.attempts%len(members)]
	s.attempts++
	return u, true
}

// retry records a failed attempt and reports whether to try again.
func (s *leaderSearch) retry(err error) bool {
	switch outcome.Of(err) {
	case outcome.Elsewhere:
		if other, ok := errors.AsType[*consensus.NotLeaderError](err); ok && other.Group == s.group && other.Leader != s.h.Self() {
			s.hint = other.Leader
		}
	case outcome.Unknown:
		s.mayHaveRun = true
	case outcome.Later:
		if !s.mayHaveRun { // otherwise keep trying, to learn the outcome of the earlier attempt
			return false
		}
	case outcome.Refused:
		return false
	}
	s.last = err
	return true
}

// finalError returns the caller's error for an attempt that is not retried. A rejection by checkMember
// means that this host was dropped and has not noticed yet. The statement itself is not at fault,
// so the error directs the client to another host.
func (s *leaderSearch) finalError(method string, err error) error {
	rejected := errors.Is(err, &outcome.CodedError{Code: errcode.NotAdmitted})
	if !rejected || method == methodReport || method == string(methodJoin) {
		return err
	}

	s.h.setRetired(true) // the host may stop before its next report is rejected
	if s.mayHaveRun {
		return fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, err)
	}
	return Readiness{State: Dropped, Description: err.Error(), Action: "connect to another host"}.Err()
}

// noMasterError returns the error for a search that ran out of time.
func (s *leaderSearch) noMasterError(ctx context.Context) error {
	v, links := s.h.View(), s.h.linkStates()
	g, _ := v.Group(s.group)
	e := &outcome.NoMasterError{
		Group:      s.group,
		CutOff:     links.CutOff(v, s.h.Self()),
		WaitingFor: links.WaitingFor(g, v, s.h.Self()),
		Err:        s.last,
	}
	e.Remedy = s.h.staleAdvice(ctx, s.group)
	switch {
	case s.mayHaveRun:
		e.Err = fmt.Errorf("%w: %w", consensus.ErrUnknownOutcome, s.last)
	case s.last == nil:
		e.Err = context.Cause(ctx)
	}
	return e
}
