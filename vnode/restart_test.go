package vnode

import (
	"errors"
	"os"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// applyCuts applies entries first to last of the log of cutEntry.
func applyCuts(t testing.TB, v *Vnode, first, last id.Index) {
	t.Helper()
	for index := first; index <= last; index++ {
		if _, err := v.Apply([]consensus.Entry{cutEntry(index)}); err != nil {
			t.Fatal(err)
		}
	}
}

// If Apply fails in the middle of a batch, the earlier entries of that batch are not flushed.
func TestHalfABatchIsNeverFlushed(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, v, 1, 4)
	flushAndCompact(t, v)
	want := mustDigest(t, v)
	applyCuts(t, v, 5, 5)
	if _, err := v.Apply([]consensus.Entry{cutEntry(6), {Index: 7, Term: 1, Data: []byte{0xff}}}); err == nil {
		t.Fatal("a broken entry was applied")
	}
	must(t, v.Close())
	if got := mustDigest(t, openTest(t, v.cfg, nil)); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// An insert that refers to a table by id is applied just after the table was dropped. Its outcome
// must be fault.NoTable.
func TestInsertAfterDrop(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	create := op.CreateTable{Name: "t", Columns: tableColumns(sensorColumns...)}
	insert := op.AppendInsertTable([]byte{1}, &op.InsertTable{ID: 1 << catalog.PositionBits, Blocks: 1})
	insert = unpack.AppendPrefixed(insert, new(block.Encoder).Append(nil, testrows.Noisy(1), 0, 1, 1, nil))
	drop := op.Trash{Name: "t"}
	statements := []struct {
		kind op.Kind
		body []byte
		want fault.Code
	}{
		{create.Kind(), op.Append(nil, create), fault.None},
		{op.KindInsert, insert, fault.None},
		{drop.Kind(), op.Append(nil, drop), fault.None},
		{op.KindInsert, insert, fault.NoTable},
	}
	for i, s := range statements {
		index := id.Index(i + 1)
		head := op.EntryHeader{First: hlc.At(testNow) + hlc.Timestamp(index)<<block.HLCShift, Origin: testCluster, Count: 1}
		data := op.AppendStatement(op.AppendEntryHeader(nil, head), s.kind, op.StatementID{}, s.body)
		results, err := v.Apply([]consensus.Entry{{Index: index, Term: 1, Data: data}})
		if err != nil {
			t.Fatal(err)
		}
		if out := results[0].([]apply.Outcome)[0]; out.Fault != s.want {
			t.Errorf("statement %d: got %+v, want fault %d", i+1, out, s.want)
		}
	}
}

// Digests that are taken while a long batch is applied reflect only whole entries.
func TestDigestConcurrentWithApply(t *testing.T) {
	last := sample.Size[id.Index](100, 70)
	v := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, v, 1, 60)
	wants := map[id.Index]scan.Digest{60: mustDigest(t, v)}
	var entries []consensus.Entry
	reference := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, reference, 1, 60)
	for index := id.Index(61); index <= last; index++ {
		entries = append(entries, cutEntry(index))
		applyCuts(t, reference, index, index)
		wants[index] = mustDigest(t, reference)
	}
	done := make(chan error, 1)
	go func() {
		_, err := v.Apply(entries)
		done <- err
	}()
	for at := id.Index(0); at < last; {
		got := mustDigest(t, v)
		if at = got.Applied; got != wants[at] {
			t.Fatalf("got %+v, want %+v", got, wants[at])
		}
		if len(done) > 0 && mustDigest(t, v).Applied != last {
			break
		}
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// One of two tables is dropped while an insert is in flight. The rows of the other table are not
// stored either, so the insert can be retried.
func TestInsertIsAtomic(t *testing.T) {
	var v *Vnode
	l := &testLog{}
	v = openTest(t, testConfig(t.TempDir()), l)
	l.Replica = v
	go func() { _ = v.Run(t.Context()) }()
	v.LeaderChanged(1, id.UUID{1}, true)
	for _, name := range []string{"a", "b"} {
		write(t, v, op.CreateTable{Name: name, Columns: tableColumns(sensorColumns...)})
	}
	l.Fail = func(n int) error { // commit the drop just before the insert's entry
		l.Fail = nil
		cmd := op.Trash{Name: "a"}
		head := op.EntryHeader{First: v.position().HLCTime + 1, Origin: testCluster, Count: 1}
		data := op.AppendStatement(op.AppendEntryHeader(nil, head), cmd.Kind(), op.StatementID{}, op.Append(nil, cmd))
		e := consensus.Entry{Index: id.Index(n), Term: 1, Data: data}
		l.Entries = append(l.Entries, e)
		_, err := v.Apply([]consensus.Entry{e})
		return err
	}
	both := op.Insert{Tables: []op.TableRows{{Table: "a", Rows: testrows.Noisy(2)}, {Table: "b", Rows: testrows.Noisy(3)}}}
	_, err := v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 5, Seq: 5}, Op: both})
	if !errors.Is(err, fault.ErrNoTable) {
		t.Errorf("got %v, want ErrNoTable", err)
	}
	wantLines(t, scanText(t, v, scanRequest{Table: "b"}))
}

// Apply fails on a truncated entry and leaves the store unchanged.
func TestRejectedEntry(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	entry, err := os.ReadFile("op/testdata/entry.golden")
	must(t, err)
	before := mustDigest(t, v)
	for _, cut := range []int{0, 1, 17, 40, 200, len(entry) - 1} {
		if _, err := v.Apply([]consensus.Entry{{Index: 1, Term: 1, Data: entry[:cut]}}); !errors.Is(err, fault.ErrCorrupt) {
			t.Errorf("%d bytes: got %v, want %v", cut, err, fault.ErrCorrupt)
		}
	}
	withCrashCopy(t, v, 0, func(recovered *Vnode) {
		if got := mustDigest(t, recovered); got != before || len(recovered.Stables()) > 0 {
			t.Errorf("got %+v and %d super tables, want %+v and none", got, len(recovered.Stables()), before)
		}
	})
}
