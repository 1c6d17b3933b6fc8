package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file serves the requests that tnode recover sends from another surviving host. A running host
// only reports its logs (AnswerRunning). For the other steps, its process stops all components and
// calls Participate, whose goroutine then owns the data directory.
//
//	running ── pause ──▶ paused ── decide ──▶ decided ── execute ──▶ running
//	   ▲                   │
//	   └── pauseTimeout ───┘
//
// Invariant: the state "decided" is durable and has no timeout. Another survivor may already serve a
// group alone, so the old replica on this host must never vote again.

// Method is the call that tnode recover makes to the other survivors.
const Method = "recover"

// The steps of a request. Each is idempotent, and returns the host's inventory.
const (
	stepInspect = "inspect" // change nothing
	stepPause   = "pause"   // stop all replicas, and disconnect from the arbitrator
	stepDecide  = "decide"  // save Plan, which has no replicas yet
	stepExecute = "execute" // save Plan, rewrite the WAL and start again
)

// pauseTimeout is how long a paused host waits for the next request. It outlasts
// StoppedHost.Fence, in which tnode recover obtains the arbitrators' permission.
const pauseTimeout = 30 * time.Second

type request struct {
	Step string
	Plan record.Recovery `json:",omitzero"`
}

// An inventory describes a data directory.
type inventory struct {
	Replicas  map[id.Group]replica
	History   meta.History // identifies the period since the last recovery
	Abandoned []id.UUID    // data directories that tnode recover has excluded from the cluster
}

type replica struct {
	consensus.RecoveryState
	Epoch uint64 // distinguishes groups with the same ID
}

// newInventory lists the replicas in groups, except those that are being created or removed.
func newInventory(rec *record.Record, groups []consensus.RecoveryState) inventory {
	last, _ := rec.Recovery()
	result := inventory{Replicas: map[id.Group]replica{}, History: rec.History(), Abandoned: last.Abandoned}
	for _, e := range rec.Replicas() {
		i := slices.IndexFunc(groups, func(g consensus.RecoveryState) bool { return g.Group == e.Group })
		if i >= 0 && e.Phase == record.PhaseCreated {
			result.Replicas[e.Group] = replica{groups[i], e.Epoch}
		}
	}
	return result
}

// decodeRequest parses a request. It rejects a sender that is not a member, or has been abandoned.
func decodeRequest(rec *record.Record, v *meta.View, from id.UUID, body []byte) (r request, err error) {
	last, _ := rec.Recovery()
	if d, known := v.DnodeOf(from); !known || d.Dropped || slices.Contains(last.Abandoned, from) {
		return r, fmt.Errorf("data directory %s is not a member of the cluster", from.Short())
	}
	if why := rec.StaleReason(); why != "" && !rec.Diverged() {
		return r, fmt.Errorf("its data directory is stale (%s): stop tnode there", why)
	}
	if err := json.Unmarshal(body, &r); err != nil {
		return r, fmt.Errorf("read recovery request: %w", err)
	}
	if !slices.Contains([]string{stepInspect, stepPause, stepDecide, stepExecute}, r.Step) {
		return r, fmt.Errorf("unknown recovery step %.20q", r.Step)
	}
	return r, nil
}

// ErrMustPause means that the host must stop its components and call Participate.
var ErrMustPause = errors.New("pausing for tnode recover")

// AnswerRunning serves Method on a running host. After ErrMustPause, the sender repeats its request.
// It is safe for concurrent use.
func AnswerRunning(rec *record.Record, log *wal.Log, v *meta.View, from id.UUID, body []byte) ([]byte, error) {
	r, err := decodeRequest(rec, v, from, body)
	if err != nil {
		return nil, err
	}
	if executed := r.Step == stepExecute && r.Plan.History == rec.History(); !executed && r.Step != stepInspect {
		return nil, ErrMustPause
	}
	groups, err := consensus.ReadRecoveryStates(log)
	if err != nil {
		return nil, err
	}
	return json.Marshal(newInventory(rec, groups))
}

// Participate opens the data directory and serves Method, until the host may run again or ctx
// ends. It calls heartbeat every second.
func Participate(ctx context.Context, config conf.Config, heartbeat func(), log *slog.Logger) (err error) {
	h := &StoppedHost{config: config, log: log}
	defer func() { err = errors.Join(err, h.Close()) }()
	if err := h.open(); err != nil {
		return err
	}
	if h.view, err = record.LoadView(config.DataDir); err != nil {
		return err
	}

	// The handler only passes each request to serveCalls, so that requests change the directory one at a time.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	calls := make(chan pendingCall)
	done, err := h.listen(ctx, func(_ context.Context, from id.UUID, body []byte) ([]byte, error) {
		r, err := decodeRequest(h.record, h.view, from, body)
		if err != nil {
			return nil, err
		}
		result := make(chan error, 1)
		select {
		case calls <- pendingCall{r, result}:
			err = <-result
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return nil, err
		}
		return json.Marshal(newInventory(h.record, h.groups))
	})
	if err != nil {
		return err
	}

	log.Warn("paused for tnode recover", "action", "if it was interrupted, run it again on the same host")
	err = h.serveCalls(ctx, calls, heartbeat)
	cancel()
	<-done
	return err
}

// pendingCall is a request whose handler waits for exactly one result.
type pendingCall struct {
	request
	result chan<- error
}

// serveCalls performs requests one at a time. It returns at the first failed write.
func (h *StoppedHost) serveCalls(ctx context.Context, calls <-chan pendingCall, heartbeat func()) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	lastCall, executed := time.Now(), false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			heartbeat()
			_, decided := h.record.PendingRecovery()
			pauseExpired := !decided && time.Since(lastCall) > pauseTimeout
			if executed || pauseExpired {
				return nil
			}
		case c := <-calls:
			err := h.perform(c.request)
			c.result <- err
			if err != nil {
				return err
			}
			lastCall = time.Now()
			if c.Step == stepExecute { // h.groups is now outdated; wait for a tick, so that the reply can be sent
				calls, executed = nil, true
			}
		}
	}
}

func (h *StoppedHost) perform(r request) error {
	if r.Step == stepInspect || r.Step == stepPause {
		return nil
	}
	r.Plan.Self = h.Dnode()
	if err := h.record.BeginRecovery(r.Plan); err != nil || r.Step == stepDecide {
		return err
	}
	return h.execute(r.Plan)
}
