package host

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// Readiness says whether a host may serve clients, and if not, why.
//
//	outside ◀── asks again ──▶ unadmitted
//	   └───────── let in ─────────┘
//	                 ▼
//	             starting ── replicas run ──▶ bootstrapping ── record begins ──▶ serving
//	                                                                             │     ▲
//	                                                   the mnode takes no report │     │ it does again
//	                                                                             ▼     │
//	old copy ◀── from everywhere, for the life of the process                    dropped
//
// It is a value. Writers replace it with readiness.step; readers never wait for them.
type Readiness struct {
	State ReadyState
	What  string // for people; empty while it serves
	Next  string // what to do about it, if What does not say it
}

// ReadyState is how far a host has come on its way to serve.
type ReadyState uint8

// The states of a host, the cautious one first.
const (
	Outside       ReadyState = iota // in no cluster yet: it looks for one, or waits for another machine
	Unadmitted                      // in no cluster until an operator does something
	Starting                        // a member: its replicas are being opened
	Bootstrapping                   // a member without a View: the first host of a new cluster, or one that lost its cache
	Serving
	Dropped // the mnode master takes no report of it: it hears nothing new of users and tables
	OldCopy // its data directory is an old copy of itself (R42)
)

func (s ReadyState) String() string {
	return [...]string{"outside", "unadmitted", "starting", "bootstrapping", "serving", "dropped", "old copy"}[s]
}

// Err is what clients are told; nil: the host serves. Where somebody has to type something
// it has the code of a dnode that does not exist.
func (r Readiness) Err() error {
	text := r.What
	if r.Next != "" {
		text += ": " + r.Next
	}
	switch r.State {
	case Serving:
		return nil
	case Unadmitted, Dropped:
		return &outcome.CodedError{Code: mnode.CodeNoDnode, Text: text}
	}
	return errors.New(text)
}

// passes reports whether it only takes a moment until the host serves.
func (r Readiness) passes() bool { return r.State == Starting || r.State == Bootstrapping }

// asked is what came of asking for a place in a cluster: the host is outside, or unadmitted.
func (r Readiness) asked(s ReadyState, what string) Readiness {
	if r.State > Unadmitted {
		return r
	}
	return Readiness{State: s, What: what}
}

// letIn makes the host a member.
func (r Readiness) letIn() Readiness {
	if r.State > Unadmitted {
		return r
	}
	return Readiness{State: Starting, What: "this host is starting"}
}

// runs follows when the replicas of the host run.
func (r Readiness) runs() Readiness {
	if r.State != Starting {
		return r
	}
	return Readiness{State: Bootstrapping, What: "this host is waiting for the cluster's metadata"}
}

// recorded looks whether the cluster's record has begun. The host may have had it before.
func (r Readiness) recorded(v *mnode.View) Readiness {
	if r.State != Bootstrapping || len(v.Users) == 0 {
		return r
	}
	return Readiness{State: Serving}
}

// reported is what the mnode master says of a report, which a host sends once its replicas
// run. Empty: the master takes it.
func (r Readiness) reported(refusal string) Readiness {
	switch {
	case r.State <= Unadmitted, r.State == OldCopy:
	case refusal != "":
		return Readiness{State: Dropped, What: refusal}
	case r.State == Dropped:
		return Readiness{State: Serving}
	}
	return r
}

// outdated ends the service of the host for good. The first reason stays.
func (r Readiness) outdated(what, next string) Readiness {
	if r.State == OldCopy {
		return r
	}
	return Readiness{State: OldCopy, What: what, Next: next}
}

// readiness is the Readiness of this host, for all who have news of it and who ask.
type readiness struct {
	mu      sync.Mutex
	now     atomic.Pointer[Readiness] // replaced with mu held; nil: the zero one
	changed loop.Signal
}

func (x *readiness) get() Readiness {
	if r := x.now.Load(); r != nil {
		return *r
	}
	return Readiness{}
}

// step takes news.
func (x *readiness) step(news func(Readiness) Readiness) {
	x.mu.Lock()
	defer x.mu.Unlock()
	next := news(x.get())
	x.now.Store(&next)
	x.changed.Notify()
}

// Readiness says whether this host may serve clients now. It costs nothing.
func (h *Host) Readiness() Readiness { return h.readiness.get() }

// AwaitReady returns nil once this host may serve clients. It waits, for as long as ctx and
// patience last, only for what passes by itself.
func (h *Host) AwaitReady(ctx context.Context, patience time.Duration) error {
	if r := h.Readiness(); !r.passes() {
		return r.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		changed := h.readiness.changed.Watch()
		r := h.Readiness()
		if !r.passes() {
			return r.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return r.Err()
		}
	}
}

// BecomeOldCopy ends the service of this host for good: its data directory is an old copy.
func (h *Host) BecomeOldCopy(what, next string) {
	h.readiness.step(func(r Readiness) Readiness { return r.outdated(what, next) })
}

// firstReadiness is that of a host that begins.
func (h *Host) firstReadiness() Readiness {
	switch {
	case h.Dnode() != 0:
		return Readiness{}.letIn()
	case h.cfg.EndPoint == h.cfg.FirstEP:
		return Readiness{What: fmt.Sprintf("this host (%s) is in no cluster yet: it has just begun to bootstrap one", h.cfg.EndPoint)}
	}
	return Readiness{What: fmt.Sprintf("this host (%s) is in no cluster yet: it has just begun to ask %s; if that does not let it in, type %s there",
		h.cfg.EndPoint, h.cfg.FirstEP, h.admission())}
}

// waits keeps what came of asking for a place in a cluster.
func (h *Host) waits(s ReadyState, what string) {
	h.readiness.step(func(r Readiness) Readiness { return r.asked(s, what) })
}
