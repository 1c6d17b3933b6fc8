package arbitrator

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

func openStore(t *testing.T, fs wal.FS) *Store {
	t.Helper()
	s, err := OpenStore(fs, smallSegments)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// write appends operations and makes them durable.
func write(t *testing.T, s *Store, ops ...wal.Op) {
	t.Helper()
	if err := errors.Join(s.Log().Append(ops), s.Log().Flush(), s.Log().Sync()); err != nil {
		t.Fatal(err)
	}
}

// TestStartsAreCounted checks that Begin durably records each start with the generation that it
// found, so that a host can detect a stale copy of the directory.
func TestStartsAreCounted(t *testing.T) {
	disk, seen := waltest.NewDisk(1), peer.LastSeen{}
	var copied *waltest.Disk
	for start := range uint64(startsTested) {
		s := openStore(t, disk)
		if err := s.Begin(100 + start); err != nil {
			t.Fatal(err)
		}
		o := s.Lineage()
		if err := o.Check(); err != nil || o.Boot != start+1 || o.Nonce != 100+start || o.Sequence != start {
			t.Fatalf("start %d: lineage %+v, %v", start+1, o, err)
		}
		var err error
		if seen, err = seen.Verify(o); err != nil {
			t.Fatal(err)
		}
		if start == 3 {
			copied = disk.Clone(9)
		}
		write(t, s, s.Ops(Write{Seq: start + 1, Records: []Record{{Key: Key{testCluster, 7, 3}, Term: id.Term(start + 1)}}})...)
		seen.ObserveSequence(o.Start, start+1)
		disk.PowerOff()
		_ = s.Log().Abandon()
	}
	s := openStore(t, copied)
	if err := s.Begin(999); err != nil {
		t.Fatal(err)
	}
	if _, err := seen.Verify(s.Lineage()); err == nil {
		t.Errorf("stale lineage %+v was accepted after %+v", s.Lineage(), seen)
	}
}

// startsTested exceeds the number of starts that a lineage records.
const startsTested = peer.MaxHistory + 5

// TestLineagesPersist checks that a host's saved position survives a power cut, and that a stale
// copy of its directory is refused, but only in its own cluster.
func TestLineagesPersist(t *testing.T) {
	disk := waltest.NewDisk(1)
	s := openStore(t, disk)
	u := id.UUID{1}
	first := peer.Lineage{Start: peer.Start{Boot: 1, Nonce: 11, Sequence: 5}}
	from := peer.Remote{Cluster: testCluster, UUID: u, Host: 1, Addr: "a:6030", Start: first.Start}
	s.RecordSequence(from, 6)
	if _, err := s.Verify(testCluster, u, first); err != nil || len(s.Clusters()) > 0 || s.TakeUnsavedHosts() != nil {
		t.Errorf("a cluster that never enrolled left state behind: %v", err)
	}
	op, _ := s.RegisterCluster(testCluster, peer.VotesKeys{Newest: peer.VotesKey{42}})
	write(t, s, op)
	s.RecordSequence(from, 6) // the first report registers the host
	if ops := s.TakeUnsavedHosts(); len(ops) != 1 {
		t.Fatalf("%d operations", len(ops))
	} else {
		write(t, s, ops...)
	}
	if ops := s.TakeUnsavedHosts(); ops != nil {
		t.Errorf("%d operations, and nothing has changed", len(ops))
	}
	s.RecordSequence(from, 7) // not written
	disk.PowerOff()
	_ = s.Log().Abandon()

	s = openStore(t, disk)
	if m := s.Clusters()[testCluster][1]; m.UUID != u || m.Addr != "a:6030" || m.Seen != (peer.LastSeen{Start: first.Start, Highest: 6}) {
		t.Errorf("remembered %+v", m)
	}
	for _, c := range []struct {
		cluster       id.Cluster
		uuid          id.UUID
		lineage       peer.Lineage
		refused, news bool
	}{
		{testCluster, u, first.Next(12, 5), true, true},
		{testCluster, u, first.Next(12, 5), true, false},
		{testCluster + 1, u, first.Next(12, 5), false, false},
		{testCluster, id.UUID{2}, first.Next(12, 5), false, false},
		{testCluster, u, first.Next(13, 6), false, false},
		{testCluster, u, first.Next(12, 9), true, true},
	} {
		isNew, err := s.Verify(c.cluster, c.uuid, c.lineage)
		if (err != nil) != c.refused || isNew != c.news {
			t.Errorf("%+v: news %v, %v", c, isNew, err)
		}
	}
	if m := s.Clusters()[testCluster][1]; m.Seen.Nonce != 13 || !m.Stale {
		t.Errorf("final state of the host: %+v", m)
	}
}

// TestReinitialize checks that a reinitialized directory has a new identity and no other state.
func TestReinitialize(t *testing.T) {
	disk := waltest.NewDisk(5)
	s := openStore(t, disk)
	was := s.UUID()
	cluster, _ := s.RegisterCluster(1, peer.VotesKeys{Newest: peer.VotesKey{1}})
	err := errors.Join(
		s.Begin(1),
		s.write(append(s.Ops(Write{Seq: 1, Records: []Record{{Key: Key{Cluster: 1, Group: 7, Replica: 3}}}}), cluster)),
		s.Reinitialize(),
		s.Log().Close(),
	)
	if err != nil {
		t.Fatal(err)
	}
	s = openStore(t, disk)
	_, known := s.VotesKeys(1)
	if s.UUID() == was || s.Generation() != 0 || len(s.Records()) > 0 || known || s.Lineage().Boot != 0 {
		t.Errorf("state after reinitializing: %v, generation %d, cluster known %v, %+v", s.UUID(), s.Generation(), known, s.Lineage())
	}
	if got := s.formerKey.UUID(); got != was {
		t.Errorf("the former key is that of %v, want %v", got, was)
	}
	if err := s.Log().Close(); err != nil {
		t.Error(err)
	}
}
