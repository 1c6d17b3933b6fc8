package senders

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/node/health/status"
)

// This file saves the totals, so that they survive a restart of all hosts. The file is safe to lose.

var fileMagic = checkfile.Magic([]byte("TARSEND1"))

// How soon a change is saved depends on what its loss in a crash of all hosts would do.
const (
	// minSavePause applies to a new address.
	minSavePause = time.Second
	// rareSaveInterval applies to an event after a long pause. Without it, a sender that writes every ten minutes
	// would seem to be silent for twenty.
	rareSaveInterval = 10 * time.Second
	// saveInterval applies to the events that keep repeating. The age of the file counts as part of the outage, so
	// their senders get that much more time to write again.
	saveInterval = maxReconnectTime
)

// maxReconnectTime is how long collectors may need to start and deliver after a power cut.
const maxReconnectTime = 2 * time.Minute

// lastSaveTimeout keeps a hung disk from blocking the shutdown.
const lastSaveTimeout = 5 * time.Second

// savedTotals is the content of the file. Its ages count from Saved.
type savedTotals struct {
	Saved     time.Time
	Databases map[string]status.Arrival
}

func (t *Table) path() string { return filepath.Join(t.config.DataDir, "senders") }

// load adopts the saved totals, if there are any.
func (t *Table) load() error {
	content, err := checkfile.Read(t.path(), fileMagic)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return t.restore(content)
}

func (t *Table) restore(content []byte) error {
	var saved savedTotals
	if err := json.Unmarshal(content, &saved); err != nil {
		return fmt.Errorf("decode %s: %w", t.path(), err)
	}
	now := time.Now()
	outage := max(now.Sub(saved.Saved), 0)
	asOf := now.Add(-outage) // keeps the monotonic reading
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.outdated = true
	t.mu.reconnectBy = now.Add(min(outage, maxReconnectTime))
	for database, arrival := range saved.Databases {
		d := t.totalsLocked(database, now)
		d.merge(asOf, arrival)
		for name, a := range arrival.Accounts {
			if a.Expected > 0 {
				d.account(name).expected = asOf.Add(-a.Expected)
			}
		}
	}
	return nil
}

// startSaving runs keepSaving in a goroutine. The caller must call wait after ctx has ended.
func (t *Table) startSaving(ctx context.Context) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		t.keepSaving(ctx)
	}()
	return func() {
		select {
		case <-done:
		case <-time.After(lastSaveTimeout):
		}
	}
}

// keepSaving saves the totals until ctx ends, and then once more.
func (t *Table) keepSaving(ctx context.Context) {
	log := loglimit.New(t.config.Log)
	var savedAt time.Time
	for running := true; running; {
		select {
		case <-ctx.Done():
			running = false
		case <-t.saveSoon:
		case <-time.After(rareSaveInterval - minSavePause):
			if !t.rare.Swap(false) && time.Since(savedAt) < saveInterval {
				continue
			}
		}

		savedAt = time.Now()
		if err := t.save(); err != nil {
			log.Warn("sender totals not saved", "err", err)
		}
		_ = loop.Pause(ctx, minSavePause) // the next iteration handles the end of ctx
	}
}

// recordEvent sets last, the time of an account's last write or discarded sample, to now.
func (t *Table) recordEvent(last *time.Time, now time.Time) {
	t.unsaved.Store(true)
	if ageOf(*last, now) > saveInterval/2 {
		t.rare.Store(true)
	}
	*last = now
}

// save writes the file if the totals have changed.
func (t *Table) save() error {
	if !t.unsaved.Swap(false) {
		return nil
	}
	content, err := json.Marshal(savedTotals{time.Now().UTC(), t.arrivals(false)})
	if err == nil {
		err = checkfile.Write(t.path(), fileMagic, content)
	}
	if err != nil {
		t.unsaved.Store(true)
	}
	return err
}
