package shipper_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// A new Shipper sends only the missing rows, and the pass under the seal reads only the new ones.
func TestShippingResumes(t *testing.T) {
	s, rng := newTestSplit(t, 1), rand.New(rand.NewPCG(1, 1))
	vtest.Write(t, s.Old, vtest.CreateSensor("t"))
	for encoded := range 25 {
		var triples []float64
		for row := range block.TargetRows {
			triples = append(triples, float64(encoded*block.TargetRows+row), rng.Float64(), 1)
		}
		vtest.Write(t, s.Old, vtest.InsertInto("t", triples...))
	}
	first, second := s.Shipper(), s.Shipper()
	s.FailAfter = 9
	if _, err := first.Pass(t.Context(), 1); !errors.Is(err, vtest.ErrNetwork) {
		t.Fatal(err)
	}
	first.Close()
	if _, err := second.Pass(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if before, after := sentBytes(first), sentBytes(second); after == 0 || after > before/2 {
		t.Errorf("%d bytes were sent before the interruption, and %d after it", before, after)
	}
	vtest.Write(t, s.Old, vtest.InsertInto("t", 0, 1, 2))
	vtest.Write(t, s.Old, vtest.InsertInto("t", 1e6, 1, 2))
	s.ThrottleErr = errors.New("it reads old rows")
	s.Finish(t, second, 2)
	if got, want := vtest.MustDigest(t, s.Next[0]), vtest.MustDigest(t, s.Old); got.Sum != want.Sum {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Writes to a successor win over shipped rows, even if the old leader's clock was ahead or a stale
// Shipper is still running.
func TestSuccessorTakesOver(t *testing.T) {
	s := newTestSplit(t, 1)
	next, ahead := s.Next[0], vtest.InsertInto("t", 1, 1, 1)
	ahead.Tables[0].HLCTime, ahead.Tables[0].Origin = hlc.At(vtest.Now.Add(30*time.Minute)), 9
	for _, cmd := range []op.Op{
		vtest.CreateSensor("t"), ahead, vtest.InsertInto("t", 2, 2, 2), op.Trash{Name: "t", Grace: catalog.Grace{Dropped: 1, Until: 2}},
		vtest.CreateSensor("t"), vtest.InsertInto("t", 1, 3, 3), vtest.InsertInto("t", 4, 4, 4),
	} {
		vtest.Write(t, s.Old, cmd)
	}
	s.Finish(t, s.Shipper(), 1)
	golden.CheckFormat(t, "shipments.golden", fmt.Appendf(nil, "%x\n%x\n", s.Requests[0], vtest.LiveView(t, next).Records().Get([]byte{catalog.KeySplit})))
	vtest.WantLines(t, vtest.ScanText(t, next, vtest.ScanRequest{Table: "t"}), "t 1 3 3", "t 4 4 4")
	vtest.WriteEach(t, next, op.Trash{Name: "t"}, op.Undrop{Name: "t", Dropped: 1})
	vtest.Write(t, next, vtest.InsertInto("t", 1, 5, 5))
	s.Old.LeaderChanged(2, id.UUID{1}, true)
	if _, err := s.Shipper().Pass(t.Context(), 1); !errors.Is(err, fault.StaleBatch.Err()) {
		t.Errorf("pass of a stale leader after the switch: got %v, want %v", err, fault.StaleBatch.Err())
	}
	vtest.WantLines(t, vtest.ScanText(t, next, vtest.ScanRequest{Table: "t"}), "t 1 5 5", "t 2 2 2")
}

// FuzzAdopt checks that no request makes Apply fail on the successor.
func FuzzAdopt(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	s := newTestSplit(f, 1)
	vtest.Write(f, s.Old, vtest.CreateSensor("t"))
	vtest.Write(f, s.Old, vtest.InsertInto("t", 1, 1, 1, 2, 2, 2))
	for range 2 {
		if _, err := s.Shipper().Pass(f.Context(), 1); err != nil {
			f.Fatal(err)
		}
	}
	for _, request := range s.Requests[0] {
		f.Add(request)
	}
	f.Fuzz(func(t *testing.T, request []byte) {
		if _, err := shipper.Adopt(t.Context(), s.Next[0], request); int(s.Next[0].Applied()) != len(s.Logs[0].Entries) {
			t.Fatalf("an entry is in the log and cannot be applied: %v", err)
		}
	})
}

// BenchmarkSealedPass measures how long clients wait for the final pass of a vgroup with 100,000
// tables, 1,000 of which have a new row.
func BenchmarkSealedPass(b *testing.B) {
	s := newTestSplit(b, 2)
	vtest.Write(b, s.Old, op.CreateStable{Name: "s", Columns: testrows.TableColumns(testrows.SensorColumns...)})
	thousand := func(n int, at float64) {
		var in op.Insert
		for i := range 1000 {
			in.Tables = append(in.Tables, op.TableRows{Table: fmt.Sprint("t", n*1000+i), Using: &op.Using{Stable: "s"}, Rows: vtest.Numbers(at, 1, 1)})
		}
		vtest.Write(b, s.Old, in)
	}
	for n := range 100 {
		thousand(n, 0)
	}
	x, round := s.Shipper(), uint64(1)
	s.Finish(b, x, round)
	for b.Loop() {
		if err := s.Old.Unseal(b.Context(), round); err != nil {
			b.Fatal(err)
		}
		round++
		thousand(0, float64(round))
		s.Finish(b, x, round)
	}
}

func sentBytes(s *shipper.Shipper) int64 {
	_, _, bytes := s.Progress()
	return bytes
}

// A split preserves the serial and the revision by which vgroups align a super table.
func TestSplitKeepsRevisions(t *testing.T) {
	s := newTestSplit(t, 1)
	create := op.CreateStable{Name: "st", Columns: vtest.CreateSensor("st").(op.CreateTable).Columns, Tags: []col.Column{{Name: "x", Type: col.TypeInt}}}
	again := create
	create.Number, again.Number = 3, 8
	vtest.WriteEach(t, s.Old, create, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}, Numbered: op.Numbered{Number: 5}}, again)
	s.Finish(t, s.Shipper(), 1)
	live, dropped := s.Next[0].Stable("st"), s.Next[0].Trashed()[0].Stable
	got := [...]uint64{dropped.Serial, dropped.Schema().Revision, live.Serial, live.Schema().Revision}
	if want := [...]uint64{3, 5, 8, 8}; got != want {
		t.Errorf("got the serials and revisions %v, want %v", got, want)
	}
}

// A resumed split sends a range again if the successor has another value with the same version.
func TestSplitComparesValues(t *testing.T) {
	for _, value := range []float64{1, 2} {
		s := newTestSplit(t, 1)
		vtest.Write(t, s.Old, vtest.CreateSensor("t"))
		first := s.Shipper()
		_, err := first.Pass(t.Context(), 1)
		vtest.Must(t, err)
		first.Close()
		vtest.Write(t, s.Old, vtest.VersionedInsert(vtest.Numbers(1, 1, 1), time.Hour))
		vtest.Write(t, s.Next[0], vtest.VersionedInsert(vtest.Numbers(1, value, 1), time.Hour))
		second := s.Shipper()
		s.Finish(t, second, 1)
		if _, _, sent := second.Progress(); (sent > 0) != (value != 1) {
			t.Errorf("the old vgroup has 1 and the successor %v: sent %d bytes", value, sent)
		}
	}
}

// BenchmarkChecksum reads a million rows in 100 tables.
func BenchmarkChecksum(b *testing.B) {
	s := newTestSplit(b, 1)
	var triples []float64
	for row := range 10_000 {
		triples = append(triples, float64(row), float64(row%977)/10, float64(row%50))
	}
	for i := range 100 {
		name := fmt.Sprint("t", i)
		vtest.Write(b, s.Old, vtest.CreateSensor(name))
		vtest.Write(b, s.Old, vtest.InsertInto(name, triples...))
	}
	resume := func(b *testing.B) {
		x := s.Shipper()
		defer x.Close()
		_, err := x.Pass(b.Context(), 1)
		vtest.Must(b, err)
	}
	resume(b)
	b.Run("digest", func(b *testing.B) {
		for b.Loop() {
			vtest.MustDigest(b, s.Old)
		}
	})
	b.Run("resumed split", func(b *testing.B) {
		for b.Loop() {
			resume(b)
		}
	})
}

func newTestSplit(t testing.TB, successors int) *vtest.Split[*vnode.Vnode] {
	return vtest.NewSplit(successors, func() (*vnode.Vnode, *vtest.Log) { return replica.Leader(t, vnode.Config{}) })
}
