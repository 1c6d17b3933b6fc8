package record

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

var discardLog = slog.New(slog.DiscardHandler)

// Lineages are saved periodically, when a link is lost, and at shutdown. A restart loses only the
// sequence numbers that were observed since the last save.
func TestLineagesSurviveRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, other := t.TempDir(), id.UUID{2}
		first := peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 21, Sequence: 5}}
		from := peer.Remote{UUID: other, Start: first.Start}
		s := OpenLineages(dir, discardLog)
		if err := s.Verify(1, other, first); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		var own atomic.Uint64
		var announced []uint64
		go func() {
			defer close(ended)
			_ = s.Run(ctx, own.Load, func(n uint64) { announced = append(announced, n) })
		}()
		checkSaved := func(when string, want uint64) {
			t.Helper()
			synctest.Wait()
			again := OpenLineages(dir, discardLog)
			if err := again.Verify(1, other, first.Next(22, want)); err != nil {
				t.Errorf("%s: the current directory is rejected: %v", when, err)
			}
			again = OpenLineages(dir, discardLog)
			if err := again.Verify(1, other, first.Next(22, want-1)); err == nil || again.Stale(other) == nil {
				t.Errorf("%s: a stale directory at %d is accepted", when, want-1)
			}
		}
		time.Sleep(lineageInterval)
		checkSaved("after the first round", 5)
		s.ObserveSequence(from, 6)
		checkSaved("before the next round", 5)
		time.Sleep(lineageInterval)
		checkSaved("after it", 6)
		s.ObserveGeneration(from, []peer.Message{{Kind: peer.KindPong}, {Answer: &peer.Answer{Generation: 9}}, {Answer: &peer.Answer{Generation: 8}}})
		s.LinkLost()
		checkSaved("after the link was lost", 9)
		s.ObserveSequence(from, 10)
		own.Store(3)
		stop()
		<-ended
		checkSaved("after the end", 10)
		if len(announced) != 1 || announced[0] != 3 {
			t.Errorf("announced %v, want only the last number", announced)
		}
	})
}

// A peer is rejected only for as long as it presents a stale directory.
func TestStaleRejectionClears(t *testing.T) {
	s, other := OpenLineages(t.TempDir(), discardLog), id.UUID{2}
	first := peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 21, Sequence: 5}}
	for _, c := range []struct {
		lineage peer.Lineage
		refused bool
	}{{first, false}, {first.Next(22, 4), true}, {first.Next(23, 5), false}} {
		if err := s.Verify(1, other, c.lineage); (err != nil) != c.refused || (s.Stale(other) != nil) != c.refused {
			t.Errorf("%+v: %v, %v", c.lineage, err, s.Stale(other))
		}
	}
}

// A damaged file is logged, and does not cause peers to be rejected.
func TestDamagedLineages(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, lineagesName), []byte("TARSEEN1 and nothing that fits"), 0o600); err != nil {
		t.Fatal(err)
	}
	var logged strings.Builder
	s := OpenLineages(dir, slog.New(slog.NewTextHandler(&logged, nil)))
	if !strings.Contains(logged.String(), "level=ERROR") {
		t.Errorf("logged %q", logged.String())
	}
	if err := s.Verify(1, id.UUID{2}, peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 1}}); err != nil {
		t.Error(err)
	}
}

// FuzzDecodeLineages checks that every decoded entry accepts its own start.
func FuzzDecodeLineages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`[{"UUID":"0a000000000000000000000000000000","Boot":1,"Nonce":2,"Sequence":3,"Highest":4}]`))
	f.Fuzz(func(t *testing.T, b []byte) {
		list, err := decodeLineages(b)
		if err != nil {
			return
		}
		for _, x := range list {
			if _, err := x.Verify(peer.Lineage{Start: x.Start}); err != nil {
				t.Fatalf("%+v refuses itself: %v", x, err)
			}
		}
	})
}

// A long disk failure causes two log lines, not one every 5 s.
func TestLineageSaveFailureIsLoggedOnce(t *testing.T) {
	var out bytes.Buffer
	s := OpenLineages(t.TempDir(), slog.New(slog.NewTextHandler(&out, nil)))
	path := s.path
	s.path = filepath.Join(filepath.Dir(path), "gone", lineagesName)
	for range 3 {
		s.mu.changed = true
		s.save()
	}
	if n := strings.Count(out.String(), "level=WARN"); n != 1 {
		t.Errorf("%d warnings, want 1:\n%s", n, &out)
	}
	s.path = path
	for range 2 {
		s.mu.changed = true
		s.save()
	}
	if n := strings.Count(out.String(), "\n"); n != 2 {
		t.Errorf("%d lines after saving succeeds again, want 2:\n%s", n, &out)
	}
}

// A power cut may garble the page of either copy. The other one must still detect a stale directory, and accept the true one.
func TestLineagesSurviveGarbledPage(t *testing.T) {
	first := peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 21, Sequence: 5}}
	const peers = 50
	for _, garbled := range []string{lineagesName, lineagesName + checkfile.MirrorSuffix} {
		dir := t.TempDir()
		s := OpenLineages(dir, discardLog)
		for _, sequence := range []uint64{9, 10} {
			for i := range byte(peers) {
				if err := s.Verify(1, id.UUID{1 + i}, first); err != nil {
					t.Fatal(err)
				}
				s.ObserveSequence(peer.Remote{UUID: id.UUID{1 + i}, Start: first.Start}, sequence)
			}
			s.save()
		}

		// The file is complete by itself.
		if content, err := checkfile.Read(s.path, lineagesMagic); strings.Count(string(content), `"Highest":10`) != peers {
			t.Errorf("the file alone: %s, %v", content, err)
		}

		if err := os.WriteFile(filepath.Join(dir, garbled), bytes.Repeat([]byte{0xa5}, 4096), 0o600); err != nil {
			t.Fatal(err)
		}
		s = OpenLineages(dir, discardLog)
		if err := s.Verify(1, id.UUID{peers}, first.Next(22, 9)); err == nil {
			t.Errorf("%s is garbled: a stale directory is accepted", garbled)
		}
		if err := s.Verify(1, id.UUID{peers}, first.Next(23, 10)); err != nil {
			t.Errorf("%s is garbled: the current directory is rejected: %v", garbled, err)
		}
	}
}
