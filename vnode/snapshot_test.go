package vnode

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/test/support/wait"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/statedir"
)

// openAt opens a replica whose log is durable up to checkpointed.
func openAt(t testing.TB, cfg Config, checkpointed id.Index) *Vnode {
	t.Helper()
	v, err := Open(cfg, checkpointed, nil, func() time.Time { return testNow }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	vtest.CloseAtEnd(t, v)
	return v
}

func mustSnapshot(t testing.TB, v *Vnode) consensus.Snapshot {
	t.Helper()
	return mustSnapshotSince(t, v, "")
}

// snapshotFor opens an incremental snapshot of from for the receiver to.
func snapshotFor(t testing.TB, from, to *Vnode) consensus.Snapshot {
	t.Helper()
	base, err := to.SnapshotBase(t.Context())
	must(t, err)
	return mustSnapshotSince(t, from, base)
}

func mustSnapshotSince(t testing.TB, v *Vnode, base consensus.SnapshotBase) consensus.Snapshot {
	t.Helper()
	n, err := v.SnapshotSince(base)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// imageOf returns the consensus metadata of a snapshot at index.
func imageOf(index id.Index) consensus.SnapshotMeta {
	return consensus.SnapshotMeta{Index: index, Term: 3, Record: []byte("members")}
}

func mustReceive(t testing.TB, v *Vnode, of byte, index id.Index) consensus.IncomingSnapshot {
	t.Helper()
	c, err := v.Receive(consensus.SnapshotID{of}, imageOf(index))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// sendChunks transfers up to n chunks, or all if n is negative. It reports whether it has reached
// the end of the snapshot.
func sendChunks(t testing.TB, from consensus.Snapshot, to consensus.IncomingSnapshot, n int) (all bool) {
	t.Helper()
	for ; n != 0; n-- {
		chunk, next, err := from.Read(to.After())
		if errors.Is(err, io.EOF) {
			return true
		}
		if err == nil {
			err = to.Write(chunk, next)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return false
}

// finishTransfer sends the remaining chunks, and finishes and closes the incoming snapshot.
func finishTransfer(t testing.TB, from consensus.Snapshot, to consensus.IncomingSnapshot) {
	t.Helper()
	sendChunks(t, from, to, -1)
	digest, err := from.Digest(t.Context())
	if err == nil {
		err = to.Finish(t.Context(), digest)
	}
	if err = errors.Join(err, to.Close()); err != nil {
		t.Fatal(err)
	}
}

// testSnapshotTransfer sends a snapshot, taken after some entries, to a replica that has applied no
// more than those. The transfer is interrupted and the receiver restarts, while the sender applies
// further entries. The receiver then applies the rest of the log.
func testSnapshotTransfer(t *testing.T, g *generator, entries []consensus.Entry, want scan.Digest, incremental bool) {
	t.Helper()
	has, sent := g.rng.IntN(len(entries)), 1+g.rng.IntN(len(entries)-1)
	has = min(has, sent)
	sender := openTest(t, g.config(), nil)
	applyInBatches(t, g.rng, sender, entries[:sent])
	if g.rng.IntN(2) == 0 {
		must(t, sender.Close())
		sender = openTest(t, sender.cfg, nil)
	}
	cfg := g.config()
	receiver := openTest(t, cfg, nil)
	applyInBatches(t, g.rng, receiver, entries[:has])
	from := mustSnapshot(t, sender)
	if incremental {
		from = snapshotFor(t, sender, receiver)
		more := g.rng.IntN(1 + min(sent-has, 10)) // the receiver may advance beyond its base
		applyInBatches(t, g.rng, receiver, entries[has:has+more])
		has += more
	}
	index := id.Index(min(sent+g.rng.IntN(3), len(entries))) // entries without data for Apply
	later := entries[sent:]
	for done := false; !done; {
		to := mustReceive(t, receiver, 7, index)
		done = sendChunks(t, from, to, 1+g.rng.IntN(8))
		if done {
			finishTransfer(t, from, to)
		} else if err := to.Close(); err != nil {
			t.Fatal(err)
		}
		if n := min(len(later), g.rng.IntN(20)); n > 0 {
			applyInBatches(t, g.rng, sender, later[:n])
			later = later[n:]
		}
		if !done && g.rng.IntN(4) == 0 {
			if err := receiver.Close(); err != nil {
				t.Fatal(err)
			}
			receiver = openAt(t, cfg, 1)
		}
	}
	if got := receiver.Applied(); got != id.Index(has) {
		t.Errorf("before Install the state is at %d, want %d", got, has)
	}
	if g.rng.IntN(2) == 0 {
		if err := receiver.Install(index); err != nil {
			t.Fatal(err)
		}
	} else { // stop after the log has recorded the snapshot, but before Install
		if err := receiver.Close(); err != nil {
			t.Fatal(err)
		}
		receiver = openAt(t, cfg, index)
	}
	if got := receiver.Applied(); got != index {
		t.Errorf("after installing the snapshot at %d the state is at %d", index, got)
	}
	applyInBatches(t, g.rng, receiver, entries[sent:])
	applyInBatches(t, g.rng, sender, later)
	for name, v := range map[string]*Vnode{"receiver": receiver, "sender": sender} {
		if got := mustDigest(t, v); got != want {
			t.Errorf("%d entries, copied at %d: %s has %+v, want %+v", has, sent, name, got, want)
		}
	}
	g.check(receiver)
}

// A statement that was executed before the snapshot is deduplicated on the receiver (R46).
func TestSnapshotIncludesDedupWindow(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "d", Columns: tableColumns(sensorColumns...)})
	once := op.Statement{ID: op.StatementID{Boot: 4, Seq: 1}, Op: op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, 1, 1)}}}}
	if _, err := v.Write(t.Context(), once); err != nil {
		t.Fatal(err)
	}
	to := openTest(t, testConfig(t.TempDir()), nil)
	finishTransfer(t, mustSnapshot(t, v), mustReceive(t, to, 1, 2))
	if err := to.Install(2); err != nil {
		t.Fatal(err)
	}
	write(t, v, op.Insert{Tables: []op.TableRows{{Table: "d", Rows: numbers(1, 2, 2)}}})
	if _, err := v.Write(t.Context(), once); err != nil { // the client repeats it
		t.Fatal(err)
	}
	applyInBatches(t, rand.New(rand.NewPCG(1, 1)), to, l.Entries[2:])
	wantLines(t, scanText(t, to, scanRequest{Table: "d"}), "d 1 2 2")
	if _, known := to.Outcome(once.ID); !known {
		t.Error("the statement is not in the receiver's dedup window")
	}
}

// TestEmptySnapshot transfers the snapshot of a replica that has applied nothing yet.
func TestEmptySnapshot(t *testing.T) {
	from, to := openTest(t, testConfig(t.TempDir()), nil), openTest(t, testConfig(t.TempDir()), nil)
	finishTransfer(t, mustSnapshot(t, from), mustReceive(t, to, 1, 3))
	if err := to.Install(3); err != nil {
		t.Fatal(err)
	}
	if d := mustDigest(t, to); d.Rows != 0 || to.Applied() != 3 {
		t.Errorf("got %+v at %d", d, to.Applied())
	}
}

// Chunks have a bounded size, and the same position returns the same chunk. The digest does not
// depend on the chunk boundaries.
func TestSnapshotChunks(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, v, 1, 66)
	flushAndCompact(t, v) // Bytes cannot estimate how many unflushed rows were overwritten
	applyCuts(t, v, 67, 70)
	n := mustSnapshot(t, v)
	var after, all []byte
	total := 0
	for {
		chunk, next, err := n.Read(after)
		if errors.Is(err, io.EOF) {
			break
		}
		again, _, _ := n.Read(after)
		if err != nil || len(next) == 0 || !bytes.Equal(chunk, again) {
			t.Fatalf("at %x: %d bytes, then %d, next %x, %v", after, len(chunk), len(again), next, err)
		}
		if len(chunk) > chunkBytes {
			t.Errorf("at %x: a chunk of %d bytes", after, len(chunk))
		}
		all, after = append(all, chunk...), next
		total++
		applyCuts(t, v, id.Index(70+total), id.Index(70+total)) // must not change the snapshot
	}
	if total < 3 {
		t.Fatalf("only %d chunks", total)
	}
	if about := n.Bytes(); about < uint64(len(all))*9/10 || about > uint64(len(all))*11/10 {
		t.Errorf("estimated %d bytes, read %d", about, len(all))
	}
	got, err := n.Digest(t.Context())
	sum := sha256.Sum256(all)
	if want := sum[:]; err != nil || !bytes.Equal(got, want) {
		t.Errorf("digest %x, %v, want %x", got, err, want)
	}
	fresh := &snapshot{state: v.current.Load(), dump: n.(*snapshot).dump, sum: runningDigest{hash: sha256.New()}} // a snapshot that was never read
	if again, err := fresh.Digest(t.Context()); err != nil || !bytes.Equal(got, again) {
		t.Errorf("digest %x, %v when nothing was read, want %x", again, err, got)
	}
}

// A snapshot that differs from what was sent is refused. The replica continues to work, and the
// next transfer succeeds.
func TestCorruptSnapshot(t *testing.T) {
	from, to := openTest(t, testConfig(t.TempDir()), nil), openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, 60)
	applyCuts(t, to, 1, 3)
	n := mustSnapshot(t, from)
	digest, err := n.Digest(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	chunk, next, err := n.Read(nil)
	if err != nil {
		t.Fatal(err)
	}
	short := mustReceive(t, to, 1, 60)
	if err := short.Write(chunk, next); err != nil {
		t.Fatal(err)
	}
	if err := short.Finish(t.Context(), digest); !errors.Is(err, fault.ErrCorrupt) {
		t.Errorf("truncated snapshot: got %v", err)
	}
	if err := short.Close(); err != nil {
		t.Error(err)
	}
	for name, bad := range map[string][]byte{
		"cut":       chunk[:len(chunk)-1],
		"backwards": append(appendPair(nil, []byte("b"), nil), appendPair(nil, []byte("a"), nil)...),
		"no block":  appendPair(appendPair(nil, []byte{1}, []byte{1}), []byte{2, 0, 0, 0, 0, 0, 0, 0, 0}, nil),
	} {
		c := mustReceive(t, to, 2, 60)
		if err := c.Write(bad, next); !errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("%s: got %v", name, err)
		}
		if err := c.Write(chunk, next); !errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("%s: Write after a failure: got %v, want ErrCorrupt", name, err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	if early := mustReceive(t, to, 3, 59); true { // the snapshot contains entry 60
		sendChunks(t, n, early, -1)
		if err := early.Finish(t.Context(), digest); !errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("snapshot with entries beyond its index: got %v", err)
		}
		_ = early.Close()
	}
	if err := to.Install(60); err == nil {
		t.Error("Install succeeded without a snapshot")
	}
	applyCuts(t, to, 4, 4)
	finishTransfer(t, n, mustReceive(t, to, 4, 60))
	if err := to.Install(60); err != nil {
		t.Fatal(err)
	}
	if got, want := mustDigest(t, to), mustDigest(t, from); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A transfer fails if the disk is full, and the old state stays usable. The transfer can be
// completed once there is space.
func TestFullDisk(t *testing.T) {
	index := sample.Size[id.Index](200, 64)
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, index)
	n := mustSnapshot(t, from)
	cfg := testConfig(t.TempDir())
	full := errors.New("disk nearly full")
	left := 2 // chunks until the disk is full
	cfg.CheckSnapshotSpace = func() error {
		if left--; left < 0 {
			return full
		}
		return nil
	}
	to := openTest(t, cfg, nil)
	applyCuts(t, to, 1, 60)
	want := mustDigest(t, to)
	c := mustReceive(t, to, 1, index)
	var err error
	for err == nil {
		var chunk, next []byte
		if chunk, next, err = n.Read(c.After()); err == nil {
			err = c.Write(chunk, next)
		}
	}
	if !errors.Is(err, full) {
		t.Fatalf("got %v, want %v", err, full)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
	if got := mustDigest(t, to); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	left = 1 << 20
	finishTransfer(t, n, mustReceive(t, to, 1, index))
	if err := to.Install(index); err != nil {
		t.Fatal(err)
	}
	if got, want := mustDigest(t, to), mustDigest(t, from); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A finished snapshot is discarded before the checkpoint passes its index, so a restart never
// selects it. A snapshot that finishes after the checkpoint has passed it is refused.
func TestObsoleteSnapshot(t *testing.T) {
	from := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, from, 1, 60)
	n := mustSnapshot(t, from)
	cfg := testConfig(t.TempDir())
	to := openTest(t, cfg, nil)
	applyCuts(t, to, 1, 50)
	finishTransfer(t, n, mustReceive(t, to, 1, 60))
	applyCuts(t, to, 51, 62)
	dir := to.dirs.Root
	to.dirs.Root = filepath.Join(dir, "nowhere") // discarding the finished snapshot now fails
	if at, err := checkpoint(to); err == nil {
		t.Errorf("got checkpoint %d, %v, although the finished snapshot was not discarded", at, err)
	}
	to.dirs.Root = dir
	at, err := checkpoint(to)
	if err != nil || at != 62 {
		t.Fatalf("got checkpoint %d, %v", at, err)
	}
	if image, ok := to.Finished(); ok {
		t.Errorf("the snapshot at %d was not discarded", image.Index)
	}
	late := mustReceive(t, to, 2, 63)
	sendChunks(t, n, late, -1)
	applyCuts(t, to, 63, 64)
	if at, err = checkpoint(to); err != nil || at != 64 {
		t.Fatalf("got checkpoint %d, %v", at, err)
	}
	digest, _ := n.Digest(t.Context())
	if err := late.Finish(t.Context(), digest); !errors.Is(err, statedir.ErrSnapshotObsolete) {
		t.Errorf("obsolete snapshot: got %v", err)
	}
	_ = late.Close()
	want := mustDigest(t, to)
	if err := to.Close(); err != nil {
		t.Fatal(err)
	}
	to = openAt(t, cfg, at)
	if got := mustDigest(t, to); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	wantStates(t, to, 0)
}

// wantStates checks that the replica's directory has exactly the states with these indexes. It
// ignores discarded directories.
func wantStates(t testing.TB, v *Vnode, want ...id.Index) {
	t.Helper()
	names, err := os.ReadDir(v.cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, name := range names {
		if !strings.HasPrefix(name.Name(), statedir.DiscardedPrefix) {
			got = append(got, name.Name())
		}
	}
	var list []string
	for _, index := range want {
		list = append(list, filepath.Base(v.dirs.StatePath(index)))
	}
	if strings.Join(got, " ") != strings.Join(list, " ") {
		t.Errorf("the replica has %v, want %v", got, list)
	}
}

// A query that is running when a snapshot is installed fails with fault.ErrReplaced, and sees none of the
// snapshot's data. The old state is removed after the query has ended. A query on a replica that is
// closing fails with fault.ErrClosed.
func TestReadersOfAnOldState(t *testing.T) {
	index := sample.Size[id.Index](120, 64)
	from, cfg := openTest(t, testConfig(t.TempDir()), nil), testConfig(t.TempDir())
	applyCuts(t, from, 1, index)
	to := openTest(t, cfg, nil)
	running := make(chan error, 1)
	go func() { running <- to.Run(t.Context()) }()
	applyCuts(t, to, 1, 60)
	finishTransfer(t, mustSnapshot(t, from), mustReceive(t, to, 1, index))
	old := mustSnapshot(t, to)
	was := mustDigest(t, to)
	read := func(first func()) (rows int64, err error) {
		err = scanRows(t, to, scanRequest{Table: "st"}, func(_ *catalog.Table, r *col.Rows) error {
			if rows == 0 {
				first()
			}
			rows += int64(r.Len())
			return nil
		})
		return rows, err
	}
	rows, err := read(func() {
		if err := to.Install(index); err != nil {
			t.Fatal(err)
		}
		if got, want := mustDigest(t, to), mustDigest(t, from); got != want { // new readers see the snapshot immediately
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
	if !errors.Is(err, fault.ErrReplaced) || rows >= was.Rows {
		t.Errorf("a scan that was under way: got %d of %d rows, %v", rows, was.Rows, err)
	}
	if _, _, err := old.Read(nil); !errors.Is(err, fault.ErrReplaced) {
		t.Errorf("a snapshot of the old state: got %v", err)
	}
	wait.Until(t, "the old state is removed", func() bool {
		names, err := os.ReadDir(cfg.Dir)
		return err == nil && len(names) == 1
	})
	wantStates(t, to, index)
	err = to.WithView(t.Context(), func(ctx context.Context, _ *apply.LiveView) error {
		go func() { _ = to.Close() }() // it waits for this reader
		<-ctx.Done()
		return context.Cause(ctx)
	})
	if !errors.Is(err, fault.ErrClosed) {
		t.Errorf("a reader of a replica that closes: got %v", err)
	}
	if err := <-running; !errors.Is(err, context.Canceled) {
		t.Errorf("run ended with %v", err)
	}
}
