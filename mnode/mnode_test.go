package mnode

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
)

func TestUnknownCommandsStopTheReplica(t *testing.T) {
	good, _ := command.Envelope{At: t0, Command: command.CreateDnode{EndPoint: "b:6030"}}.Encode()
	newer := bytes.Clone(good)
	newer[0] = 2
	kindless := bytes.Clone(good)
	kindless[1] = 200
	field := append(bytes.Clone(good[:command.HeaderBytes]), `{"EndPoint":"b:6030","Rack":"r1"}`...)
	for name, b := range map[string][]byte{"version": newer, "kind": kindless, "field": field} {
		if _, err := command.DecodeEnvelope(b); !errors.Is(err, meta.ErrNewer) {
			t.Errorf("newer %s: got %v, want ErrNewer", name, err)
		}
	}
	m := openTest(t, t.TempDir())
	if _, err := m.Apply([]consensus.Entry{{Index: 2, Term: 1, Data: field}}); err == nil {
		t.Error("a command with an unknown field was applied")
	}
}

func openTest(t *testing.T, dir string) *Mnode {
	t.Helper()
	m, err := Open(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// applyAll applies commands from index first on and returns their results.
func applyAll(t *testing.T, m *Mnode, first id.Index, commands ...command.Command) []meta.Result {
	t.Helper()
	var out []meta.Result
	for i, c := range commands {
		b, err := command.Envelope{At: t0.Add(time.Duration(i) * time.Second), Command: c}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		results, err := m.Apply([]consensus.Entry{{Index: first + id.Index(i), Term: 1, Data: b}})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, results[0].(meta.Result))
	}
	return out
}

func TestRestartReplaysOverTheCheckpoint(t *testing.T) {
	dir := t.TempDir()
	all := commandtest.All()
	m := openTest(t, dir)
	applyAll(t, m, 2, all[:5]...)
	if at, err := m.Checkpoint(t.Context()); err != nil || at != 6 {
		t.Fatalf("checkpoint: got %d, %v, want 6", at, err)
	}
	applyAll(t, m, 7, all[5:]...)
	want := m.View()

	again := openTest(t, dir)
	if got := again.View().Index; got != 6 {
		t.Fatalf("after restart: got index %d, want 6", got)
	}
	applyAllReplayed(t, again, all)
	if got := again.View(); !reflect.DeepEqual(got, want) {
		t.Errorf("replayed state differs: got %+v, want %+v", got, want)
	}
	b, err := meta.EncodeView(want)
	if err != nil {
		t.Fatal(err)
	}
	back, err := meta.DecodeView(b)
	if err != nil {
		t.Fatal(err)
	}
	if twice, _ := meta.EncodeView(back); !bytes.Equal(twice, b) {
		t.Error("the view's encoding does not round-trip")
	}
}

func applyAllReplayed(t *testing.T, m *Mnode, commands []command.Command) {
	t.Helper()
	var entries []consensus.Entry
	for i, c := range commands {
		at := t0.Add(time.Duration(i) * time.Second)
		if i >= 5 {
			at = t0.Add(time.Duration(i-5) * time.Second)
		}
		b, err := command.Envelope{At: at, Command: c}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, consensus.Entry{Index: id.Index(i) + 2, Term: 1, Data: b})
	}
	if _, err := m.Apply(entries); err != nil {
		t.Fatal(err)
	}
}

func TestDamagedCheckpoint(t *testing.T) {
	dir := t.TempDir()
	m := openTest(t, dir)
	applyAll(t, m, 2, commandtest.All()[:2]...)
	if _, err := m.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, fileName)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := openTest(t, dir).Applied(); got != m.Applied() {
		t.Errorf("the mirror ends at entry %d, want %d", got, m.Applied())
	}
	if err := os.Remove(path + checkfile.MirrorSuffix); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, 0); !errors.Is(err, checkfile.ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}

func TestPublishedViewsAreImmutable(t *testing.T) {
	m := openTest(t, t.TempDir())
	var views []*meta.View
	var bytesOf [][]byte
	for i, c := range commandtest.All() {
		applyAll(t, m, id.Index(i)+2, c)
		b, err := meta.EncodeView(m.View())
		if err != nil {
			t.Fatal(err)
		}
		views, bytesOf = append(views, m.View()), append(bytesOf, b)
	}
	for i, v := range views {
		if b, _ := meta.EncodeView(v); !bytes.Equal(b, bytesOf[i]) {
			t.Errorf("view %d was changed after it was published", v.Index)
		}
	}
}

// A leader that comes and goes between two calls is not missed, and this host's own leadership does not count.
func TestLastFollowed(t *testing.T) {
	m, self, other := &Mnode{}, id.UUID{1}, id.UUID{2}
	m.LeaderChanged(1, self, true)
	m.LeaderChanged(1, id.UUID{}, false)
	if at := m.LastFollowed(); !at.IsZero() {
		t.Errorf("a replica that has only led has followed at %v", at)
	}

	m.LeaderChanged(2, other, false)
	before := time.Now()
	if at := m.LastFollowed(); at.Before(before) {
		t.Errorf("a follower has last followed at %v, before %v", at, before)
	}

	m.LeaderChanged(3, self, true)
	after := time.Now()
	if at := m.LastFollowed(); at.Before(before) || at.After(after) {
		t.Errorf("the successor has last followed at %v, want between %v and %v", at, before, after)
	}
}
