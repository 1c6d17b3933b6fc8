package disk

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file schedules and throttles the scrub, which verifies the checksums of all stored data. The
// goroutine of Scrubber.Run reads one replica at a time, and saves its position in a file that is safe to lose.

const (
	// scrubRate is the scrub's read rate in bytes per second. It is unnoticeable even on a
	// memory card, and covers 100 GB in seven hours.
	scrubRate = 4 << 20
	// firstScrubDelay delays the first scrub, so that it does not compete with catching up after a start.
	firstScrubDelay = 10 * time.Minute
	// scrubSaveInterval is the least time between two saves of the position. A restart repeats that much, and one file.
	scrubSaveInterval = time.Minute
)

var scrubMagic = checkfile.Magic([]byte("TARSCRB1"))

// Scrubber periodically reads all data of this host's replicas, to detect silent corruption
// while another host still has a good copy. The replicas repair the damage that it finds.
type Scrubber struct {
	Interval time.Duration // pause between scrubs; zero disables scrubbing
	DataDir  string
	Replicas func() []*vnode.Vnode
	Log      *slog.Logger

	// Owned by Run:
	state scrubState
	saved time.Time // when state was last written

	progress atomic.Pointer[plan.Scrub] // a copy of state.Scrub; nil before Run, and if scrubbing is disabled
}

// scrubState is the content of the file.
type scrubState struct {
	plan.Scrub
	// A running scrub resumes at this file of this replica. Group is zero if none is running.
	Group  id.Group `json:"group,omitzero"`
	File   uint64   `json:"file,omitzero"`
	Failed bool     `json:"failed,omitzero"` // the running scrub could not read an earlier replica
}

// Run scrubs until ctx ends. It continues the scrub or the pause that the previous process began.
func (s *Scrubber) Run(ctx context.Context) error {
	if s.Interval == 0 {
		<-ctx.Done()
		return nil
	}
	if err := s.load(); err != nil {
		s.Log.Warn("scrub position not loaded: the scrub begins again", "err", err)
	}
	s.publish()
	wait := min(s.Interval, firstScrubDelay)
	if s.state.Group == 0 {
		// An end in the future counts like one in the past, so a wrong clock cannot suspend the scrubs.
		wait = max(wait, s.Interval-time.Since(s.state.Ended).Abs())
	}
	for ; loop.Pause(ctx, wait) == nil; wait = s.Interval {
		s.scrub(ctx)
	}
	return nil
}

// scrub reads the replicas in the order of their groups, from the position in s.state on.
func (s *Scrubber) scrub(ctx context.Context) {
	list := s.Replicas()
	slices.SortFunc(list, func(a, b *vnode.Vnode) int { return cmp.Compare(a.Group(), b.Group()) })

	state := &s.state
	state.Bytes = 0
	for _, v := range list {
		stored, _ := v.Size()
		state.Bytes += stored
	}
	state.Round = s.Interval + time.Duration(state.Bytes/scrubRate)*time.Second

	for _, v := range list {
		if v.Group() < state.Group {
			continue
		}
		err := s.scrubReplica(ctx, v)
		if ctx.Err() != nil {
			return
		}
		// A replica that was closed or replaced during the read is no sign of a bad disk.
		if err != nil && !errors.Is(err, fault.ErrClosed) && !errors.Is(err, fault.ErrReplaced) {
			s.Log.Warn("scrub did not complete", "group", v.Group(), "err", err)
			state.Failed = true
		}
	}

	// A scrub that could not read everything leaves Ended as it was, so that it does not count as complete.
	if !state.Failed {
		state.Ended = time.Now().UTC()
	}
	*state = scrubState{Scrub: plan.Scrub{Ended: state.Ended, Round: state.Round}}
	s.publish()
	s.save()
}

// scrubReplica reads the files of v that the running scrub has yet to read.
func (s *Scrubber) scrubReplica(ctx context.Context, v *vnode.Vnode) error {
	state := &s.state
	if v.Group() != state.Group {
		state.Group, state.File = v.Group(), 0
	}
	return v.Scrub(ctx, state.File, func(ctx context.Context, file uint64, bytes int) error {
		beginsFile := file != state.File
		state.File = file
		if beginsFile && time.Since(s.saved) >= scrubSaveInterval {
			s.save()
		}
		state.Done = min(state.Done+uint64(bytes), state.Bytes)
		s.publish()
		return loop.Pause(ctx, time.Duration(bytes)*time.Second/scrubRate)
	})
}

func (s *Scrubber) path() string { return filepath.Join(s.DataDir, "scrub") }

// load adopts the saved state, if there is one.
func (s *Scrubber) load() error {
	content, err := checkfile.Read(s.path(), scrubMagic)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var state scrubState
	if err := json.Unmarshal(content, &state); err != nil {
		return fmt.Errorf("decode %s: %w", s.path(), err)
	}
	s.state = state
	return nil
}

// save writes the state. A failure does not stop the scrub.
func (s *Scrubber) save() {
	s.saved = time.Now()
	content, err := json.Marshal(s.state)
	if err == nil {
		err = checkfile.Write(s.path(), scrubMagic, content)
	}
	if err != nil {
		s.Log.Warn("scrub position not saved", "err", err)
	}
}

func (s *Scrubber) publish() { s.progress.Store(new(s.state.Scrub)) }

// Progress returns the state of the running scrub, and the end of the last complete one. It leaves
// Repaired zero. It is safe for concurrent use.
func (s *Scrubber) Progress() plan.Scrub {
	if p := s.progress.Load(); p != nil {
		return *p
	}
	return plan.Scrub{Off: s.Interval == 0}
}
