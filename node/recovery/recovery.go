// Package recovery implements tnode recover. It modifies the data directory of a stopped host to
// make it the only member of its cluster, after the other hosts are permanently lost.
//
// It never runs while the host is serving, and acts only on an operator's explicit decisions.
// R30 and R35 are rules of docs/internals/quorum.md.
package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file opens the data directory of a stopped host and rewrites it for tnode recover, so that
// the host can continue without the others. StoppedHost lists the steps. One goroutine calls its
// methods; the transport's goroutines only send to StoppedHost.frames.

// A StoppedHost is a data host that can be made the only member of its cluster (R35). Writes that
// the lost hosts accepted without it are lost. It locks the data directory from Open to Close.
//
// The following steps, in this order, ensure that there are never two leaders:
//
//  1. Connect checks that no other data host answers.
//  2. Fence gets the arbitrator's permission. The arbitrator grants it to one host only and retires
//     its replicas of every group, so a host that returns gets no vote.
//  3. Rewrite updates the WAL in one write. Every group gets this host as its only member, under a
//     new replica ID, so messages to the old replica are ignored.
//  4. Rewrite saves the recovery in the host's Record, which then rejects the abandoned directories.
//
// A crash after step 2 leaves the cluster without a leader; the operator must run the tool again.
type StoppedHost struct {
	config conf.Config
	record *record.Record // the host's identity on disk; holds the directory lock
	wal    *wal.Log
	view   *meta.View                // as of the end of the log
	groups []consensus.RecoveryState // members and last entry of each group in the WAL
	net    *peer.Net                 // nil until Connect
	frames chan frame                // responses of the arbitrators
	log    *slog.Logger
	enrol  peer.Secret // contents of the enrolKey file; zero if none is configured

	arbitrators []arbitrator     // found by Connect, in the order in which Fence asks them
	responded   map[id.UUID]bool // directories that have responded during this run
	overrides   bool             // this recovery replaces that of another host, which is now lost too
}

// frame is a batch of messages from an arbitrator.
type frame struct {
	from     id.UUID
	messages []peer.Message
}

// ErrNoArbitrator means that an arbitrator did not answer, so it could still vote for an
// abandoned host.
var ErrNoArbitrator = errors.New("the arbitrator is unreachable")

// Open locks and reads the data directory of a stopped host. enrol is the key in the enrolKey file.
func Open(config conf.Config, enrol peer.Secret, log *slog.Logger) (h *StoppedHost, err error) {
	h = &StoppedHost{config: config, enrol: enrol, log: log, frames: make(chan frame, 16), responded: map[id.UUID]bool{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.Close())
		}
	}()
	if _, err = os.Stat(config.DataDir); errors.Is(err, fs.ErrNotExist) { // do not create it, especially as root
		return h, fmt.Errorf("there is no data directory %s: this host has never been in a cluster", config.DataDir)
	}
	if h.record, err = record.Open(config.DataDir); err != nil {
		return h, err
	}
	if err = h.record.CheckRecoverable(); err != nil {
		return h, err
	}
	if h.record.Identity().Cluster == 0 {
		return h, errors.New("this host has never been in a cluster: there is nothing to recover")
	}
	files, err := wal.DirFS(filepath.Join(config.DataDir, "wal"))
	if err != nil {
		return h, err
	}
	if h.wal, err = wal.Open(files, wal.OptionsFor(config.DataDir)); err != nil {
		return h, fmt.Errorf("open WAL: %w", err)
	}
	if err = h.record.Begin(h.wal.StartSequence()); err != nil {
		return h, err
	}
	if h.groups, err = consensus.ReadRecoveryStates(h.wal); err != nil {
		return h, err
	}
	h.view, err = h.readView()
	return h, err
}

// Close closes the WAL and unlocks the data directory.
func (h *StoppedHost) Close() error {
	var errs []error
	if h.wal != nil {
		errs = append(errs, h.wal.Close())
	}
	if h.record != nil {
		errs = append(errs, h.record.Close())
	}
	return errors.Join(errs...)
}

// readView returns the metadata after applying all mnode entries in the WAL.
func (h *StoppedHost) readView() (*meta.View, error) {
	g, ok := h.groupState(id.Mnode)
	if !ok {
		return nil, errors.New("this host has no replica of the metadata, so it cannot continue alone")
	}
	m, err := mnode.Open(filepath.Join(h.config.DataDir, "mnode"), g.Checkpoint)
	if err != nil {
		return nil, err
	}
	for next := m.Applied() + 1; next <= g.Last.Index; {
		stored, err := h.wal.Entries(id.Mnode, max(next, g.Checkpoint+1), g.Last.Index+1, 1<<20)
		if err != nil {
			return nil, fmt.Errorf("read metadata: %w", err)
		}
		var entries []consensus.Entry
		for _, e := range stored {
			if next = e.Index + 1; e.Type == 0 && len(e.Data) > 0 { // skip membership changes and empty entries
				entries = append(entries, consensus.Entry{Index: e.Index, Term: e.Term, Data: e.Data})
			}
		}
		if _, err := m.Apply(entries); err != nil {
			return nil, err
		}
	}
	return m.View(), nil
}

// groupState returns the state of group g in this host's WAL.
func (h *StoppedHost) groupState(g id.Group) (consensus.RecoveryState, bool) {
	i := slices.IndexFunc(h.groups, func(x consensus.RecoveryState) bool { return x.Group == g })
	if i < 0 {
		return consensus.RecoveryState{}, false
	}
	return h.groups[i], true
}

// Lost returns the data hosts that the recovery abandons.
func (h *StoppedHost) Lost() []meta.Dnode {
	return slices.DeleteFunc(h.view.Live(), func(d meta.Dnode) bool { return d.UUID == h.record.Identity().UUID })
}

// Dnode returns this host's dnode ID.
func (h *StoppedHost) Dnode() id.Host { return h.record.Identity().Dnode }

// Connect connects to the arbitrators and stays connected until ctx ends. It returns an error if
// another data host answers. If done is not nil, the caller must wait for it after ctx ends.
func (h *StoppedHost) Connect(ctx context.Context) (done <-chan struct{}, err error) {
	identity := h.record.Identity()
	seen := record.OpenLineages(h.config.DataDir, h.log)
	h.net = peer.NewNet(peer.Config{
		Key: identity.Key, Addr: h.config.EndPoint(), Lineage: h.record.Lineage(),
		// An arbitrator with a stale directory may have forgotten an earlier permission (R30).
		Verify: seen.Verify, OnSequence: seen.ObserveSequence,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
			select {
			case h.frames <- frame{from.UUID, msgs}:
			case <-ctx.Done():
			}
		},
	}, identity.Peer(), h.log)
	h.arbitrators = h.findArbitrators(ctx)
	var peers []peer.Peer
	for _, a := range h.arbitrators {
		if a.addr != "" {
			peers = append(peers, peer.Peer{UUID: a.uuid, Addrs: []string{a.addr}, Arbitrator: true, AdmissionKey: h.enrol})
		}
	}
	h.net.SetPeers(peers)
	l, err := net.Listen("tcp", h.config.Listen(h.config.ServerPort))
	if err != nil {
		return nil, fmt.Errorf("listen on this host's port (is tnode still running?): %w", err)
	}
	ended := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { _ = h.net.Run(ctx, l) }) // both end with ctx
	running.Go(func() { _ = seen.Run(ctx, func() uint64 { return 0 }, nil) })
	go func() {
		running.Wait()
		close(ended)
	}()
	for _, d := range h.Lost() {
		if h.isReachable(ctx, d) {
			return ended, fmt.Errorf("dnode %d is reachable at %s: it is not lost; start this host, and run tnode status", d.ID, d.EndPoint)
		}
	}
	return ended, nil
}

// hostTimeout and arbitratorTimeout are the timeouts for a data host and for an arbitrator. The arbitrator
// may have a latency of a second, and connecting takes several trips.
const hostTimeout, arbitratorTimeout = 3 * time.Second, 8 * time.Second

// retryInterval is the retry interval for requests to an arbitrator.
const retryInterval = 300 * time.Millisecond

// isReachable reports whether a process responds at d's endpoint.
func (h *StoppedHost) isReachable(ctx context.Context, d meta.Dnode) bool {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	body, _ := json.Marshal(map[string]string{"end_point": h.config.EndPoint()}) // cannot fail for a map of strings
	_, err := h.net.CallAddr(ctx, d.EndPoint, peer.Secret{}, "cluster.lookup", body)
	return err == nil || errors.As(err, new(*peer.CallError))
}

// Rewrite makes this host the only member of its groups. If an earlier run was interrupted, it
// completes that run's plan.
func (h *StoppedHost) Rewrite(now time.Time) error {
	plan, begun := h.record.Recovery()
	if !begun || plan.Done {
		cmd, err := command.NewRecover(h.view, h.record.Identity().UUID)
		if err != nil {
			return err
		}
		plan = record.Recovery{At: now.UTC(), On: h.config.EndPoint(), Survivor: cmd.Survivor, Replicas: cmd.Replicas, History: h.view.NextHistory()}
		for _, d := range h.Lost() {
			if !d.UUID.IsZero() {
				plan.Abandoned = append(plan.Abandoned, d.UUID)
			}
		}
		if err := h.record.BeginRecovery(plan); err != nil {
			return err
		}
	}
	if err := h.rewriteLog(plan); err != nil {
		return err
	}
	return h.record.EndRecovery(h.overrides)
}

// rewriteLog applies plan to the WAL in one write. It is idempotent.
func (h *StoppedHost) rewriteLog(plan record.Recovery) error {
	last, err := command.Envelope{
		At: plan.At, Command: command.Recover{Survivor: plan.Survivor, Replicas: plan.Replicas, History: plan.History},
	}.Encode()
	if err != nil {
		return err
	}
	var ops []wal.Op
	for _, n := range plan.Replicas {
		g, ok := h.groupState(n.Group)
		switch {
		case !ok:
			return fmt.Errorf("cannot recover group %d: its replica is missing from the WAL", n.Group)
		case g.Replica == n.To:
			continue // the interrupted run has already rewritten it
		case n.Group == id.Mnode:
			ops = append(ops, g.ForceSingleMember(n.To, h.record.Identity().UUID, last))
		default:
			ops = append(ops, g.ForceSingleMember(n.To, h.record.Identity().UUID))
		}
	}
	err = h.wal.Append(ops)
	if err == nil {
		err = h.wal.Flush()
	}
	if err == nil {
		err = h.wal.Sync()
	}
	if err != nil {
		return fmt.Errorf("rewrite the WAL: %w", err)
	}
	return nil
}
