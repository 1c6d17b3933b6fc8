package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// A binary refuses to open a directory with a feature level that it does not support.
func TestRecordRefusesOlderPrograms(t *testing.T) {
	dir := t.TempDir()
	raise := func(l level.Level) {
		r, err := OpenRecord(dir)
		if err != nil {
			t.Fatalf("before level %d: %v", l, err)
		}
		defer r.Close()
		if err := r.update(func(c *recordData) { c.Level = l }); err != nil {
			t.Fatal(err)
		}
	}
	raise(level.Newest)
	if _, err := ReadIdentity(dir); err != nil {
		t.Error(err)
	}
	path := filepath.Join(dir, recordName)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-1]++
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadIdentity(dir); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("a damaged record: got %v, want it to name the checksum", err)
	}
	b[len(b)-1]--
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	raise(level.Newest + 1)
	if _, err := OpenRecord(dir); err == nil || !strings.Contains(err.Error(), "install the version that the other hosts run") {
		t.Errorf("a program that is too old: got %v", err)
	}
}

// arbitratorAt is a network with one connected arbitrator at the given feature level.
type arbitratorAt struct {
	fakeNet
	uuid  id.UUID
	level level.Level
}

func (a arbitratorAt) Links() []peer.Link {
	return []peer.Link{{Remote: peer.Remote{UUID: a.uuid, Level: a.level}, State: peer.LinkUp}}
}

// An outdated arbitrator blocks nothing, so its status row must point out the missing upgrade.
func TestOlderArbitratorIsShown(t *testing.T) {
	arb := mnode.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}}
	hosts := map[id.Host]hostStatus{1: {online: true, report: mnode.Report{Arbitrator: arb.UUID}}}
	for l, want := range map[level.Level]string{level.None: "older version: upgrade it", level.Newest: ""} {
		h := hostWith(Config{Interval: time.Second}, &mnode.View{Arbitrator: arb})
		h.net = arbitratorAt{uuid: arb.UUID, level: l}
		if row := h.arbitratorRow(time.Now(), h.View(), hosts); row.Status != DnodeReady || row.Reason != want {
			t.Errorf("level %d: %s, %q, want ready, %q", l, row.Status, row.Reason, want)
		}
	}
}
