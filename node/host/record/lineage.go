package record

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file detects the stale data directories of peers. R19, R30 and R42 are rules of
// docs/internals/quorum.md.
//
// A lineage (peer.Lineage) is the sequence of starts of a data directory. A directory that was
// restored from a backup or cloned is stale: it may have lost votes and entries that it had
// acknowledged. It cannot detect that itself, so each host saves the last lineage that it saw of
// each peer, and rejects a peer whose lineage does not continue it.
//
// A power cut during a save leaves the previous one. That accuses no peer: a lineage that continues what
// was seen last also continues everything that was seen before.

var lineagesMagic = checkfile.Magic{'T', 'A', 'R', 'S', 'E', 'E', 'N', '1'}

const (
	lineagesName = "sightings"
	// lineageInterval is how often a host announces its WAL sequence number and saves those of its
	// peers. It matches the interval of a leader's messages to an idle arbitrator (R19). A stale
	// directory that is less than this far behind goes undetected if this host crashes too.
	lineageInterval = 5 * time.Second
)

// Lineages records the last seen start and WAL sequence number of each peer's directory,
// including the arbitrator's, in order to detect a stale directory when it connects (R30, R42).
//
// One goroutine calls Run, which writes the file. All other methods are safe for concurrent use and
// do no disk I/O, so the network's callbacks may call them.
type Lineages struct {
	path string
	log  *slog.Logger // rate-limited, because an arbitrator can present another lineage in each handshake
	wake loop.Waker   // triggers a save before the next tick

	mu struct {
		sync.Mutex
		seen    map[id.UUID]peer.LastSeen
		stale   map[id.UUID]error // directories that are currently rejected
		changed bool              // since the last save
	}

	// ---- owned by Run ----
	saveFailed bool // the last save failed, and the failure was logged
}

// lineageEntry is one entry of the file.
type lineageEntry struct {
	UUID id.UUID
	peer.LastSeen
}

// OpenLineages loads the lineages saved in dir. If the file and its mirror are unreadable, it logs an error and
// starts empty, since only the detection of stale directories is weakened.
func OpenLineages(dir string, log *slog.Logger) *Lineages {
	s := &Lineages{path: filepath.Join(dir, lineagesName), log: loglimit.New(log), wake: loop.NewWaker()}
	s.mu.seen, s.mu.stale = map[id.UUID]peer.LastSeen{}, map[id.UUID]error{}
	b, err := checkfile.ReadMirrored(s.path, checkfile.Reader(lineagesMagic))
	if errors.Is(err, fs.ErrNotExist) {
		return s
	}
	var list []lineageEntry
	if err == nil {
		list, err = decodeLineages(b)
	}
	if err != nil {
		log.Error("reading peer lineages failed; a peer's stale data directory may go undetected until that peer has connected again",
			"err", err)
	}
	for _, x := range list {
		s.mu.seen[x.UUID] = x.LastSeen
	}
	return s
}

func decodeLineages(b []byte) ([]lineageEntry, error) {
	var list []lineageEntry
	if err := json.Unmarshal(b, &list); err != nil {
		return nil, fmt.Errorf("read lineages: %w", err)
	}
	for _, x := range list {
		if x.UUID.IsZero() || x.Boot == 0 || x.Highest < x.Sequence {
			return nil, fmt.Errorf("read lineages: invalid entry: start %d, directory %s, sequence %d, highest %d",
				x.Boot, x.UUID.Short(), x.Sequence, x.Highest)
		}
	}
	return list, nil
}

// Verify returns an error if l does not continue the last seen lineage of u, and otherwise
// records l. It implements peer.Config.Verify.
func (ls *Lineages) Verify(_ id.Cluster, u id.UUID, l peer.Lineage) error {
	ls.mu.Lock()
	was := ls.mu.seen[u]
	now, err := was.Verify(l)
	before := ls.mu.stale[u]
	if err == nil {
		ls.mu.seen[u] = now
		ls.mu.changed = ls.mu.changed || now != was
		delete(ls.mu.stale, u)
	} else {
		ls.mu.stale[u] = err
	}
	ls.mu.Unlock()
	if now.Start != was.Start {
		ls.wake.Wake()
	}
	switch {
	case err != nil && before == nil:
		ls.log.Error("peer rejected: its data directory does not continue the last seen lineage", "peer", u, "err", err)
	case err == nil && before != nil:
		ls.log.Info("peer's data directory accepted again", "peer", u, "start", l.Boot)
	}
	return err
}

// ObserveSequence records a peer's WAL sequence number. It implements peer.Config.OnSequence.
func (ls *Lineages) ObserveSequence(from peer.Remote, sequence uint64) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	x := ls.mu.seen[from.UUID]
	if x.ObserveSequence(from.Start, sequence) {
		ls.mu.seen[from.UUID] = x
		ls.mu.changed = true
	}
}

// ObserveGeneration records the highest generation in the arbitrator's responses. The generation
// serves as the arbitrator's WAL sequence number, and every response to a feed carries it (R30).
func (ls *Lineages) ObserveGeneration(from peer.Remote, msgs []peer.Message) {
	generation := uint64(0)
	for i := range msgs {
		if a := msgs[i].Answer; a != nil {
			generation = max(generation, a.Generation)
		}
	}
	if generation > 0 {
		ls.ObserveSequence(from, generation)
	}
}

// Stale returns why directory u is rejected as stale, or nil if it is not.
func (ls *Lineages) Stale(u id.UUID) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.mu.stale[u]
}

// LinkLost makes Run save at once, because the disconnected peer may return with a stale directory.
func (ls *Lineages) LinkLost() { ls.wake.Wake() }

// Run periodically announces this host's WAL sequence number by calling announce, and saves those
// of the peers. When ctx ends, it does both once more and returns.
func (ls *Lineages) Run(ctx context.Context, sequence func() uint64, announce func(sequence uint64)) error {
	tick := time.NewTicker(lineageInterval)
	defer tick.Stop()
	announced := uint64(0)
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-ls.wake:
			ls.save()
			continue
		}
		if now := sequence(); now > announced {
			announced = now
			announce(now)
		}
		ls.save()
	}
	return nil
}

// save rewrites the file if anything has changed. A failure is logged and retried on the next call.
func (ls *Lineages) save() {
	ls.mu.Lock()
	if !ls.mu.changed {
		ls.mu.Unlock()
		return
	}
	ls.mu.changed = false
	list := make([]lineageEntry, 0, len(ls.mu.seen))
	for u, x := range ls.mu.seen {
		list = append(list, lineageEntry{u, x})
	}
	ls.mu.Unlock()

	// The lock is released by now, so that a slow disk does not block the other users of the lineages.
	slices.SortFunc(list, func(a, b lineageEntry) int { return slices.Compare(a.UUID[:], b.UUID[:]) })
	b, err := json.Marshal(list)
	if err == nil {
		err = checkfile.Overwrite(ls.path, lineagesMagic, b)
	}
	if err != nil {
		if !ls.saveFailed {
			ls.log.Warn("saving peer lineages failed", "err", err)
		}
		ls.saveFailed = true
		ls.mu.Lock()
		ls.mu.changed = true
		ls.mu.Unlock()
		return
	}

	if ls.saveFailed {
		ls.log.Info("saving peer lineages succeeded again")
	}
	ls.saveFailed = false
}
