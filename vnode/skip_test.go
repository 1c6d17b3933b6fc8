package vnode

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// appendBadEntry appends an entry whose first statement inserts a row into d, and whose second cannot be applied.
func appendBadEntry(s *site) consensus.Entry {
	good, err := s.prepare(s.T.Context(), op.Statement{Op: insertInto("d", 9, 9, 9)})
	s.must(err)
	data := op.AppendEntryHeader(nil, op.EntryHeader{First: s.position().HLCTime + 1, Origin: s.cfg.Cluster, Count: 2})
	data = op.AppendStatement(append(data, good.statement...), op.KindTrash, op.StatementID{}, nil)
	e := consensus.Entry{Index: id.Index(len(s.Log.Entries) + 1), Term: 1, Data: data}
	s.Log.Entries = append(s.Log.Entries, e)
	return e
}

// replay restarts a site and applies its log.
func (s *site) replay() error {
	s.Restart()
	_, err := s.Apply(s.Log.Entries)
	return err
}

func wantApplyError(t *testing.T, err error, index id.Index) {
	t.Helper()
	if failed, ok := errors.AsType[*consensus.ApplyError](err); !ok || failed.Index != index || failed.Group != testGroup {
		t.Fatalf("got %v, want an ApplyError for entry %d", err, index)
	}
}

func TestSkipEntry(t *testing.T) {
	a, b := newSites(t)
	a.run(createSensor("d"), insertInto("d", 1, 1, 1))
	a.must(exchange(a, b))
	bad := appendBadEntry(a)
	if _, err := SkipEntry(a.cfg.Dir, bad.Index); err == nil {
		t.Error("skipped an entry that has not failed")
	}
	for range 2 {
		wantApplyError(t, a.replay(), bad.Index)
	}
	for range 2 {
		path, err := SkipEntry(a.cfg.Dir, bad.Index)
		a.must(err)
		if saved, err := checkfile.Read(path, savedEntryMagic); err != nil || !bytes.Equal(saved, bad.Data) {
			t.Errorf("got %x, %v in the file, want the entry", saved, err)
		}
	}
	a.must(a.replay())
	a.run(insertInto("d", 2, 2, 2))
	a.Restart()
	a.run(insertInto("d", 3, 3, 3))
	if _, err := delta.Extract(a, bad.Index-1, a.Log.Entries[bad.Index-1:], a.Sink(b.Site)); !errors.Is(err, fault.ErrGap) {
		t.Errorf("a pipe got %v, want %v", err, fault.ErrGap)
	}
	a.must(a.ship(b))

	follower := openTest(t, testConfig(t.TempDir()), nil)
	follower.skips[bad.Index] = true
	_, err := follower.Apply(a.Log.Entries)
	a.must(err)
	for _, v := range []*Vnode{a.Vnode, b.Vnode, follower} {
		wantLines(t, scanText(t, v, scanRequest{Table: "d"}), "d 1 1 1", "d 2 2 2", "d 3 3 3")
	}
}

func TestReplicasThatSkipDifferentlyStop(t *testing.T) {
	for _, leaderSkips := range []bool{false, true} {
		a, _ := newSites(t)
		a.run(createSensor("d"), insertInto("d", 1, 1, 1))
		follower := openTest(t, testConfig(t.TempDir()), nil)
		if follower.skips[2] = !leaderSkips; leaderSkips {
			a.Abandon() // so that the replay begins before the entry
			a.must(os.WriteFile(savedEntryPath(a.cfg.Dir, skippedPrefix, 2), nil, 0o600))
			a.must(a.replay())
		}
		a.run(insertInto("d", 2, 2, 2))
		_, err := follower.Apply(a.Log.Entries)
		if wantApplyError(t, err, 3); !errors.Is(err, apply.ErrSkipsDiffer) {
			t.Errorf("got %v, want %v", err, apply.ErrSkipsDiffer)
		}
	}
}

func TestPanicInApplyNamesTheEntry(t *testing.T) {
	a, _ := newSites(t)
	a.run(createSensor("d"), insertInto("d", 1, 1, 1))
	follower := openTest(t, testConfig(t.TempDir()), nil)
	_, err := follower.Apply(a.Log.Entries[:1])
	a.must(err)
	follower.Table("d").SetSchema(nil)
	_, err = follower.Apply(a.Log.Entries[1:])
	wantApplyError(t, err, 2)
	_, err = SkipEntry(follower.cfg.Dir, 2)
	a.must(err)
}
