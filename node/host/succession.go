package host

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/rate"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file holds both sides of a succession, in which a stale directory does what its operator would (R62 in
// docs/internals/quorum.md). The goroutine of SeekSuccession asks, and the mnode leader decides.
//
//	       the leader binds the dnode to a new key                 Succeed (setaside.go)
//	stale ─────────────────────────────────────────▶ approved ─────────────────────────────▶ member without replicas
//
// Invariant: the leader agrees only if every group of the directory has an intact leader elsewhere, which a majority has
// just confirmed, and whose term history agrees with the directory's. That is the condition of R23 (stopped.go). After
// the approval, members refuse the old key, and its logs are too old to be elected. The successor gets new replica IDs, so
// what the directory has forgotten cannot matter.

// callSucceed is unauthenticated, because members reject a stale directory. The handshake still proves the caller's UUID.
const callSucceed = "cluster.succeed"

// methodSucceed forwards callSucceed to the mnode leader.
const methodSucceed rpc.JSON[successionRequest, successionResponse] = callSucceed

const (
	// successionTimeout limits one request, which confirms the leader of each group.
	successionTimeout = 30 * time.Second
	// answerTTL is how long an answer describes a succession. It outlasts a few lost requests.
	answerTTL = time.Minute
	// firstAnswerWait is how long a stale host leaves its alert to the master before it has an answer.
	firstAnswerWait = 10 * time.Second
)

var successionBackoff = rate.Backoff{Min: 250 * time.Millisecond, Max: 5 * time.Second}

type successionRequest struct {
	Stale     id.UUID // set by the first receiver
	Successor id.UUID
	Seal      []byte // see successionSeal
	EndPoint  string
	Waited    time.Duration       // since this process has known that it is stale
	Terms     map[id.Group][]byte // the term history of each replica
}

// A successionResponse without View and Obstacle means that only the wait remains.
type successionResponse struct {
	View     json.RawMessage `json:",omitempty"` // lists the successor; includes the cluster secret
	Obstacle string          `json:",omitempty"`
}

// successionAnswer is the last response that this host has given to a dnode.
type successionAnswer struct {
	at       time.Time
	obstacle string
}

// successionSeal proves the current cluster secret, so a change of the secret still shuts out a stolen disk.
func successionSeal(secret peer.Secret, stale, successor id.UUID) []byte {
	mac := hmac.New(sha256.New, secret[:])
	mac.Write(slices.Concat([]byte(callSucceed), stale[:], successor[:]))
	return mac.Sum(nil)
}

// SeekSuccession asks the other hosts to replace this stale directory, until they agree or ctx ends. It reports whether they
// have agreed. The host must then stop, and call Succeed.
func (h *Host) SeekSuccession(ctx context.Context) (approved bool) {
	began, logged := time.Now(), ""
	h.quietUntil.Store(new(began.Add(firstAnswerWait)))
	for pause := time.Duration(0); loop.Pause(ctx, pause) == nil; pause = successionBackoff.Next(pause) {
		approved, err := h.requestSuccession(ctx, time.Since(began))
		if approved {
			return true
		}

		reason := "it waits for replaceStaleAfter"
		if err != nil {
			reason = err.Error()
		}
		if reason != logged && ctx.Err() == nil {
			logged = reason
			h.log.Info("stale data directory is not replaced yet", "reason", reason)
		}
	}
	return false
}

// leavesAlertToMaster reports whether this stale host relies on the master to report it, so that people get one message.
func (h *Host) leavesAlertToMaster() bool {
	until := h.quietUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// requestSuccession asks once. It returns no error if only the wait remains.
func (h *Host) requestSuccession(ctx context.Context, waited time.Duration) (approved bool, _ error) {
	successor, err := h.record.Successor()
	if err != nil {
		return false, err
	}
	secret := h.record.Identity().Secret
	q := successionRequest{
		Successor: successor, Seal: successionSeal(secret, h.Self(), successor),
		EndPoint: h.cfg.EndPoint, Waited: waited, Terms: map[id.Group][]byte{},
	}
	for _, e := range h.record.Replicas() {
		own, err := h.groups.StoredTerms(e.Group)
		if err != nil {
			return false, fmt.Errorf("read the history of group %d: %w", e.Group, err)
		}
		q.Terms[e.Group] = own.Encode()
	}

	a, err := h.askForSuccession(ctx, q)
	if err == nil && h.leavesAlertToMaster() { // an alert that it has sent must not be cleared by the master's answer
		h.quietUntil.Store(new(time.Now().Add(answerTTL)))
	}
	switch {
	case err != nil:
		return false, err
	case a.Obstacle != "":
		return false, errors.New(a.Obstacle)
	case a.View == nil:
		return false, nil
	}

	// Any machine may have answered, but only a member knows the secret.
	v, err := meta.DecodeView(a.View)
	if err != nil {
		return false, err
	}
	if d, _ := v.DnodeOf(successor); v.Cluster.Secret != secret || d.ID != h.record.Identity().Dnode {
		return false, errors.New("the response is not from this cluster")
	}
	err = h.record.ApproveSuccessor(v)
	return err == nil, err
}

// askForSuccession returns the response of the first other host that has one.
func (h *Host) askForSuccession(ctx context.Context, q successionRequest) (a successionResponse, err error) {
	seeds := []string{h.cfg.FirstEP, h.cfg.SecondEP} // the View is as old as the directory
	for _, d := range h.View().CurrentDnodes() {
		seeds = append(seeds, d.EndPoint)
	}
	slices.Sort(seeds)

	err = errors.New("there is no other host")
	for _, addr := range slices.Compact(seeds) {
		if addr == "" || addr == h.cfg.EndPoint {
			continue
		}
		try, cancel := context.WithTimeout(ctx, successionTimeout+lookupTimeout)
		err = callUnauthenticated(addr, callSucceed, q, &a, func(body []byte) ([]byte, error) {
			return h.net.CallPinned(try, addr, id.UUID{}, peer.Secret{}, callSucceed, body)
		})
		cancel()
		if err == nil {
			break
		}
	}
	return a, err
}

// handleSuccession handles callSucceed.
func (h *Host) handleSuccession(ctx context.Context, from peer.Remote, body []byte) ([]byte, error) {
	var q successionRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read succession: %w", err)
	}
	q.Stale = from.UUID

	v := h.View()
	if v.Cluster.ID == 0 || !hmac.Equal(q.Seal, successionSeal(v.Cluster.Secret, q.Stale, q.Successor)) {
		const obstacle = "it lacks the cluster's current secret"
		if d, known := v.DnodeOf(q.Stale); known {
			h.successions.Store(d.ID, successionAnswer{time.Now(), obstacle})
		}
		return nil, errors.New(obstacle)
	}

	ctx, cancel := context.WithTimeout(ctx, successionTimeout)
	defer cancel()
	a, err := methodSucceed.Call(ctx, h.Forward, id.Mnode, q)
	if err != nil {
		return nil, err
	}
	if d, known := v.DnodeOf(q.Stale); known {
		h.successions.Store(d.ID, successionAnswer{time.Now(), a.Obstacle})
	}
	return json.Marshal(a)
}

// successionOf returns what this host has last answered to a stale directory of dnode n.
func (h *Host) successionOf(n id.Host) (s status.Succession) {
	last, found := h.successions.Load(n)
	if !found || time.Since(last.(successionAnswer).at) > answerTTL {
		return s
	}
	s.Obstacle = last.(successionAnswer).obstacle
	if s.Obstacle == "" {
		s.After = h.cfg.ReplaceStaleAfter()
	}
	return s
}

// serveSuccession decides on the mnode leader. A request that it has already granted gets the View again.
func (h *Host) serveSuccession(ctx context.Context, _ id.Group, q successionRequest) (a successionResponse, _ error) {
	m, err := h.requireMnode()
	if err != nil {
		return a, err
	}
	v, err := m.Newest(ctx)
	if err != nil {
		return a, err
	}

	if d, _ := v.DnodeOf(q.Successor); d.Succeeded.IsZero() {
		delay := h.cfg.ReplaceStaleAfter()
		c := command.SucceedDnode{Stale: q.Stale, Successor: q.Successor}
		if err := h.checkSuccession(ctx, v, c, q); err != nil {
			return successionResponse{Obstacle: err.Error()}, nil //nolint:nilerr // it is the answer
		}
		if q.Waited < delay {
			delay = math.MaxInt64 // Succeed then only looks for a running original
		} else if err := h.outdateLogs(ctx, v, q.Stale); err != nil {
			return successionResponse{Obstacle: err.Error()}, nil //nolint:nilerr // it is the answer
		}
		done, err := m.Succeed(ctx, c, delay)
		if refusal, ok := errors.AsType[*meta.Error](err); ok {
			return successionResponse{Obstacle: refusal.Error()}, nil
		}
		if !done {
			return a, err
		}
		h.log.Info("stale data directory replaced; its host copies all rows again", "end_point", q.EndPoint)
	}

	// The original may have fetched those entries before the dnode was bound to the new key.
	v = m.mnode.View()
	if err := h.outdateLogs(ctx, v, q.Stale); err != nil {
		return a, err
	}
	a.View, err = meta.EncodeView(v)
	return a, err
}

// outdateLogs commits an entry in each vgroup of a stale directory. The directory stays a member until its
// successor has caught up, so its original could otherwise return, and win the arbitrator's vote in an idle group.
func (h *Host) outdateLogs(ctx context.Context, v *meta.View, stale id.UUID) error {
	for _, g := range v.Groups {
		if _, isMember := g.MemberByUUID(stale); !isMember || g.State != meta.Formed || g.ID == id.Mnode {
			continue
		}
		others := slices.DeleteFunc(g.DataMembers(), func(m meta.Member) bool { return m.UUID == stale || v.DirectoryLost(m) })
		if err := h.outdateAmong(ctx, g.ID, others); err != nil {
			return fmt.Errorf("vgroup %d cannot store the log entry that shuts out the old identity: %w", g.ID, err)
		}
	}
	return nil
}

// outdateAmong returns nil once one of members has committed an entry in g. Unlike for fenceAmong, leading is not enough.
func (h *Host) outdateAmong(ctx context.Context, g id.Group, members []meta.Member) error {
	cause := errors.New("no other host responds as its master")
	for _, m := range members {
		_, err := h.try(ctx, m.UUID, g, methodOutdate, nil)
		if err == nil {
			return nil
		}
		if _, follows := errors.AsType[*consensus.NotLeaderError](err); !follows {
			cause = err
		}
	}
	return cause
}

// serveOutdate serves methodOutdate.
func (h *Host) serveOutdate(ctx context.Context, _ id.UUID, g id.Group, _ []byte) ([]byte, error) {
	return nil, h.groups.CommitEmpty(ctx, g)
}

// checkSuccession returns why the directory of q must stay, or nil.
func (h *Host) checkSuccession(ctx context.Context, v *meta.View, c command.SucceedDnode, q successionRequest) error {
	switch {
	case !v.Level.Has(level.Eighth):
		return errors.New("the cluster's upgrade is not complete")
	case h.cfg.ReplaceStaleAfter() == 0:
		return errors.New("replaceStaleAfter is 0")
	}
	if err := c.Check(v, time.Now()); err != nil {
		return err
	}
	if d, _ := v.DnodeOf(q.Stale); d.EndPoint != q.EndPoint {
		return fmt.Errorf("it runs at another address than %s", d.EndPoint)
	}

	for _, g := range v.Groups {
		if _, isMember := g.MemberByUUID(q.Stale); !isMember || g.State != meta.Formed {
			continue
		}
		own, err := terms.Decode(q.Terms[g.ID])
		if err != nil {
			return err
		}
		_, leader, err := h.leaderTerms(ctx, g, q.Stale, methodIntact)
		if err != nil {
			return fmt.Errorf("vgroup %d: %w", g.ID, err)
		}
		if err := leader.Compare(own); err != nil {
			return fmt.Errorf("its history of vgroup %d differs from the master's (%w), so it may have rows that the master lacks",
				g.ID, err)
		}
	}
	return nil
}
