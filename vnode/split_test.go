package vnode

import (
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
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
			for range sample.Size(12, 6) {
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
	scope := WithReadScope(ctx)
	want("read in a scope", v.Read(scope), nil)
	want("seal", v.Seal(ctx, 1), nil)
	want("the next read in that scope", v.Read(scope), fault.ErrSealed)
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
