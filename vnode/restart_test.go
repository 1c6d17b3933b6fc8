package vnode

import (
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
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
// must be faultNoTable.
func TestInsertAfterDrop(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	create := CreateTable{Name: "t", Columns: tableColumns(sensorColumns...)}
	insert := appendInsertTable([]byte{1}, &insertTable{id: 1 << positionBits, blocks: 1})
	insert = unpack.AppendPrefixed(insert, new(encoder).appendBlock(nil, noisyRows(1), 0, 1, 1, nil))
	drop := Trash{Name: "t"}
	statements := []struct {
		kind opKind
		body []byte
		want fault
	}{
		{create.kind(), appendOp(nil, create), faultNone},
		{opInsert, insert, faultNone},
		{drop.kind(), appendOp(nil, drop), faultNone},
		{opInsert, insert, faultNoTable},
	}
	for i, s := range statements {
		index := id.Index(i + 1)
		head := entryHeader{first: hlc.At(testNow) + hlc.Timestamp(index)<<hlcShift, origin: testCluster, count: 1}
		data := appendStatement(appendEntryHeader(nil, head), s.kind, StatementID{}, s.body)
		results, err := v.Apply([]consensus.Entry{{Index: index, Term: 1, Data: data}})
		if err != nil {
			t.Fatal(err)
		}
		if out := results[0].([]outcome)[0]; out.fault != s.want {
			t.Errorf("statement %d: got %+v, want fault %d", i+1, out, s.want)
		}
	}
}

// Digests that are taken while a long batch is applied reflect only whole entries.
func TestDigestConcurrentWithApply(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, v, 1, 60)
	wants := map[id.Index]Digest{60: mustDigest(t, v)}
	var entries []consensus.Entry
	reference := openTest(t, testConfig(t.TempDir()), nil)
	applyCuts(t, reference, 1, 60)
	for index := id.Index(61); index <= 100; index++ {
		entries = append(entries, cutEntry(index))
		applyCuts(t, reference, index, index)
		wants[index] = mustDigest(t, reference)
	}
	done := make(chan error, 1)
	go func() {
		_, err := v.Apply(entries)
		done <- err
	}()
	for at := id.Index(0); at < 100; {
		got := mustDigest(t, v)
		if at = got.Applied; got != wants[at] {
			t.Fatalf("got %+v, want %+v", got, wants[at])
		}
		if len(done) > 0 && mustDigest(t, v).Applied != 100 {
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
	l.v = v
	go func() { _ = v.Run(t.Context()) }()
	v.LeaderChanged(1, id.UUID{1}, true)
	for _, name := range []string{"a", "b"} {
		write(t, v, CreateTable{Name: name, Columns: tableColumns(sensorColumns...)})
	}
	l.fail = func(n int) error { // commit the drop just before the insert's entry
		l.fail = nil
		op := Trash{Name: "a"}
		head := entryHeader{first: v.position().hlcTime + 1, origin: testCluster, count: 1}
		data := appendStatement(appendEntryHeader(nil, head), op.kind(), StatementID{}, appendOp(nil, op))
		e := consensus.Entry{Index: id.Index(n), Term: 1, Data: data}
		l.entries = append(l.entries, e)
		_, err := v.Apply([]consensus.Entry{e})
		return err
	}
	both := Insert{Tables: []TableRows{{Table: "a", Rows: noisyRows(2)}, {Table: "b", Rows: noisyRows(3)}}}
	_, err := v.Write(t.Context(), Statement{ID: StatementID{5, 5}, Op: both})
	if !errors.Is(err, ErrNoTable) {
		t.Errorf("got %v, want ErrNoTable", err)
	}
	wantLines(t, scanText(t, v, ScanRequest{Table: "b"}))
}
