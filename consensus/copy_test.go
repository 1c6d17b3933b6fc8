package consensus

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/test/golden"
)

func TestCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		other = cl.again(t, other)
		time.Sleep(3 * time.Second)
		sameLists(t, master, other)
		if s := other.list.shelf; s.installs != 1 || s.wrote != 100 {
			t.Errorf("%d copies of %d pieces, want one of 100", s.installs, s.wrote)
		}
		time.Sleep(sweepEvery)
		if n := master.list.shelf.opened.Load(); n != 0 {
			t.Errorf("%d snapshots are open, and their reader is back in the log", n)
		}
		if _, err := master.Propose(t.Context(), 2, []byte("after it")); err != nil {
			t.Fatal(err)
		}
		cl.kill(master) // and the copy leads, with the arbitrator's vote
		time.Sleep(time.Second)
		if _, err := other.Propose(t.Context(), 2, []byte("alone")); err != nil {
			t.Errorf("the host with the copy does not go on: %v", err)
		}
		if n := len(other.list.list()); n != 102 {
			t.Errorf("it holds %d values, want 102", n)
		}
		cl.end(t, other)
		cl.end(t)
	})
}

// A process that ends anywhere in a copy leaves one whole state behind, and goes
// on where it was.
func TestCopyIsResumed(t *testing.T) {
	for _, at := range []struct {
		act string
		n   int // the how manieth
	}{{"receive", 1}, {"write", 1}, {"write", 50}, {"write", 100}, {"finish", 1}, {"close", 1}, {"install", 1}} {
		t.Run(fmt.Sprintf("%s %d", at.act, at.n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t)
				master, other := cl.lag(t, 100)
				s := other.list.shelf
				reached := make(chan struct{})
				n := 0
				s.step = func(act string) error { // from here on nothing happens on this disk
					if act == at.act {
						if n++; n == at.n {
							close(reached)
						}
					}
					if n >= at.n {
						return errors.New("the process is gone")
					}
					return nil
				}
				other = cl.again(t, other)
				within(t, reached)
				cl.kill(other)
				s.step = nil
				other = cl.again(t, other)
				time.Sleep(5 * time.Second)
				sameLists(t, master, other)
				if s.wrote != 100 {
					t.Errorf("%d pieces were written, want each of 100 once", s.wrote)
				}
				cl.end(t, master, other)
			})
		})
	}
}

// A copy that was finished when its host died is used, though nobody has the
// snapshot open any more, nor remembers that there is a copy: a leader keeps its log
// for a while when it begins.
func TestFinishedCopyNeedsNoSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		s := other.list.shelf
		reached := make(chan struct{})
		s.step = func(act string) error {
			if act == "close" {
				close(reached)
				s.step = func(string) error { return errors.New("the process is gone") }
				return s.step(act)
			}
			return nil
		}
		other = cl.again(t, other)
		within(t, reached)
		cl.kill(other)
		cl.kill(master)
		s.step = nil
		master = cl.again(t, master)
		time.Sleep(time.Second)
		for range 100 {
			if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * checkpointEvery)
		other = cl.again(t, other)
		time.Sleep(5 * time.Second)
		sameLists(t, master, other)
		if s.wrote != 100 || s.installs != 1 {
			t.Errorf("%d pieces were written, %d copies installed, want 100 and 1", s.wrote, s.installs)
		}
		cl.end(t, master, other)
	})
}

// The other side dies: its snapshot is gone, and the copy begins again.
func TestCopyFromADyingHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		reached := make(chan struct{})
		n := 0
		other.list.shelf.step = func(act string) error {
			if n++; n == 50 {
				close(reached)
				time.Sleep(time.Second)
			}
			return nil
		}
		other = cl.again(t, other)
		within(t, reached)
		cl.kill(master)
		time.Sleep(3 * time.Second)
		if s, _ := other.Status(2); s.Role == RoleMaster {
			t.Error("a host that lacks what was acknowledged leads")
		}
		master = cl.again(t, master)
		time.Sleep(20 * time.Second)
		sameLists(t, master, other)
		cl.end(t, master, other)
	})
}

// However long it takes to check a copy, the log behind it stays.
func TestLogStaysWhileACopyIsFinished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		other.list.shelf.step = func(act string) error {
			if act == "finish" {
				time.Sleep(5 * readIdle)
			}
			return nil
		}
		other = cl.again(t, other)
		for range 50 {
			time.Sleep(5 * time.Second)
			if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * readIdle)
		sameLists(t, master, other)
		if s := other.list.shelf; s.installs != 1 {
			t.Errorf("%d copies, want one", s.installs)
		}
		cl.end(t, master, other)
	})
}

// What was written while a copy was made may be far more than is kept for a replica
// that is away. It stays until the replica has it, however long that takes.
func TestLogStaysForWhoComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		other.list.shelf.step = func(act string) error {
			if act == "finish" {
				for range 100 {
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						return err
					}
				}
				cl.bulk.Store(int64(3 * checkpointEvery))
			}
			return nil
		}
		other = cl.again(t, other)
		time.Sleep(10 * checkpointEvery)
		cl.bulk.Store(0)
		time.Sleep(10 * checkpointEvery)
		sameLists(t, master, other)
		if s := other.list.shelf; s.installs != 1 {
			t.Errorf("%d copies, want one", s.installs)
		}
		if g := master.log.Groups()[0]; g.Start.Index+6 < g.Checkpoint {
			t.Errorf("the log is kept from %d on, with its checkpoint at %d", g.Start.Index+1, g.Checkpoint)
		}
		cl.end(t, master, other)
	})
}

// A leader whose disk is full compacts its log behind a copy that is read. Its reader is
// told at once, and finishes the next one.
func TestCopyOfACutLogEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		var finished, read atomic.Int64
		other.list.shelf.step = func(act string) error {
			if act == "finish" {
				finished.Add(1)
			}
			return nil
		}
		master.list.shelf.step = func(act string) error {
			if act == "read" && read.Add(1) == 50 {
				for range 100 {
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						return err
					}
				}
				time.Sleep(2 * checkpointEvery)
				master.DiskSpace(true)
				time.Sleep(2 * checkpointEvery)
				master.DiskSpace(false)
			}
			return nil
		}
		other = cl.again(t, other)
		time.Sleep(10 * checkpointEvery)
		sameLists(t, master, other)
		if s := other.list.shelf; s.installs != 1 || finished.Load() != 1 {
			t.Errorf("%d copies were finished, %d installed, want one", finished.Load(), s.installs)
		}
		cl.end(t, master, other)
	})
}

// A replica that can't finish a copy, as its disk is too small or damaged, does not keep its
// leader's log for ever.
func TestLogIsNotKeptForACopyInVain(t *testing.T) {
	for name, spoil := range map[string]int{"no room": 0, "always damaged": math.MaxInt} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t)
				master, other := cl.lag(t, 100)
				n := 0
				other.list.shelf.spoil = spoil
				other.list.shelf.step = func(act string) error {
					if act == "write" {
						if n++; n > 50 && spoil == 0 {
							return errors.New("no room")
						}
					}
					return nil
				}
				other = cl.again(t, other)
				for range 10 * 60 {
					time.Sleep(time.Second)
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						t.Fatal(err)
					}
				}
				if g := master.log.Groups()[0]; g.Start.Index+3*60 < g.Last.Index {
					t.Errorf("the log is kept from %d to %d, more than the last three minutes", g.Start.Index+1, g.Last.Index)
				}
				cl.end(t, master, other)
			})
		})
	}
}

// A snapshot that can't be read is given up for a new one: it would keep a bad file for ever
// that its replica has long repaired.
func TestUnreadableSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		var opened atomic.Int64
		master.list.shelf.step = func(act string) error {
			if act == "snapshot" {
				opened.Add(1)
			}
			if act == "read" && opened.Load() == 1 {
				return errors.New("bad sector")
			}
			return nil
		}
		other = cl.again(t, other)
		time.Sleep(5 * time.Minute)
		sameLists(t, master, other)
		cl.end(t, master, other)
	})
}

// A damaged copy is thrown away.
func TestDamagedCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		other.list.shelf.spoil = 2
		other = cl.again(t, other)
		time.Sleep(20 * time.Second)
		sameLists(t, master, other)
		if s := other.list.shelf; s.wrote != 300 || s.installs != 1 {
			t.Errorf("%d pieces, %d installed, want 300 and 1", s.wrote, s.installs)
		}
		cl.end(t, master, other)
	})
}

// While a copy is under way both sides say how far it is; dropping the replica
// ends it at once.
func TestCopyIsSeenAndDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.lag(t, 100)
		master.list.shelf.step = func(act string) error {
			if act == "read" {
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		}
		other = cl.again(t, other)
		time.Sleep(5 * time.Second)
		for _, h := range []*testHost{master, other} {
			st, _ := h.Status(2)
			if m := st.Members[1]; other.uuid == m.UUID && (m.CopyBytes == 0 || h == master && m.CopyDone == 0) {
				t.Errorf("the copy is not seen: %+v", m)
			}
		}
		if err := other.Drop(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		if st, _ := other.Status(2); len(st.Members) > 0 {
			t.Errorf("after the drop there is %+v", st)
		}
		cl.end(t, other)
		for range 3 { // nobody reads, so the log is let go
			time.Sleep(readIdle)
			if _, err := master.Propose(t.Context(), 2, []byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		if n := master.list.shelf.opened.Load(); n != 0 {
			t.Errorf("%d snapshots are still open", n)
		}
		g := master.log.Groups()[0]
		if g.Start.Index+6 < g.Checkpoint {
			t.Errorf("the log is kept from %d on, with its checkpoint at %d", g.Start.Index+1, g.Checkpoint)
		}
		cl.end(t, master)
	})
}

// A group that the machine has stopped lets nobody wait.
func TestHaltAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		out := make(chan outcome, 1)
		master.replica(2).expectApplied(1000, out)
		master.inbox.put(core.Failed{Group: 2, Err: errors.New("out of order")})
		if o := <-out; !errors.Is(o.err, ErrStopped) {
			t.Errorf("got %v, want %v", o.err, ErrStopped)
		}
		cl.end(t, master, other)
	})
}

// TestCopyBodiesGolden compares the wire form of each body with the one that
// other versions of this program were built with.
func TestCopyBodiesGolden(t *testing.T) {
	var got strings.Builder
	for _, body := range []struct {
		name  string
		bytes []byte
	}{
		{"open", openCopy{group: 2, above: 70}.encode()},
		{"opened", openedCopy{snapshot: SnapshotID{1, 2}, image: Image{Index: 900, Term: 2, Record: exampleRecord(t)}, bytes: 1000}.encode()},
		{"at", atCopy{group: 2, snapshot: SnapshotID{7}, after: []byte("key")}.encode()},
		{"pieces", chunkList{list: []chunk{{[]byte("abc"), []byte("k")}, {nil, []byte("l")}}}.encode()},
		{"last pieces", chunkList{list: []chunk{{[]byte("abc"), []byte("k")}}, end: true}.encode()},
	} {
		fmt.Fprintf(&got, "%s %x\n", body.name, body.bytes)
	}
	golden.Promise(t, "copy.golden", []byte(got.String()))
}

// FuzzCopyBodies: what a decoder takes is what encodes to the same bytes, and it
// panics at nothing.
func FuzzCopyBodies(f *testing.F) {
	f.Add(openCopy{group: 2, above: 70}.encode())
	f.Add(openedCopy{snapshot: SnapshotID{1}, image: Image{Index: 9, Term: 2, Record: exampleRecord(f)}, bytes: 100}.encode())
	f.Add(atCopy{group: 2, snapshot: SnapshotID{7}, after: []byte("k")}.encode())
	f.Add(chunkList{list: []chunk{{[]byte("abc"), []byte("k")}}, end: true}.encode())
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		if o, err := decodeOpenCopy(b); err == nil {
			if again, err := decodeOpenCopy(o.encode()); err != nil || again != o {
				t.Errorf("%+v became %+v, %v", o, again, err)
			}
		}
		if o, err := decodeOpenedCopy(b); err == nil {
			again, err := decodeOpenedCopy(o.encode())
			if err != nil || again.snapshot != o.snapshot || again.image.Index != o.image.Index || string(again.image.Record) != string(o.image.Record) {
				t.Errorf("%+v became %+v, %v", o, again, err)
			}
		}
		if a, err := decodeAtCopy(b); err == nil {
			if again, err := decodeAtCopy(a.encode()); err != nil || string(again.after) != string(a.after) {
				t.Errorf("%+v became %+v, %v", a, again, err)
			}
		}
		if p, err := decodeChunks(b); err == nil {
			again, err := decodeChunks(p.encode())
			if err != nil || len(again.list) != len(p.list) || again.end != p.end {
				t.Errorf("%d pieces became %d, %v", len(p.list), len(again.list), err)
			}
		}
	})
}

// exampleRecord is the configuration of package core's record.golden.
func exampleRecord(t testing.TB) []byte {
	b, err := hex.DecodeString("03040801080202010100000000000000000000000000000000020200000000000000000000000000000001")
	if err != nil {
		t.Fatal(err)
	}
	return b
}
