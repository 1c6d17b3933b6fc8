package arbitrator

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file has the Server, the shell that performs the machine's I/O. One loop takes frames from
// the intake queue, steps the machine, appends its Writes (changed vote records) to the WAL and reports
// finished syncs to the machine. A frame is a list of messages from one host.
//
// The generation is the number of durable Writes. Hosts remember it to detect that the arbitrator's
// data directory was restored from an old copy. Rules such as R30 are in docs/internals/quorum.md.

const (
	// saveHostsInterval is how often the hosts' WAL sequence numbers are saved. It matches the
	// interval of the updates that an idle arbitrator receives (R19).
	saveHostsInterval = 5 * time.Second
	// generationInterval is how often the generation is sent to all hosts. Only followers need
	// this, because every response to a leader includes it. It is infrequent because sending
	// it to two hosts costs 320 bytes on the wire, including headers.
	generationInterval = 15 * time.Second
)

// maxPendingOps limits the WAL operations that wait for the disk. At this limit the loop takes no more
// frames, which applies backpressure to connections. A disk that is merely slow must stay below it,
// because heartbeats are answered during a sync (R47). Each group adds only a few operations per sync.
const maxPendingOps = 8192

// A Server connects a Machine to a disk and a network port. Its loop owns the machine and the
// store. A wal.Writer syncs the changes of all clusters together. The transport's goroutines queue
// incoming frames in the intake.
type Server struct {
	// Storage is that of the data directory, and is reported to the hosts. Set it before Run.
	Storage mounts.Storage
	// Alerts, if set before Run, is reported in the Status and to the hosts.
	Alerts Alerts

	addr    string
	store   *Store
	writer  *wal.Writer
	net     *peer.Net
	intake  *intake
	log     *slog.Logger
	started time.Time

	alertTests testLimit

	// ---- input to the loop from other goroutines ----
	durableBatch atomic.Uint64 // number of the last batch that is durable
	synced       loop.Waker    // signals a change of durableBatch
	diskMon      diskMonitor
	calls        chan func()      // from inLoop
	staleReports chan peer.Remote // hosts that report this directory as stale; dropped if full, as they retry

	// ---- owned by Run's loop ----
	machine       *Machine
	lastBatch     uint64                   // number of the last batch appended
	pending       []pendingBatch           // batches that are not durable yet, oldest first
	pendingOps    int                      // their total size
	seen          map[id.Cluster]time.Time // when each cluster's last frame arrived
	refused       staleRefusals            // hosts that have rejected this directory as stale
	lastBroadcast uint64                   // last generation sent to all hosts
	limitLogged   bool                     // reaching MaxClusters has been logged
}

// pendingBatch is an append to the WAL that is not yet durable. It may hold a Write, which is the
// machine's set of changed vote records. Batches are numbered separately from Writes, because the
// server also appends changes to clusters, hosts and keys.
type pendingBatch struct {
	number  uint64
	ops     int           // at least 1
	seq     uint64        // of the machine's Write in it, or of the last one before
	since   time.Time     // when it was appended
	keys    keyUpdate     // keys stored by this batch; zero if none
	durable chan struct{} // if not nil, closed when the batch is durable
}

// NewServer returns a server for a store from OpenStore and its records. addr is the listen
// address, used only in status output.
func NewServer(store *Store, records []Record, addr string, log *slog.Logger) *Server {
	s := &Server{
		addr: addr, store: store, log: log, started: time.Now(), intake: newIntake(),
		synced: loop.NewWaker(), calls: make(chan func()),
		staleReports: make(chan peer.Remote, 16), seen: make(map[id.Cluster]time.Time), refused: make(staleRefusals),
	}
	s.diskMon.disk, s.diskMon.log = store.disk, log

	cfg := DefaultConfig()
	cfg.PulseDelay = ServerPulseDelay
	s.machine = NewMachine(cfg, store.UUID(), store.Generation(), records, store.Survivors()...)
	s.writer = wal.NewWriter(store.Log(), wal.WriterConfig{Log: log, Full: s.diskMon.walFull.Store, Done: func(n uint64) {
		s.durableBatch.Store(n)
		s.synced.Wake()
	}})
	return s
}

// ErrReinitialized means that the data directory was stale and has been reinitialized with a new
// identity.
var ErrReinitialized = errors.New("the data directory was stale and has been reinitialized")

// Run serves connections from l until ctx is cancelled, and then returns nil. It returns an error
// if the disk fails; the stored state is then unknown and the process must exit. After ErrReinitialized,
// the caller should reopen the store and serve it again. Run closes l and the store.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	var nonce [8]byte
	rand.Read(nonce[:]) // never fails (crypto/rand, Go 1.24)
	if err := s.store.Begin(binary.LittleEndian.Uint64(nonce[:])); err != nil {
		l.Close()
		return errors.Join(fmt.Errorf("vote store: %w", err), s.store.Log().Close())
	}

	s.net = peer.NewNet(peer.Config{
		Key: s.store.Key(), Keys: s.store, // no Addr: hosts use their configured address
		Lineage: s.store.Lineage(), Verify: s.verify, OnRejectedAsStale: s.onRejectedAsStale, MessageCost: s.store.messageCost,
		Storage: s.Storage,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) { s.intake.put(ctx, frame{from, msgs}) },
		OnSequence: func(from peer.Remote, sequence uint64) {
			s.onSequence(from, sequence)
			if s.store.HasNewerKeys(from) { // an idle cluster may send no other frame
				s.intake.put(ctx, frame{remote: from})
			}
		},
	}, peer.Identity{}, s.log)

	s.net.HandleAll(peer.CallLookup, s.lookup)
	s.net.HandleAll(peer.CallClock, peer.AnswerClock)
	s.net.HandleAll(peer.CallSighting, s.sighting)
	if s.Alerts != nil {
		s.net.HandleAll(peer.CallAlertTest, s.testAlerts)
		defer loop.Go(ctx, s.announceAlerting)()
	}

	// The network and the writer outlive the loop, to send its last messages and to
	// sync its last batch.
	background := context.WithoutCancel(ctx)
	var writeErr error
	stopWriter := loop.Go(background, func(writing context.Context) {
		writeErr = s.writer.Run(writing)
		stop(writeErr)
	})
	stopNet := loop.Go(background, func(serving context.Context) {
		if err := s.net.Run(serving, l); ctx.Err() == nil {
			stop(err)
		}
	})
	stopDiskMon := loop.Go(background, s.diskMon.run)

	reinitialize := s.loop(ctx)
	stopNet()
	stopDiskMon()
	stopWriter()

	if reinitialize && writeErr == nil {
		writeErr = s.store.Reinitialize()
	}
	if err := s.store.Log().Close(); err != nil && writeErr == nil {
		writeErr = fmt.Errorf("close vote store: %w", err)
	}

	if writeErr != nil {
		return fmt.Errorf("vote store: %w", writeErr)
	}
	if reinitialize {
		return ErrReinitialized
	}
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// loop passes incoming frames and completed syncs to the machine and performs its effects. It
// returns false when ctx ends, and true when the directory is stale and has no usable vote left.
func (s *Server) loop(ctx context.Context) (reinitialize bool) {
	save, broadcast := time.NewTicker(saveHostsInterval), time.NewTicker(generationInterval)
	defer func() {
		save.Stop()
		broadcast.Stop()
		s.saveHosts()
		s.broadcastGeneration() // final update before shutdown
	}()

	var deadline <-chan time.Time // the machine's; it only moves forward, so an early timer is harmless
	for ctx.Err() == nil {
		if at, ok := s.machine.Deadline(); ok && deadline == nil {
			deadline = time.After(at - time.Since(s.started))
		}

		ready := s.intake.ready
		if s.pendingOps >= maxPendingOps {
			ready = nil // take no frames until a sync finishes
		}

		var events []Event
		select {
		case <-ctx.Done():
			return false
		case call := <-s.calls:
			call()
			continue
		case <-deadline:
			deadline = nil
		case <-save.C:
			s.saveHosts()
			continue
		case <-broadcast.C:
			s.broadcastGeneration()
			continue
		case by := <-s.staleReports:
			s.refused.record(by.Cluster, by.UUID, time.Now())
			s.applyEffects(s.machine.Step(time.Since(s.started), []Event{RolledBack{Cluster: by.Cluster}}))
			if s.machine.CanReinitialize() {
				return true
			}
			continue
		case <-s.synced:
			events = s.collectSynced(events)
		case <-ready:
			events = s.receive(events)
			if len(events) == 0 {
				continue
			}
		}

		s.applyEffects(s.machine.Step(time.Since(s.started), events))
	}
	return false
}

// inLoop runs f on the server's loop and waits for it. It returns an error, and does not run f, if
// ctx ends before the loop is ready.
func (s *Server) inLoop(ctx context.Context, f func()) error {
	done := make(chan struct{})
	select {
	case s.calls <- func() { f(); close(done) }:
		<-done
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the arbitrator: %w", context.Cause(ctx))
	}
}

// collectSynced removes the durable batches from s.pending and appends a Synced event if they include a
// Write.
func (s *Server) collectSynced(events []Event) []Event {
	done, seq := s.durableBatch.Load(), uint64(0)
	for len(s.pending) > 0 && s.pending[0].number <= done {
		seq = s.pending[0].seq
		s.store.ActivateKeys(s.pending[0].keys)
		if durable := s.pending[0].durable; durable != nil {
			close(durable)
		}
		s.pendingOps -= s.pending[0].ops
		s.pending = s.pending[1:]
	}

	if seq == 0 {
		return events
	}
	return append(events, Synced{Seq: seq})
}

// receive takes frames from the intake and appends them to events. For each frame, it:
//
//  1. Registers the sender's cluster, if it is new and the frame would create state for it. Other
//     frames of an unknown cluster go straight to the machine, which has no records for them. A sender
//     that may no longer enrol is disconnected.
//  2. Disconnects the sender and drops the frame if the key that it proved in its handshake is not
//     among the cluster's stored keys.
//  3. Stores changes of the host's address and of the cluster's keys. New keys take effect only
//     when they are durable, in collectSynced.
//  4. Appends a Received event. A frame without messages gets none: Run queues such frames only to
//     trigger step 3.
func (s *Server) receive(events []Event) []Event {
	now := time.Now()
	links := sync.OnceValue(s.net.Links) // lists all clusters, so compute it at most once per batch
	for _, f := range s.intake.take() {
		clusterKeys, known := s.store.VotesKeys(f.remote.Cluster)
		if !known && !s.mayEnrol(f.remote) {
			s.net.Close(f.remote) // on reconnecting it receives the reason
			continue
		}

		atLimit := false
		if !known && s.createsState(f.messages) {
			known = s.registerCluster(f.remote)
			clusterKeys, atLimit = f.remote.VotesKeys, !known
		}

		if known && !clusterKeys.Has(f.remote.Proved) {
			s.log.Warn("host disconnected: its secret is no longer valid, or another cluster has the same ID",
				"cluster", uint64(f.remote.Cluster), "addr", f.remote.Source)
			s.net.Close(f.remote)
			continue
		}

		if known {
			s.seen[f.remote.Cluster] = now
			if op, isNew := s.store.RecordHost(f.remote); isNew {
				s.append([]wal.Op{op}, 0)
			}
			s.store.MarkAlive(f.remote, now)
			if op, isNew := s.store.StageKeys(f.remote); isNew {
				s.append([]wal.Op{op}, 0)
				s.pending[len(s.pending)-1].keys = keyUpdate{f.remote.Cluster, f.remote.VotesKeys}
			}
		}

		if len(f.messages) == 0 {
			continue
		}
		r := Received{
			Cluster:      f.remote.Cluster,
			From:         f.remote.UUID,
			To:           s.store.UUID(),
			Messages:     f.messages,
			ClusterLimit: atLimit,
		}
		if slices.ContainsFunc(f.messages, func(m peer.Message) bool { return m.Kind == peer.KindRecoveryRequest }) {
			r.Others = otherHosts(links(), f.remote)
		}
		events = append(events, r)
	}
	return events
}

// mayEnrol reports whether the unknown cluster of r may enrol. Since its handshake, another cluster may have
// enrolled, or a key may have been set.
func (s *Server) mayEnrol(r peer.Remote) bool {
	key, open := s.store.Admission()
	if key != (peer.Secret{}) {
		return r.Keyed
	}
	return open
}

// otherHosts returns the connected hosts in the cluster of except, without except itself.
func otherHosts(links []peer.Link, except peer.Remote) (list []ConnectedHost) {
	for _, l := range links {
		if r := l.Remote; r.Cluster == except.Cluster && r.UUID != except.UUID && l.Classes[peer.Beats] {
			list = append(list, ConnectedHost{Directory: r.UUID, Dnode: r.Host})
		}
	}
	return list
}

// createsState reports whether messages include a request that creates state on this arbitrator: an
// enrolment, a retirement or a forced recovery.
func (s *Server) createsState(messages []peer.Message) bool {
	return slices.ContainsFunc(messages, func(m peer.Message) bool {
		switch m.Kind {
		case peer.KindEnroll, peer.KindRetire:
			return m.Enroll.Witness == s.store.UUID()
		case peer.KindRecoveryRequest:
			return m.RecoveryRequest.Witness == s.store.UUID()
		}
		return false
	})
}

// registerCluster registers the cluster of r, and returns false if MaxClusters is reached. The cluster's keys
// become durable before its first record, and thus before any response.
func (s *Server) registerCluster(r peer.Remote) bool {
	op, ok := s.store.RegisterCluster(r.Cluster, r.VotesKeys)
	if !ok {
		if !s.limitLogged {
			s.log.Error("cluster limit reached, enrolment refused: see tarbitrator status",
				"cluster", uint64(r.Cluster), "addr", r.Source, "limit", MaxClusters)
		}
		s.limitLogged = true
		return false
	}

	s.append([]wal.Op{op}, 0)
	if c := s.machine.clusters[r.Cluster]; c != nil { // it was forgotten
		s.store.markLost(&c.survivor)
	}
	s.log.Info("cluster enrolled", "cluster", uint64(r.Cluster), "host", uint32(r.Host), "addr", r.Source)
	return true
}

// verify implements peer.Config.Verify.
func (s *Server) verify(c id.Cluster, u id.UUID, l peer.Lineage) error {
	newlyStale, err := s.store.Verify(c, u, l)
	if newlyStale {
		s.log.Error("host refused: its data directory is stale",
			"cluster", uint64(c), "host", u, "err", err)
	}
	return err
}

// onSequence records a host's WAL sequence number, and disconnects a host that was declared lost.
func (s *Server) onSequence(from peer.Remote, sequence uint64) {
	// The connection may have claimed the cluster's ID, with a key of its own, before that cluster enrolled.
	if s.checkEnrolled(from) != nil {
		return
	}

	s.store.RecordSequence(from, sequence)
	s.store.MarkAlive(from, time.Now())
	if s.store.FenceIfLost(from) {
		s.log.Error("host refused: it was declared lost but is still serving",
			"cluster", uint64(from.Cluster), "host", uint32(from.Host), "addr", from.Source)
		s.net.Close(from) // on reconnecting it receives the reason and stops
	}
}

// onRejectedAsStale implements peer.Config.OnRejectedAsStale.
func (s *Server) onRejectedAsStale(by peer.Remote, _ peer.StaleCause, _ string) {
	s.log.Debug("data directory refused by a host", "cluster", uint64(by.Cluster), "host", uint32(by.Host), "addr", by.Source)
	select {
	case s.staleReports <- by:
	default:
	}
}

// broadcastGeneration sends the generation to all hosts if it has advanced (R30).
func (s *Server) broadcastGeneration() {
	if g := s.machine.Generation(); g > s.lastBroadcast {
		s.lastBroadcast = g
		s.net.AnnounceSequence(g)
	}
}

// saveHosts writes the host changes that no other batch has included.
func (s *Server) saveHosts() {
	if ops := s.store.TakeUnsavedHosts(); len(ops) > 0 {
		s.append(ops, 0)
	}
}

// append sends a batch to the disk. seq is that of the Write in it; zero: none.
func (s *Server) append(ops []wal.Op, seq uint64) {
	s.lastBatch++
	if seq == 0 && len(s.pending) > 0 {
		seq = s.pending[len(s.pending)-1].seq
	}
	batch := pendingBatch{number: s.lastBatch, ops: max(len(ops), 1), seq: seq, since: time.Now()}
	s.pending = append(s.pending, batch)
	s.pendingOps += batch.ops
	s.writer.Append(s.lastBatch, ops)
}

// applyEffects carries out the machine's effects.
func (s *Server) applyEffects(effects []Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case Write:
			s.append(append(s.store.Ops(e), s.store.TakeUnsavedHosts()...), e.Seq)
		case Send:
			// The frame is dropped if the send queue is full; the hosts retry.
			s.net.SendTo(e.Cluster, e.To, peer.Beats, e.Messages)
		case Report:
			if e.IsError {
				s.log.Error(e.Message, e.Args...)
			} else {
				s.log.Info(e.Message, e.Args...)
			}
		}
	}
}

// lookupRequest and lookupReply are the messages of peer.CallLookup, which finds the
// cluster that has a host with a given endpoint.
type lookupRequest struct {
	EndPoint  string     `json:"end_point"`
	Cluster   id.Cluster `json:"cluster,string"` // the caller's cluster; zero: none yet
	Challenge []byte     `json:"challenge"`      // requests lookupReply.Endorsement; may be empty
}

type lookupReply struct {
	Known       bool       `json:"known"`
	Cluster     id.Cluster `json:"cluster,string"`
	Dnode       id.Host    `json:"dnode"`
	Witness     string     `json:"witness"`
	Others      []string   `json:"others,omitempty"`       // endpoints of the cluster's other hosts
	ServesOther bool       `json:"serves_other,omitempty"` // the caller's cluster cannot enrol, because another one was first
	// SinceContact is the time, in nanoseconds, since that host was last heard from. It is zero if
	// the host has not been heard from since the arbitrator started.
	SinceContact time.Duration `json:"lives,omitempty"`
	// Endorsement proves which identity this directory had before it was reinitialized; see peer.Key.Endorse.
	Endorsement []byte `json:"endorsement,omitempty"`
}

// lookup serves a host that must decide whether to create a new cluster. It requires no secret,
// because the caller already has the endpoint.
func (s *Server) lookup(_ context.Context, _ peer.Remote, req []byte) ([]byte, error) {
	var q lookupRequest
	if err := json.Unmarshal(req, &q); err != nil {
		return nil, fmt.Errorf("read %s: %w", peer.CallLookup, err)
	}

	r := lookupReply{Witness: s.store.UUID().String()}
	if info, ok := s.store.Lookup(q.EndPoint, q.Cluster); ok {
		r.Known, r.Cluster, r.Dnode, r.Others = true, info.Cluster, info.Dnode, info.Others
		if !info.LastContact.IsZero() {
			r.SinceContact = max(1, time.Since(info.LastContact))
		}
	}

	if former := s.store.formerKey; former != (peer.Key{}) && len(q.Challenge) > 0 {
		var err error
		if r.Endorsement, err = former.Endorse(s.store.UUID(), q.Challenge); err != nil {
			return nil, err
		}
	}

	_, open := s.store.Admission()
	_, enrolled := s.store.VotesKeys(cmp.Or(q.Cluster, r.Cluster)) // a caller without a cluster may have lost its disk
	r.ServesOther = !open && !enrolled
	return json.Marshal(r)
}
