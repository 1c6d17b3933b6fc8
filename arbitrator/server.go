package arbitrator

import (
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
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

const (
	// keepSeenEvery is how often what hosts told is written down: the rhythm
	// of the pulse (R19).
	keepSeenEvery = 5 * time.Second
	// generationEvery is how often all hosts are told the generation. Leaders
	// hear it with every answer, so it is for the others, and dear: to tell two
	// hosts costs 320 bytes on the wire with all headers.
	generationEvery = 15 * time.Second
)

// maxOutstanding is how many batches may wait for the disk before the machine
// takes no more: one that is being synced and one that gathers. Connections are
// held back meanwhile.
const maxOutstanding = 2

// Server gives a Machine a disk and a port. Its loop owns the machine and the
// store; a Writer syncs, all clusters' changes together; the transport's
// goroutines only fill the intake.
type Server struct {
	addr    string
	enrol   peer.Secret // what clusters must have that are not known yet; zero: nothing
	store   *Store
	writer  *wal.Writer
	net     *peer.Net
	intake  *intake
	log     *slog.Logger
	started time.Time

	done   atomic.Uint64 // number of the last batch that is durable
	synced loop.Bell     // done has changed
	room   room
	asked  chan chan<- Status
	copied chan peer.Remote // a host says that this directory is an old copy; full: it will say so again

	// ---- owned by Run's loop ----
	machine *Machine
	number  uint64    // of the last batch
	pending []pending // batches that are not durable yet, oldest first
	seen    map[id.Cluster]time.Time
	refused refusals
	told    uint64 // generation that all hosts were told
	full    bool   // it was said that there is no place for another cluster
}

// pending is a batch on its way to the disk.
type pending struct {
	number uint64
	seq    uint64 // of the machine's Write in it, or of the last one before
	since  time.Time
	keys   announced // in it; of no cluster: none
}

// NewServer returns a server for a store that OpenStore returned, and the
// records that were in it. addr is where it listens, for status screens. enrol is the
// enrolment key: clusters that are not known yet must have it; zero: anybody may enrol.
func NewServer(store *Store, records []Record, addr string, enrol peer.Secret, log *slog.Logger) *Server {
	if enrol == (peer.Secret{}) { // any machine can invent a cluster and cause its log records
		log = loglimit.New(log)
	}
	s := &Server{
		addr: addr, enrol: enrol, store: store, log: log, started: time.Now(), intake: newIntake(),
		synced: loop.NewBell(), asked: make(chan chan<- Status),
		copied: make(chan peer.Remote, 16), seen: make(map[id.Cluster]time.Time), refused: make(refusals),
	}
	s.room.disk, s.room.log = store.disk, log
	s.machine = NewMachine(DefaultConfig(), store.UUID(), store.Generation(), records, store.Survivors()...)
	s.writer = wal.NewWriter(store.Log(), wal.WriterConfig{Log: log, Full: s.room.reserve.Store, Done: func(n uint64) {
		s.done.Store(n)
		s.synced.Ring()
	}})
	return s
}

// ErrRenewed means that the directory was an old copy, and has begun anew.
var ErrRenewed = errors.New("the data directory was an old copy: it has begun anew")

// Run serves connections of l until ctx ends (the answer is nil) or the disk
// fails: then nobody knows what is on it, and the process must stop. After
// ErrRenewed the store is to be opened and served again. Run closes l and the store.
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
		Key: s.store.Key(), Keys: s.store, AdmissionKey: s.enrol, // no Addr: hosts know best where they reach it
		Lineage: s.store.Lineage(), Verify: s.verify, OnRefusedAsCopy: s.refusedAsCopy,
		OnFrame: func(from peer.Remote, _ peer.Class, msgs []peer.Message) { s.intake.put(ctx, frame{from, msgs}) },
		OnSequence: func(from peer.Remote, sequence uint64) {
			s.heard(from, sequence)
			if s.store.TellsKeys(from) { // a cluster that needs no votes now may say no more than this
				s.intake.put(ctx, frame{remote: from})
			}
		},
	}, peer.Identity{}, s.log)
	s.net.HandleAll("cluster.lookup", s.lookup)
	s.net.HandleAll(peer.CallClock, peer.AnswerClock)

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
	stopRoom := loop.Go(background, s.room.run)
	spent := s.loop(ctx)
	stopNet()
	stopRoom()
	stopWriter()
	if spent && writeErr == nil {
		writeErr = s.store.Renew()
	}
	if err := s.store.Log().Close(); err != nil && writeErr == nil {
		writeErr = fmt.Errorf("close vote store: %w", err)
	}
	if writeErr != nil {
		return fmt.Errorf("vote store: %w", writeErr)
	}
	if spent {
		return ErrRenewed
	}
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

// loop owns the machine: it hands it what came in and what became durable, and
// carries out what it answers. It ends with ctx, or when the directory turns out to
// be an old copy without a vote.
func (s *Server) loop(ctx context.Context) (spent bool) {
	save, tell := time.NewTicker(keepSeenEvery), time.NewTicker(generationEvery)
	defer func() {
		save.Stop()
		tell.Stop()
		s.saveHosts()
		s.tellGeneration() // a goodbye
	}()
	for ctx.Err() == nil {
		ready := s.intake.ready
		if len(s.pending) >= maxOutstanding {
			ready = nil
		}
		var events []Event
		select {
		case <-ctx.Done():
			return false
		case answer := <-s.asked:
			answer <- s.status()
			continue
		case <-save.C:
			s.saveHosts()
			continue
		case <-tell.C:
			s.tellGeneration()
			continue
		case by := <-s.copied:
			s.refused.note(by.Cluster, by.UUID, time.Now())
			s.act(s.machine.Step(time.Since(s.started), []Event{RolledBack{Cluster: by.Cluster}}))
			if s.machine.Spent() {
				return true
			}
			continue
		case <-s.synced:
			events = s.settle(events)
		case <-ready:
			if events = s.receive(events); len(events) == 0 {
				continue
			}
		}
		s.act(s.machine.Step(time.Since(s.started), events))
	}
	return false
}

// settle tells the machine what has become durable.
func (s *Server) settle(events []Event) []Event {
	done, seq := s.done.Load(), uint64(0)
	for len(s.pending) > 0 && s.pending[0].number <= done {
		seq = s.pending[0].seq
		s.store.Confirm(s.pending[0].keys)
		s.pending = s.pending[1:]
	}
	if seq == 0 {
		return events
	}
	return append(events, Synced{Seq: seq})
}

// receive takes the frames that wait. A cluster is known from its first
// enrolment on: until then, nothing but enrolment is heard; afterwards, nobody
// who can't prove its secret.
func (s *Server) receive(events []Event) []Event {
	now := time.Now()
	links := sync.OnceValue(s.net.Links) // of all clusters: whoever asks much must not cost the others much
	for _, f := range s.intake.take() {
		votes, known := s.store.VotesKeys(f.remote.Cluster)
		noPlace := false
		if !known && s.enrols(f.messages) {
			known = s.adopt(f.remote)
			votes, noPlace = f.remote.Votes, !known
		}
		if known && !votes.Has(f.remote.Proved) {
			s.log.Warn("the secret that a host has proved is not valid any more, or another cluster has this number", "cluster", uint64(f.remote.Cluster), "addr", f.remote.Source)
			s.net.Close(f.remote)
			continue
		}
		if known {
			s.seen[f.remote.Cluster] = now
			if op, news := s.store.Note(f.remote); news {
				s.append([]wal.Op{op}, 0)
			}
			s.store.Lives(f.remote, now)
			if op, news := s.store.Announce(f.remote); news {
				s.append([]wal.Op{op}, 0)
				s.pending[len(s.pending)-1].keys = announced{f.remote.Cluster, f.remote.Votes}
			}
		}
		if len(f.messages) == 0 {
			continue
		}
		r := Received{Cluster: f.remote.Cluster, From: f.remote.UUID, To: s.store.UUID(), Messages: f.messages, Process: f.remote.Start.Nonce, NoPlace: noPlace}
		if slices.ContainsFunc(f.messages, func(m peer.Message) bool { return m.Kind == peer.KindSurvive }) {
			r.Others = others(links(), f.remote)
		}
		events = append(events, r)
	}
	return events
}

// others lists the hosts of a cluster, but for one, that are connected.
func others(links []peer.Link, but peer.Remote) (list []Present) {
	for _, l := range links {
		if r := l.Remote; r.Cluster == but.Cluster && r.UUID != but.UUID && l.Classes[peer.Beats] {
			list = append(list, Present{Directory: r.UUID, Dnode: r.Host})
		}
	}
	return list
}

// enrols reports whether a cluster asks for something here that must be remembered: a
// replica, or permission to go on alone.
func (s *Server) enrols(messages []peer.Message) bool {
	return slices.ContainsFunc(messages, func(m peer.Message) bool {
		return m.Kind == peer.KindEnroll && m.Enroll.Witness == s.store.UUID() ||
			m.Kind == peer.KindSurvive && m.Survive.Witness == s.store.UUID()
	})
}

// adopt makes a cluster known, if there is a place for it. What proves its
// hosts becomes durable before the record, and so before any answer.
func (s *Server) adopt(r peer.Remote) bool {
	op, ok := s.store.Adopt(r.Cluster, r.Votes)
	if !ok {
		if !s.full {
			s.log.Error("no place for another cluster: tarbitrator status says what to do", "cluster", uint64(r.Cluster), "addr", r.Source, "limit", MaxClusters)
		}
		s.full = true
		return false
	}
	s.append([]wal.Op{op}, 0)
	s.log.Info("cluster enrolled", "cluster", uint64(r.Cluster), "host", uint32(r.Host), "addr", r.Source)
	return true
}

// verify is a peer.Config's Verify.
func (s *Server) verify(c id.Cluster, u id.UUID, l peer.Lineage) error {
	news, err := s.store.Verify(c, u, l)
	if news {
		s.log.Error("a host's data directory is refused: what it offers does not continue what was seen of it",
			"cluster", uint64(c), "host", u, "err", err)
	}
	return err
}

// heard takes how far the log of a host has come.
func (s *Server) heard(from peer.Remote, sequence uint64) {
	s.store.Heard(from, sequence)
	s.store.Lives(from, time.Now())
	if s.store.Overruled(from) {
		s.log.Error("a host that was called lost serves: it is refused", "cluster", uint64(from.Cluster), "host", uint32(from.Host), "addr", from.Source)
		s.net.Close(from) // when it connects again it is told why, and stops
	}
}

// refusedAsCopy is a peer.Config's OnRefusedAsCopy.
func (s *Server) refusedAsCopy(by peer.Remote, _ string) {
	s.log.Debug("a host refuses this directory", "cluster", uint64(by.Cluster), "host", uint32(by.Host), "addr", by.Source)
	select {
	case s.copied <- by:
	default:
	}
}

// tellGeneration tells the hosts how far this directory has come, if that is
// news (R30).
func (s *Server) tellGeneration() {
	if g := s.machine.Generation(); g > s.told {
		s.told = g
		s.net.TellSequence(g)
	}
}

// saveHosts makes durable what no other write has taken along.
func (s *Server) saveHosts() {
	if ops := s.store.UnsavedHosts(); len(ops) > 0 {
		s.append(ops, 0)
	}
}

// append sends a batch to the disk. seq is that of the Write in it; zero: none.
func (s *Server) append(ops []wal.Op, seq uint64) {
	s.number++
	if seq == 0 && len(s.pending) > 0 {
		seq = s.pending[len(s.pending)-1].seq
	}
	s.pending = append(s.pending, pending{number: s.number, seq: seq, since: time.Now()})
	s.writer.Append(s.number, ops)
}

// act carries out the machine's effects.
func (s *Server) act(effects []Effect) {
	for _, e := range effects {
		switch e := e.(type) {
		case Write:
			s.append(append(s.store.Ops(e), s.store.UnsavedHosts()...), e.Seq)
		case Send:
			// A frame that finds no room is lost; the hosts repeat themselves.
			s.net.SendTo(e.Cluster, e.To, peer.Beats, e.Messages)
		case Report:
			if e.Bad {
				s.log.Error(e.What, e.Args...)
			} else {
				s.log.Info(e.What, e.Args...)
			}
		}
	}
}

// lookupRequest and lookupReply are the call cluster.lookup: does somebody know
// a cluster that has a host with this end point?
type lookupRequest struct {
	EndPoint string     `json:"end_point"`
	Cluster  id.Cluster `json:"cluster,string"` // of who asks; zero: none yet
}

type lookupReply struct {
	Known   bool       `json:"known"`
	Cluster id.Cluster `json:"cluster,string"`
	Dnode   id.Host    `json:"dnode"`
	Witness string     `json:"witness"`
	Others  []string   `json:"others,omitempty"` // end points of the cluster's other hosts
	// Lives: the host with that end point was heard so many nanoseconds ago. Zero: not
	// since the arbitrator started.
	Lives time.Duration `json:"lives,omitempty"`
}

// lookup answers a host that wonders whether to found a cluster. It needs no
// secret: the caller knows the end point already.
func (s *Server) lookup(_ context.Context, _ peer.Remote, req []byte) ([]byte, error) {
	var q lookupRequest
	if err := json.Unmarshal(req, &q); err != nil {
		return nil, fmt.Errorf("read cluster.lookup: %w", err)
	}
	r := lookupReply{Witness: s.store.UUID().String()}
	if place, ok := s.store.Lookup(q.EndPoint, q.Cluster); ok {
		r.Known, r.Cluster, r.Dnode, r.Others = true, place.Cluster, place.Dnode, place.Others
		if !place.Heard.IsZero() {
			r.Lives = max(1, time.Since(place.Heard))
		}
	}
	return json.Marshal(r)
}
