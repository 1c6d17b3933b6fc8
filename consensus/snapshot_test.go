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
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func TestSnapshotTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		other = cl.restart(t, other)
		time.Sleep(3 * time.Second)
		wantSameLists(t, master, other)
		if s := other.list.disk; s.installs != 1 || s.chunksWritten != 100 {
			t.Errorf("installed %d snapshots with %d chunks, want one with 100", s.installs, s.chunksWritten)
		}
		time.Sleep(idleCheckInterval)
		if n := master.list.disk.opened.Load(); n != 0 {
			t.Errorf("%d snapshots are still open after the receiver caught up", n)
		}
		if _, err := master.Propose(t.Context(), 2, []byte("after it")); err != nil {
			t.Fatal(err)
		}
		cl.kill(master) // the receiver becomes leader with the arbitrator's vote
		time.Sleep(time.Second)
		if _, err := other.Propose(t.Context(), 2, []byte("alone")); err != nil {
			t.Errorf("the receiver did not take over: %v", err)
		}
		if n := len(other.list.list()); n != 102 {
			t.Errorf("it holds %d values, want 102", n)
		}
		cl.shutDown(t, other)
		cl.shutDown(t)
	})
}

// A receiver that crashes at any step of a transfer keeps one complete state and resumes where it
// stopped.
func TestSnapshotResumesAfterCrash(t *testing.T) {
	for _, at := range []struct {
		op string
		n  int // which occurrence of op, from 1
	}{{"receive", 1}, {"write", 1}, {"write", 50}, {"write", 100}, {"finish", 1}, {"close", 1}, {"install", 1}} {
		t.Run(fmt.Sprintf("%s %d", at.op, at.n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t)
				master, other := cl.laggingPair(t, 100)
				s := other.list.disk
				reached := make(chan struct{})
				n := 0
				s.hook = func(op string) error { // after the crash, all disk operations fail
					if op == at.op {
						if n++; n == at.n {
							close(reached)
						}
					}
					if n >= at.n {
						return errors.New("the process is gone")
					}
					return nil
				}
				other = cl.restart(t, other)
				waitClosed(t, reached)
				cl.kill(other)
				s.hook = nil
				other = cl.restart(t, other)
				time.Sleep(5 * time.Second)
				wantSameLists(t, master, other)
				if s.chunksWritten != 100 {
					t.Errorf("%d chunks were written, want each of 100 once", s.chunksWritten)
				}
				cl.shutDown(t, master, other)
			})
		})
	}
}

// A snapshot that was finished before the receiver crashed is still used, although the source has
// restarted and has no record of it. This works because a new leader retains its log for a while.
func TestFinishedSnapshotNeedsNoSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		s := other.list.disk
		reached := make(chan struct{})
		s.hook = func(op string) error {
			if op == "close" {
				close(reached)
				s.hook = func(string) error { return errors.New("the process is gone") }
				return s.hook(op)
			}
			return nil
		}
		other = cl.restart(t, other)
		waitClosed(t, reached)
		cl.kill(other)
		cl.kill(master)
		s.hook = nil
		master = cl.restart(t, master)
		time.Sleep(time.Second)
		for range 100 {
			if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * checkpointInterval)
		other = cl.restart(t, other)
		time.Sleep(5 * time.Second)
		wantSameLists(t, master, other)
		if s.chunksWritten != 100 || s.installs != 1 {
			t.Errorf("%d chunks were written, %d snapshots installed, want 100 and 1", s.chunksWritten, s.installs)
		}
		cl.shutDown(t, master, other)
	})
}

// If the source crashes, its snapshot is lost and the transfer starts over.
func TestSnapshotSourceCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		reached := make(chan struct{})
		n := 0
		other.list.disk.hook = func(op string) error {
			if n++; n == 50 {
				close(reached)
				time.Sleep(time.Second)
			}
			return nil
		}
		other = cl.restart(t, other)
		waitClosed(t, reached)
		cl.kill(master)
		time.Sleep(3 * time.Second)
		if s, _ := other.Status(2); s.Role == RoleMaster {
			t.Error("a host that lacks acknowledged entries became leader")
		}
		master = cl.restart(t, master)
		time.Sleep(20 * time.Second)
		wantSameLists(t, master, other)
		cl.shutDown(t, master, other)
	})
}

// The log after a snapshot is retained however long the receiver takes to verify the snapshot.
func TestLogRetainedDuringSlowFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		other.list.disk.hook = func(op string) error {
			if op == "finish" {
				time.Sleep(5 * snapshotIdleTimeout)
			}
			return nil
		}
		other = cl.restart(t, other)
		for range 50 {
			time.Sleep(5 * time.Second)
			if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(2 * snapshotIdleTimeout)
		wantSameLists(t, master, other)
		if s := other.list.disk; s.installs != 1 {
			t.Errorf("installed %d snapshots, want one", s.installs)
		}
		cl.shutDown(t, master, other)
	})
}

// The entries written during a transfer may far exceed KeepForReplicaBytes. They are retained while
// the receiver catches up, even if that is slow.
func TestLogRetainedDuringCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		other.list.disk.hook = func(op string) error {
			if op == "finish" {
				for range 100 {
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						return err
					}
				}
				cl.bulkDelay.Store(int64(3 * checkpointInterval))
			}
			return nil
		}
		other = cl.restart(t, other)
		time.Sleep(10 * checkpointInterval)
		cl.bulkDelay.Store(0)
		time.Sleep(10 * checkpointInterval)
		wantSameLists(t, master, other)
		if s := other.list.disk; s.installs != 1 {
			t.Errorf("installed %d snapshots, want one", s.installs)
		}
		if g := master.log.Groups()[0]; g.Start.Index+6 < g.Checkpoint {
			t.Errorf("the log is kept from %d on, with its checkpoint at %d", g.Start.Index+1, g.Checkpoint)
		}
		cl.shutDown(t, master, other)
	})
}

// A leader with a full disk compacts the log after a snapshot that is being read. That transfer is
// aborted at once, and the receiver finishes only the next snapshot.
func TestSnapshotAbortedByCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		var finished, read atomic.Int64
		other.list.disk.hook = func(op string) error {
			if op == "finish" {
				finished.Add(1)
			}
			return nil
		}
		master.list.disk.hook = func(op string) error {
			if op == "read" && read.Add(1) == 50 {
				for range 100 {
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						return err
					}
				}
				time.Sleep(2 * checkpointInterval)
				master.DiskSpace(true)
				time.Sleep(2 * checkpointInterval)
				master.DiskSpace(false)
			}
			return nil
		}
		other = cl.restart(t, other)
		time.Sleep(10 * checkpointInterval)
		wantSameLists(t, master, other)
		if s := other.list.disk; s.installs != 1 || finished.Load() != 1 {
			t.Errorf("%d snapshots were finished, %d installed, want one", finished.Load(), s.installs)
		}
		cl.shutDown(t, master, other)
	})
}

// A replica that cannot finish a snapshot, because its disk is too small or damaged, does not pin
// the leader's log indefinitely.
func TestFailingReceiverDoesNotPinLog(t *testing.T) {
	for name, corrupt := range map[string]int{"disk full": 0, "always damaged": math.MaxInt} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newCluster(t)
				master, other := cl.laggingPair(t, 100)
				n := 0
				other.list.disk.corruptNext = corrupt
				other.list.disk.hook = func(op string) error {
					if op == "write" {
						if n++; n > 50 && corrupt == 0 {
							return errors.New("no room")
						}
					}
					return nil
				}
				other = cl.restart(t, other)
				minutes := 10
				if testing.Short() {
					minutes = 4
				}
				for range minutes * 60 {
					time.Sleep(time.Second)
					if _, err := master.Propose(t.Context(), 2, []byte("meanwhile")); err != nil {
						t.Fatal(err)
					}
				}
				if g := master.log.Groups()[0]; g.Start.Index+3*60 < g.Last.Index {
					t.Errorf("the log is kept from %d to %d, more than the last three minutes", g.Start.Index+1, g.Last.Index)
				}
				cl.shutDown(t, master, other)
			})
		})
	}
}

// An unreadable snapshot is replaced by a new one. Otherwise it would keep using a damaged file
// that its replica has already repaired.
func TestUnreadableSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		var opened atomic.Int64
		master.list.disk.hook = func(op string) error {
			if op == "snapshot" {
				opened.Add(1)
			}
			if op == "read" && opened.Load() == 1 {
				return errors.New("bad sector")
			}
			return nil
		}
		other = cl.restart(t, other)
		time.Sleep(5 * time.Minute)
		wantSameLists(t, master, other)
		cl.shutDown(t, master, other)
	})
}

// A corrupt snapshot is discarded and fetched again.
func TestCorruptSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		other.list.disk.corruptNext = 2
		other = cl.restart(t, other)
		time.Sleep(20 * time.Second)
		wantSameLists(t, master, other)
		if s := other.list.disk; s.chunksWritten != 300 || s.installs != 1 {
			t.Errorf("%d chunks written, %d snapshots installed, want 300 and 1", s.chunksWritten, s.installs)
		}
		cl.shutDown(t, master, other)
	})
}

// Both hosts report the progress of a transfer. Dropping the replica ends the transfer at once.
func TestSnapshotProgressAndDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl := newCluster(t)
		master, other := cl.laggingPair(t, 100)
		master.list.disk.hook = func(op string) error {
			if op == "read" {
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		}
		other = cl.restart(t, other)
		time.Sleep(5 * time.Second)
		for _, h := range []*testHost{master, other} {
			st, _ := h.Status(2)
			if m := st.Members[1]; other.uuid == m.UUID && (m.CopyBytes == 0 || h == master && m.CopyDone == 0) {
				t.Errorf("the status shows no snapshot progress: %+v", m)
			}
		}
		if err := other.Drop(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		if st, _ := other.Status(2); len(st.Members) > 0 {
			t.Errorf("after the drop there is %+v", st)
		}
		cl.shutDown(t, other)
		for range 3 { // the snapshot becomes idle, which unpins the log
			time.Sleep(snapshotIdleTimeout)
			if _, err := master.Propose(t.Context(), 2, []byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		if n := master.list.disk.opened.Load(); n != 0 {
			t.Errorf("%d snapshots are still open", n)
		}
		g := master.log.Groups()[0]
		if g.Start.Index+6 < g.Checkpoint {
			t.Errorf("the log is kept from %d on, with its checkpoint at %d", g.Start.Index+1, g.Checkpoint)
		}
		cl.shutDown(t, master)
	})
}

// When the machine halts a group, its waiting callers get ErrStopped.
func TestHaltReleasesWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, master, other := newPair(t)
		out := make(chan outcome, 1)
		master.replica(2).expectApplied(1000, out)
		master.inbox.put(core.Failed{Group: 2, Err: errors.New("out of order")})
		if o := <-out; !errors.Is(o.err, ErrStopped) {
			t.Errorf("got %v, want %v", o.err, ErrStopped)
		}
		cl.shutDown(t, master, other)
	})
}

// TestSnapshotMessagesGolden checks that the encoding of each request and response stays
// compatible with other versions.
func TestSnapshotMessagesGolden(t *testing.T) {
	var got strings.Builder
	for _, body := range []struct {
		name  string
		bytes []byte
	}{
		{"open", openRequest{group: 2, above: 70}.encode()},
		{"opened", openResponse{snapshot: SnapshotID{1, 2}, meta: SnapshotMeta{Index: 900, Term: 2, Record: exampleRecord(t)}, bytes: 1000}.encode()},
		{"at", readRequest{group: 2, snapshot: SnapshotID{7}, after: []byte("key")}.encode()},
		{"pieces", chunkList{list: []chunk{{[]byte("abc"), []byte("k")}, {nil, []byte("l")}}}.encode()},
		{"last pieces", chunkList{list: []chunk{{[]byte("abc"), []byte("k")}}, end: true}.encode()},
		{"open with a base", openRequest{group: 2, above: 70, base: "base"}.encode()},
	} {
		fmt.Fprintf(&got, "%s %x\n", body.name, body.bytes)
	}
	golden.CheckFormat(t, "copy.golden", []byte(got.String()))
}

func TestCompressedChunks(t *testing.T) {
	data := strings.Repeat("write times", 1000)
	compressed := compressChunks(chunkList{list: []chunk{{[]byte(data), []byte("k")}}}.encode())
	got, err := decodeChunks(compressed)
	if err != nil || string(got.list[0].data) != data || len(compressed) > len(data)/10 {
		t.Errorf("got %v from %d bytes", err, len(compressed))
	}
	if _, err := decodeChunks([]byte{compressedMark, 0xff, 0xff, 0xff, 0x7f}); err == nil {
		t.Error("a response of 256 MiB was accepted")
	}
}

// FuzzCopyBodies checks that the snapshot decoders never panic, and that accepted input survives a
// round trip.
func FuzzCopyBodies(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(openRequest{group: 2, above: 70}.encode())
	f.Add(openResponse{snapshot: SnapshotID{1}, meta: SnapshotMeta{Index: 9, Term: 2, Record: exampleRecord(f)}, bytes: 100}.encode())
	f.Add(readRequest{group: 2, snapshot: SnapshotID{7}, after: []byte("k")}.encode())
	f.Add(chunkList{list: []chunk{{[]byte("abc"), []byte("k")}}, end: true}.encode())
	f.Add(compressChunks(chunkList{list: []chunk{{make([]byte, 100), []byte("k")}}}.encode()))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		if o, err := decodeOpenRequest(b); err == nil {
			if again, err := decodeOpenRequest(o.encode()); err != nil || again != o {
				t.Errorf("%+v became %+v, %v", o, again, err)
			}
		}
		if o, err := decodeOpenResponse(b); err == nil {
			again, err := decodeOpenResponse(o.encode())
			if err != nil || again.snapshot != o.snapshot || again.meta.Index != o.meta.Index || string(again.meta.Record) != string(o.meta.Record) {
				t.Errorf("%+v became %+v, %v", o, again, err)
			}
		}
		if a, err := decodeReadRequest(b); err == nil {
			if again, err := decodeReadRequest(a.encode()); err != nil || string(again.after) != string(a.after) {
				t.Errorf("%+v became %+v, %v", a, again, err)
			}
		}
		if p, err := decodeChunks(b); err == nil {
			again, err := decodeChunks(p.encode())
			if err != nil || len(again.list) != len(p.list) || again.end != p.end {
				t.Errorf("%d chunks became %d, %v", len(p.list), len(again.list), err)
			}
		}
	})
}

// exampleRecord returns the configuration in package core's record.golden.
func exampleRecord(t testing.TB) []byte {
	b, err := hex.DecodeString("03040801080202010100000000000000000000000000000000020200000000000000000000000000000001")
	if err != nil {
		t.Fatal(err)
	}
	return b
}
