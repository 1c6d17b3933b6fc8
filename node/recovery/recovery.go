// Package recovery works on the data directory of a stopped host: it makes that host the
// only one of its cluster when the others are lost for good (tnode recover).
//
// It never runs beside a host that serves, and decides nothing that an operator has not
// said.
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

// StoppedHost is a data host that can be made the only one of its cluster (R35), when
// the others are lost for good and it lacks what was written without it. It holds
// the data directory from Open to Close.
//
// What is done, in this order, so that there are never two masters:
//
//  1. no other data host answers;
//  2. the arbitrator gives permission, to one host only, and retires its replicas of
//     every group: whoever comes back gets no vote;
//  3. the log is rewritten in one write: every group has this host as its only
//     member, under a new replica id, so that nothing which is said to the old
//     one is heard;
//  4. the record of this host says so, and refuses the directories that were
//     given up.
//
// A death after 2 leaves a cluster without a master; the tool is run again.
type StoppedHost struct {
	config conf.Config
	record *host.Record
	log    *wal.Log
	view   *mnode.View // as of the end of the log
	groups []consensus.Remains
	net    *peer.Net
	frames chan frame
	slog   *slog.Logger
	enrol  peer.Secret // what is in the file enrolKey; zero: none is configured

	arbitrators []arbitrator
	heard       map[id.UUID]bool // the directories that have said anything in this run
	over        bool             // permission was given over another survivor, who is lost
}

// frame is what an arbitrator has said.
type frame struct {
	from     id.UUID
	messages []peer.Message
}

// ErrNoArbitrator means that an arbitrator did not answer: it can still vote for
// a host that was given up.
var ErrNoArbitrator = errors.New("the arbitrator does not answer")

// Open opens the data directory of a stopped host. enrol is what enrolKey names.
func Open(config conf.Config, enrol peer.Secret, log *slog.Logger) (r *StoppedHost, err error) {
	r = &StoppedHost{config: config, enrol: enrol, slog: log, frames: make(chan frame, 16), heard: map[id.UUID]bool{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	if _, err = os.Stat(config.DataDir); errors.Is(err, fs.ErrNotExist) { // and is not made, least of all by root
		return r, fmt.Errorf("there is no data directory %s: this host has never been in a cluster", config.DataDir)
	}
	if r.record, err = host.OpenRecord(config.DataDir); err != nil {
		return r, err
	}
	if err = r.record.MayRecover(); err != nil {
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
		return r, fmt.Errorf("open log: %w", err)
	}
	if err = r.record.Begin(r.log.StartSequence()); err != nil {
		return r, err
	}
	if r.groups, err = consensus.ReadRemains(r.log); err != nil {
		return r, err
	}
	r.view, err = r.readView()
	return r, err
}

// Close gives the directory back.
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

// readView returns the metadata with everything that the log holds of it.
func (r *StoppedHost) readView() (*mnode.View, error) {
	g, ok := r.remains(id.Mnode)
	if !ok {
		return nil, errors.New("this host holds no replica of the metadata, so it can't go on alone")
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

func (r *StoppedHost) remains(g id.Group) (consensus.Remains, bool) {
	i := slices.IndexFunc(r.groups, func(x consensus.Remains) bool { return x.Group == g })
	if i < 0 {
		return consensus.Remains{}, false
	}
	return r.groups[i], true
}

// Lost lists the data hosts that are to be given up.
func (r *StoppedHost) Lost() []mnode.Dnode {
	return slices.DeleteFunc(r.view.Live(), func(d mnode.Dnode) bool { return d.UUID == r.record.Identity().UUID })
}

// Dnode is this host's number.
func (r *StoppedHost) Dnode() id.Host { return r.record.Identity().Dnode }

// Connect makes connections to the arbitrators that vote here, until ctx ends,
// and refuses if one of the other data hosts answers. The caller waits for
// done.
func (r *StoppedHost) Connect(ctx context.Context) (done <-chan struct{}, err error) {
	who := r.record.Identity()
	seen := host.OpenLineages(r.config.DataDir, r.slog)
	r.net = peer.NewNet(peer.Config{
		Key: who.Key, Addr: r.config.EndPoint(), Lineage: r.record.Lineage(),
		// An old copy of an arbitrator may have forgotten whom it gave permission (R30).
		Verify: seen.Verify, OnSequence: seen.Heard,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) {
			select {
			case r.frames <- frame{from.UUID, msgs}:
			case <-ctx.Done():
			}
		},
	}, who.Peer(), r.slog)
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
		return nil, fmt.Errorf("take this host's port (is tnode still running?): %w", err)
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
		if r.answers(ctx, d) {
			return ended, fmt.Errorf("dnode %d answers at %s: it is not lost; start this host, and see tnode status", d.ID, d.EndPoint)
		}
	}
	return ended, nil
}

// answerWithin is how long a host may take to answer here, farWithin an arbitrator: it
// may be a second away, and a connection takes several ways.
const answerWithin, farWithin = 3 * time.Second, 8 * time.Second

// askAgain is how often an arbitrator is asked that does not answer.
const askAgain = 300 * time.Millisecond

// answers reports whether a data host's process is there.
func (r *StoppedHost) answers(ctx context.Context, d mnode.Dnode) bool {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	body, _ := json.Marshal(map[string]string{"end_point": r.config.EndPoint()}) // a map of strings always can be
	_, err := r.net.CallAddr(ctx, d.EndPoint, peer.Secret{}, "cluster.lookup", body)
	return err == nil || errors.As(err, new(*peer.CallError))
}

// Rewrite makes this host the only member of its groups. What an interrupted run
// has begun is ended as it was begun.
func (r *StoppedHost) Rewrite(now time.Time) error {
	plan, begun := r.record.Recovery()
	if !begun || plan.Done {
		command, err := r.view.Survive(r.record.Identity().UUID)
		if err != nil {
			return err
		}
		plan = host.Recovery{At: now.UTC(), On: r.config.EndPoint(), Survivor: command.Survivor, Replicas: command.Replicas, History: r.view.NextHistory()}
		for _, d := range r.Lost() {
			if !d.UUID.IsZero() {
				plan.GivenUp = append(plan.GivenUp, d.UUID)
			}
		}
		if err := r.record.BeginRecovery(plan); err != nil {
			return err
		}
	}
	if err := r.rewriteLog(plan); err != nil {
		return err
	}
	return r.record.EndRecovery(r.over)
}

// rewriteLog does to the log what the plan says, in one write, unless that is
// done.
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
			return fmt.Errorf("the log has lost the replica of group %d: it can't go on", n.Group)
		case g.Replica == n.To:
			continue // by the run that was interrupted
		case n.Group == id.Mnode:
			ops = append(ops, g.Only(n.To, r.record.Identity().UUID, last))
		default:
			ops = append(ops, g.Only(n.To, r.record.Identity().UUID))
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
		return fmt.Errorf("rewrite the log: %w", err)
	}
	return nil
}
