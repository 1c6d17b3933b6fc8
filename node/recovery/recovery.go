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
	"github.com/tarbitrator/tarbitrator/node/host"
)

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
	record *host.Record
	log    *wal.Log
	view   *mnode.View // as of the end of the log
	groups []consensus.RecoveryState
	net    *peer.Net
	frames chan frame
	slog   *slog.Logger
	enrol  peer.Secret // contents of the enrolKey file; zero if none is configured

	arbitrators []arbitrator
	responded   map[id.UUID]bool // directories that have responded during this run
	overrides   bool             // permission overrides an earlier survivor, which is lost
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
func Open(config conf.Config, enrol peer.Secret, log *slog.Logger) (r *StoppedHost, err error) {
	r = &StoppedHost{config: config, enrol: enrol, slog: log, frames: make(chan frame, 16), responded: map[id.UUID]bool{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	if _, err = os.Stat(config.DataDir); errors.Is(err, fs.ErrNotExist) { // do not create it, especially as root
		return r, fmt.Errorf("there is no data directory %s: this host has never been in a cluster", config.DataDir)
	}
	if r.record, err = host.OpenRecord(config.DataDir); err != nil {
		return r, err
	}
	if err = r.record.CheckRecoverable(); err != nil {
		return r, err
	}
	if r.record.Identity().Cluster == 0 {
		return r, errors.New("this host has never been in a cluster: there is nothing to recover")
	}
	files, err := wal.DirFS(filepath.Join(config.DataDir, "wal"))
	if err != nil {
		return r, err
	}
	if r.log, err = wal.Open(files, wal.OptionsFor(config.DataDir)); err != nil {
		return r, fmt.Errorf("open WAL: %w", err)
	}
	if err = r.record.Begin(r.log.StartSequence()); err != nil {
		return r, err
	}
	if r.groups, err = consensus.ReadRecoveryStates(r.log); err != nil {
		return r, err
	}
	r.view, err = r.readView()
	return r, err
}

// Close closes the WAL and unlocks the data directory.
func (r *StoppedHost) Close() error {
	var errs []error
	if r.log != nil {
		errs = append(errs, r.log.Close())
	}
	if r.record != nil {
		errs = append(errs, r.record.Close())
	}
	return errors.Join(errs...)
}

// readView returns the metadata after applying all mnode entries in the WAL.
func (r *StoppedHost) readView() (*mnode.View, error) {
	g, ok := r.remains(id.Mnode)
	if !ok {
		return nil, errors.New("this host has no replica of the metadata, so it cannot continue alone")
	}
	m, err := mnode.Open(filepath.Join(r.config.DataDir, "mnode"), g.Checkpoint)
	if err != nil {
		return nil, err
	}
	for next := m.Applied() + 1; next <= g.Last.Index; {
		stored, err := r.log.Entries(id.Mnode, max(next, g.Checkpoint+1), g.Last.Index+1, 1<<20)
		if err != nil {
			return nil, fmt.Errorf("read metadata: %w", err)
		}
		var entries []consensus.Entry
		for _, e := range stored {
			if next = e.Index + 1; e.Type == 0 && len(e.Data) > 0 {
				entries = append(entries, consensus.Entry{Index: e.Index, Term: e.Term, Data: e.Data})
			}
		}
		if _, err := m.Apply(entries); err != nil {
			return nil, err
		}
	}
	return m.View(), nil
}

func (r *StoppedHost) remains(g id.Group) (consensus.RecoveryState, bool) {
	i := slices.IndexFunc(r.groups, func(x consensus.RecoveryState) bool { return x.Group == g })
	if i < 0 {
		return consensus.RecoveryState{}, false
	}
	return r.groups[i], true
}

// Lost returns the data hosts that the recovery abandons.
func (r *StoppedHost) Lost() []mnode.Dnode {
	return slices.DeleteFunc(r.view.Live(), func(d mnode.Dnode) bool { return d.UUID == r.record.Identity().UUID })
}

// Dnode returns this host's dnode ID.
func (r *StoppedHost) Dnode() id.Host { return r.record.Identity().Dnode }

// Connect connects to the arbitrators and stays connected until ctx ends. It returns an error if
// another data host answers. If done is not nil, the caller must wait for it after ctx ends.
func (r *StoppedHost) Connect(ctx context.Context) (done <-chan struct{}, err error) {
	identity := r.record.Identity()
	seen := host.OpenLineages(r.config.DataDir, r.slog)
	r.net = peer.NewNet(peer.Config{
		Key: identity.Key, Addr: r.config.EndPoint(), Lineage: r.record.Lineage(),
		// An arbitrator with a stale directory may have forgotten an earlier permission (R30).
		Verify: seen.Verify, OnSequence: seen.ObserveSequence,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
			select {
			case r.frames <- frame{from.UUID, msgs}:
			case <-ctx.Done():
			}
		},
	}, identity.Peer(), r.slog)
	r.arbitrators = r.findArbitrators(ctx)
	var peers []peer.Peer
	for _, a := range r.arbitrators {
		if a.addr != "" {
			peers = append(peers, peer.Peer{UUID: a.uuid, Addrs: []string{a.addr}, Arbitrator: true, AdmissionKey: r.enrol})
		}
	}
	r.net.SetPeers(peers)
	l, err := net.Listen("tcp", r.config.Listen(r.config.ServerPort))
	if err != nil {
		return nil, fmt.Errorf("listen on this host's port (is tnode still running?): %w", err)
	}
	ended := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { _ = r.net.Run(ctx, l) }) // both end with ctx
	running.Go(func() { _ = seen.Run(ctx, func() uint64 { return 0 }, nil) })
	go func() {
		running.Wait()
		close(ended)
	}()
	for _, d := range r.Lost() {
		if r.isReachable(ctx, d) {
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
func (r *StoppedHost) isReachable(ctx context.Context, d mnode.Dnode) bool {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	body, _ := json.Marshal(map[string]string{"end_point": r.config.EndPoint()}) // cannot fail for a map of strings
	_, err := r.net.CallAddr(ctx, d.EndPoint, peer.Secret{}, "cluster.lookup", body)
	return err == nil || errors.As(err, new(*peer.CallError))
}

// Rewrite makes this host the only member of its groups. If an earlier run was interrupted, it
// completes that run's plan.
func (r *StoppedHost) Rewrite(now time.Time) error {
	plan, begun := r.record.Recovery()
	if !begun || plan.Done {
		command, err := mnode.RecoverCommand(r.view, r.record.Identity().UUID)
		if err != nil {
			return err
		}
		plan = host.Recovery{At: now.UTC(), On: r.config.EndPoint(), Survivor: command.Survivor, Replicas: command.Replicas, History: r.view.NextHistory()}
		for _, d := range r.Lost() {
			if !d.UUID.IsZero() {
				plan.Abandoned = append(plan.Abandoned, d.UUID)
			}
		}
		if err := r.record.BeginRecovery(plan); err != nil {
			return err
		}
	}
	if err := r.rewriteLog(plan); err != nil {
		return err
	}
	return r.record.EndRecovery(r.overrides)
}

// rewriteLog applies plan to the WAL in one write. It is idempotent.
func (r *StoppedHost) rewriteLog(plan host.Recovery) error {
	last, err := mnode.Envelope{
		At: plan.At, Command: mnode.Recover{Survivor: plan.Survivor, Replicas: plan.Replicas, History: plan.History},
	}.Encode()
	if err != nil {
		return err
	}
	var ops []wal.Op
	for _, n := range plan.Replicas {
		g, ok := r.remains(n.Group)
		switch {
		case !ok:
			return fmt.Errorf("cannot recover group %d: its replica is missing from the WAL", n.Group)
		case g.Replica == n.To:
			continue // the interrupted run has already rewritten it
		case n.Group == id.Mnode:
			ops = append(ops, g.ForceSingleMember(n.To, r.record.Identity().UUID, last))
		default:
			ops = append(ops, g.ForceSingleMember(n.To, r.record.Identity().UUID))
		}
	}
	err = r.log.Append(ops)
	if err == nil {
		err = r.log.Flush()
	}
	if err == nil {
		err = r.log.Sync()
	}
	if err != nil {
		return fmt.Errorf("rewrite the WAL: %w", err)
	}
	return nil
}
