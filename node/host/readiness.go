package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file tracks whether the host may serve clients. The transitions are pure methods of
// Readiness, and any goroutine may apply one under readiness.mu. R42 is a rule of
// docs/internals/quorum.md.

// Readiness describes whether a host may serve clients, and if not, why.
//
//	outside ◀─── retries ───▶ unadmitted
//	   └──────── admitted ────────┘
//	                ▼
//	            starting ── replicas run ──▶ bootstrapping ── has metadata ──▶ serving
//	                                                                            │   ▲
//	                                      mnode rejects its reports or settings │   │ accepts them
//	                                                                            ▼   │
//	stale ◀── from any state, for the life of the process                dropped, refused
//
// It is an immutable value. Writers replace it with readiness.step, and readers never block.
type Readiness struct {
	State       ReadyState
	Description string // readable explanation; empty while serving
	Action      string // the remedy, unless Description includes it
}

// A ReadyState is a host's stage on the way to serving clients.
type ReadyState uint8

// The states of a host. The zero value does not serve. Transitions rely on the order: the states up to
// Unadmitted precede admission to a cluster.
const (
	Outside       ReadyState = iota // not in a cluster; searching for one or waiting for another machine
	Unadmitted                      // not in a cluster; an operator must act
	Starting                        // a member: its replicas are being opened
	Bootstrapping                   // a member without a View, or a new one whose settings have not been checked
	Serving
	Refused // its settings differ from the mnode leader's; its replicas run
	Dropped // the mnode leader rejects its reports, so its metadata is no longer updated
	Stale   // its data directory is stale (R42)
)

// String returns the name of the state in lower case.
func (s ReadyState) String() string {
	return [...]string{"outside", "unadmitted", "starting", "bootstrapping", "serving", "refused", "dropped", "stale"}[s]
}

// Err returns the error for clients, or nil if the host serves. In the states Unadmitted and
// Dropped, which need an operator, the error has the code errcode.NoDnode.
func (r Readiness) Err() error {
	text := r.Description
	if r.Action != "" {
		text += ": " + r.Action
	}
	switch r.State {
	case Serving:
		return nil
	case Unadmitted, Dropped:
		return &outcome.CodedError{Code: errcode.NoDnode, Text: text}
	}
	return errors.New(text)
}

// transient reports whether the host is a member that is still starting, and should serve shortly.
func (r Readiness) transient() bool { return r.State == Starting || r.State == Bootstrapping }

// joinFailed returns the state after a failed attempt to enter a cluster. s is Outside or Unadmitted.
func (r Readiness) joinFailed(s ReadyState, description string) Readiness {
	if r.State > Unadmitted {
		return r
	}
	return Readiness{State: s, Description: description}
}

// admitted returns the state after the host has become a member.
func (r Readiness) admitted() Readiness {
	if r.State > Unadmitted {
		return r
	}
	return Readiness{State: Starting, Description: "this host is starting"}
}

// replicasStarted returns the state after the host's replicas have started.
func (r Readiness) replicasStarted() Readiness {
	if r.State != Starting {
		return r
	}
	return Readiness{State: Bootstrapping, Description: "this host is waiting for the cluster's metadata"}
}

// withView moves from Bootstrapping to Serving if v contains the cluster's initial metadata. The
// host may have had v before it reached Bootstrapping.
func (r Readiness) withView(v *meta.View) Readiness {
	if r.State != Bootstrapping || len(v.Users) == 0 {
		return r
	}
	return Readiness{State: Serving}
}

// reported returns the state after the mnode leader has accepted a status report, and has checked
// the settings in it. A host sends reports once its replicas run.
func (r Readiness) reported(check plan.Unready) Readiness {
	switch {
	case r.State <= Starting, r.State == Stale:
		return r
	case check.Cause == plan.SettingsDiffer:
		return Readiness{State: Refused, Description: "this host does not serve clients: " + check.Reason, Action: alarm.AlignSettings}
	}
	return Readiness{State: Serving}
}

// rejected returns the state after the mnode leader has rejected a status report.
func (r Readiness) rejected(why string) Readiness {
	if r.State <= Unadmitted || r.State == Stale {
		return r
	}
	return Readiness{State: Dropped, Description: why}
}

// stale returns the final state Stale. The first reason is kept.
func (r Readiness) stale(description, action string) Readiness {
	if r.State == Stale {
		return r
	}
	return Readiness{State: Stale, Description: description, Action: action}
}

// readiness holds the current Readiness. It is safe for concurrent use.
type readiness struct {
	mu      sync.Mutex
	current atomic.Pointer[Readiness] // replaced with mu held; nil means the zero value
	changed loop.Signal
}

func (x *readiness) get() Readiness {
	if r := x.current.Load(); r != nil {
		return *r
	}
	return Readiness{}
}

// step applies a state transition and notifies the watchers.
func (x *readiness) step(transition func(Readiness) Readiness) {
	x.mu.Lock()
	defer x.mu.Unlock()
	next := transition(x.get())
	x.current.Store(&next)
	x.changed.Notify()
}

// serveWith lets a starting host serve once it has v. A host whose settings the cluster has never
// accepted waits for the answer to a report instead, because it may have another time zone.
func (h *Host) serveWith(v *meta.View) {
	if _, accepted := v.Files[h.Self()]; accepted || h.cfg.File == nil {
		h.readiness.step(func(r Readiness) Readiness { return r.withView(v) })
	} else if h.Readiness().transient() {
		h.ReportSoon()
	}
}

// Readiness returns whether this host may serve clients now. It does not block.
func (h *Host) Readiness() Readiness { return h.readiness.get() }

// AwaitReady returns nil once this host may serve clients, and otherwise Readiness.Err. It waits
// only in transient states, until ctx ends or timeout has passed.
func (h *Host) AwaitReady(ctx context.Context, timeout time.Duration) error {
	if r := h.Readiness(); !r.transient() {
		return r.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		changed := h.readiness.changed.Watch()
		r := h.Readiness()
		if !r.transient() {
			return r.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return r.Err()
		}
	}
}

// ReachesMaster returns an error if this host has been unable to store rows for several seconds,
// because it reaches the leader of none of its vgroups. A host without vgroups must reach the mnode
// leader instead. An ordinary failover is too short to cause that. It does not block.
func (h *Host) ReachesMaster() error {
	links := h.groups.Health().Links
	reportsArrive := !h.noMaster(time.Now())
	reaches := reportsArrive
	for _, s := range decisiveGroups(h.groups.Statuses()) { // the mnode is first
		if s.Leader.IsZero() {
			reaches = reportsArrive && s.Leaderless < 3*h.cfg.Interval
		} else {
			reaches = links[s.Leader].Result != core.ProbeFailed
		}
		if reaches && s.Group != id.Mnode {
			break
		}
	}
	if reaches {
		return nil
	}
	const text = "this host cannot reach any master: use another host, and see tnode status"
	return &outcome.CodedError{Code: errcode.CutOff, Text: text}
}

// decisiveGroups returns the running groups. It omits vgroups with one replica if there are others,
// because a host that is cut off still leads them.
func decisiveGroups(all []consensus.Status) (list []consensus.Status) {
	anyReplicated := slices.ContainsFunc(all, func(s consensus.Status) bool { return s.Group != id.Mnode && len(s.Members) > 1 })
	for _, s := range all {
		if s.Formed && s.Faulty == nil && (len(s.Members) > 1 || !anyReplicated) {
			list = append(list, s)
		}
	}
	return list
}

// MarkStale permanently stops this host from serving clients because its data directory is
// stale. The arguments set Readiness.Description and Readiness.Action.
func (h *Host) MarkStale(description, action string) {
	h.readiness.step(func(r Readiness) Readiness { return r.stale(description, action) })
}

// initialReadiness returns the initial state of this host.
func (h *Host) initialReadiness() Readiness {
	switch {
	case h.Dnode() != 0:
		return Readiness{}.admitted()
	case h.cfg.EndPoint == h.cfg.FirstEP:
		return Readiness{
			Description: fmt.Sprintf("this host (%s) is not in a cluster yet: it is starting to bootstrap one", h.cfg.EndPoint),
		}
	}
	return Readiness{Description: fmt.Sprintf("this host (%s) is not in a cluster yet: it is contacting %s", h.cfg.EndPoint, h.cfg.FirstEP)}
}

// setWaiting records why this host has not entered a cluster yet.
func (h *Host) setWaiting(s ReadyState, description string) {
	h.readiness.step(func(r Readiness) Readiness { return r.joinFailed(s, description) })
}
