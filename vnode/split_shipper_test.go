package vnode

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// contents returns the rows and versions of all tables of the replicas, including the trash. The
// keys are the encoded table records.
func contents(t *testing.T, replicas ...*Vnode) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, v := range replicas {
		s := v.current.Load()
		view := s.OpenAll()
		e := scan.NewReader(view)
		for _, it := range s.Catalog().Items() {
			name, rows := fmt.Sprintf("%q", it.Record(0)), []byte{}
			if it.Table != nil {
				rows = fmt.Append(rows, v.Table(it.Table.Name) == it.Table)
				err := e.ReadRows(t.Context(), it.Table, block.Range{}.OrAllTime(), func(r scan.RowRun) error {
					for i := r.Lo; i < r.Hi; i++ {
						rows = fmt.Append(rows, r.Cursor.Values.Timestamps[i], r.Cursor.Version(i))
						for c := range r.Cursor.Values.Columns {
							rows = append(rows, valueText(r.Cursor.Values.Columns[c].Value(i))...)
							rows = fmt.Append(rows, r.Cursor.Versions.Cell(c, i).HLCTime%1000)
						}
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			all[name] += string(rows)
		}
		e.Close()
		view.Close()
	}
	return all
}

// Random statements run between passes, while requests are lost, the leader changes and old
// requests arrive. With one successor, the model then continues there, which also tests its trash.
func TestShippingModel(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*seeds/3; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			s := newTestSplit(t, 1+int(seed%2))
			g, x := newGenerator(t, seed, s.Old), s.Shipper()
			step := g.stepTrash
			if seed%4 >= 2 {
				step = g.step
			}
			for range 12 {
				s.FailAfter = g.rng.IntN(16)
				if _, err := x.Pass(t.Context(), 1); errors.Is(err, vtest.ErrNetwork) {
					x.Close()
					s.Old.LeaderChanged(s.Old.LeaderTerm()+id.Term(g.rng.IntN(2)), id.UUID{1}, true)
					x = s.Shipper()
				} else if err != nil || !maps.Equal(contents(t, s.Next...), contents(t, s.Old)) {
					t.Fatalf("after a pass the successors differ: %v", err)
				}
				for range 20 {
					step()
				}
				flushAndCompact(t, s.Old)
				s.Redeliver(t.Context(), g.rng)
			}
			s.FailAfter = 0
			s.Finish(t, x, 2)
			if !maps.Equal(contents(t, s.Next...), contents(t, s.Old)) {
				t.Fatal("in the end the successors differ")
			}
			if len(s.Next) > 1 {
				return
			}
			g.v = s.Next[0]
			for range 60 {
				step()
			}
			s.Redeliver(t.Context(), g.rng)
			g.check(g.v)
			testKill(t, g, s.Logs[0].Entries, mustDigest(t, g.v))
		})
	}
}

// A new Shipper sends only the missing rows, and the pass under the seal reads only the new ones.
func TestShippingResumes(t *testing.T) {
	s, rng := newTestSplit(t, 1), rand.New(rand.NewPCG(1, 1))
	write(t, s.Old, createSensor("t"))
	for encoded := range 25 {
		var triples []float64
		for row := range block.TargetRows {
			triples = append(triples, float64(encoded*block.TargetRows+row), rng.Float64(), 1)
		}
		write(t, s.Old, insertInto("t", triples...))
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
	write(t, s.Old, insertInto("t", 0, 1, 2))
	write(t, s.Old, insertInto("t", 1e6, 1, 2))
	s.ThrottleErr = errors.New("it reads old rows")
	s.Finish(t, second, 2)
	if got, want := mustDigest(t, s.Next[0]), mustDigest(t, s.Old); got.Sum != want.Sum {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// Writes to a successor win over shipped rows, even if the old leader's clock was ahead or a stale
// Shipper is still running.
func TestSuccessorTakesOver(t *testing.T) {
	s := newTestSplit(t, 1)
	next, ahead := s.Next[0], insertInto("t", 1, 1, 1)
	ahead.Tables[0].HLCTime, ahead.Tables[0].Origin = hlc.At(testNow.Add(maxAhead/2)), 9
	for _, cmd := range []op.Op{
		createSensor("t"), ahead, insertInto("t", 2, 2, 2), op.Trash{Name: "t", Grace: catalog.Grace{Dropped: 1, Until: 2}},
		createSensor("t"), insertInto("t", 1, 3, 3), insertInto("t", 4, 4, 4),
	} {
		write(t, s.Old, cmd)
	}
	s.Finish(t, s.Shipper(), 1)
	golden.CheckFormat(t, "shipments.golden", fmt.Appendf(nil, "%x\n%x\n", s.Requests[0], next.current.Load().Records().Get([]byte{catalog.KeySplit})))
	wantLines(t, scanText(t, next, scanRequest{Table: "t"}), "t 1 3 3", "t 4 4 4")
	writeEach(t, next, op.Trash{Name: "t"}, op.Undrop{Name: "t", Dropped: 1})
	write(t, next, insertInto("t", 1, 5, 5))
	s.Old.LeaderChanged(2, id.UUID{1}, true)
	if _, err := s.Shipper().Pass(t.Context(), 1); !errors.Is(err, fault.StaleBatch.Err()) {
		t.Errorf("pass of a stale leader after the switch: got %v, want %v", err, fault.StaleBatch.Err())
	}
	wantLines(t, scanText(t, next, scanRequest{Table: "t"}), "t 1 5 5", "t 2 2 2")
}

func TestSeal(t *testing.T) {
	cfg, ctx := testConfig(t.TempDir()), t.Context()
	v, l := leader(t, cfg)
	want := func(what string, got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Fatalf("%s: got %v, want %v", what, got, want)
		}
	}
	create := func(seq uint64) error {
		_, err := v.Write(ctx, op.Statement{ID: op.StatementID{Boot: 1, Seq: seq}, Op: createSensor("t")})
		return err
	}
	want("seal", v.Seal(ctx, 1), nil)
	w, _ := v.prepare(ctx, op.Statement{ID: op.StatementID{Boot: 1, Seq: 1}, Op: createSensor("t")})
	out, _ := v.submit(ctx, w)
	want("a statement queued after the seal", out.Fault.Err(), fault.ErrSealed)
	want("unseal, and the seal once more", errors.Join(v.Unseal(ctx, 1), v.Seal(ctx, 1)), nil)
	want("the statement again", create(1), nil)
	want("the next seal, and a late unseal", errors.Join(v.Seal(ctx, 3), v.Unseal(ctx, 1), v.Close()), nil)
	v = openTest(t, cfg, l)
	l.Replica = v
	lead(t, v)
	want("read after a restart", v.Read(ctx), fault.ErrSealed)
	v.Supersede()
	want("read", v.Read(ctx), fault.ErrSuperseded)
	want("a repetition", create(1), nil)
	want("another statement", create(2), fault.ErrSuperseded)
}

// FuzzAdopt checks that no request makes Apply fail on the successor.
func FuzzAdopt(f *testing.F) {
	s := newTestSplit(f, 1)
	write(f, s.Old, createSensor("t"))
	write(f, s.Old, insertInto("t", 1, 1, 1, 2, 2, 2))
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
	write(b, s.Old, op.CreateStable{Name: "s", Columns: tableColumns(sensorColumns...)})
	thousand := func(n int, at float64) {
		var in op.Insert
		for i := range 1000 {
			in.Tables = append(in.Tables, op.TableRows{Table: fmt.Sprint("t", n*1000+i), Using: &op.Using{Stable: "s"}, Rows: numbers(at, 1, 1)})
		}
		write(b, s.Old, in)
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
