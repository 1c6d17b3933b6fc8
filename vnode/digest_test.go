package vnode

import (
	"encoding/hex"
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// Replicas with other batches, compactions and restarts agree on every slice, even if they hash it
// only after later statements.
func TestSliceDigestsAgree(t *testing.T) {
	for _, seed := range sample.Of(t, *firstSeed, *seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			v, l := leader(t, testConfig(t.TempDir()))
			defer loop.Go(t.Context(), v.current.Load().runDigests)()
			g := newGenerator(t, seed, v)
			step := g.step
			if seed%3 == 2 {
				step = g.stepTrash
			}
			cfg := g.config()
			follower := openTest(t, cfg, nil)
			var start scan.SliceStart
			applied := 0
			for round := range 12 {
				slice := op.Slice{First: start.Table, Last: math.MaxUint64, From: start.From, MaxValues: 1 << g.rng.IntN(20)}
				out, err := v.Propose(t.Context(), op.KindDigest, slice.Append(nil))
				must(t, err)
				want, err := v.SliceDigest(t.Context(), out.Pos)
				must(t, err)
				for range 20 {
					step()
				}
				if round%3 == 1 {
					g.age()
					must(t, follower.Close())
					follower = openTest(t, cfg, nil)
				}
				applyInBatches(t, g.rng, follower, l.Entries[applied:])
				applied = len(l.Entries)
				stop := loop.Go(t.Context(), follower.current.Load().runDigests)
				got, err := follower.SliceDigest(t.Context(), out.Pos)
				stop()
				if err != nil || !reflect.DeepEqual(got, want) {
					t.Fatalf("round %d: got %+v, %v, want %+v", round, got, err, want)
				}
				start = want.Next
			}
		})
	}
}

// A different value is found wherever it lies relative to the bounds of the slices.
func TestSlicesCoverEveryRow(t *testing.T) {
	const tables, rows = 3, 4
	digests := func(changed int) (list []scan.SliceDigest) {
		v, _ := leader(t, testConfig(t.TempDir()))
		using := vtest.CreateSensors(t, v)
		defer loop.Go(t.Context(), v.current.Load().runDigests)()
		for i := range tables * rows {
			name, value := fmt.Sprint("t", i/rows), 1.0
			if i == changed {
				value = 2
			}
			write(t, v, op.Insert{Tables: []op.TableRows{{Table: name, Using: using, Rows: numbers(float64(i), value, 1)}}})
		}
		for start := (scan.SliceStart{}); ; {
			slice := op.Slice{First: start.Table, Last: v.current.Load().SliceEnd(start.Table, 1), From: start.From, MaxValues: 9}
			out, err := v.Propose(t.Context(), op.KindDigest, slice.Append(nil))
			must(t, err)
			d, err := v.SliceDigest(t.Context(), out.Pos)
			must(t, err)
			list = append(list, d)
			if start = d.Next; start == (scan.SliceStart{}) {
				return list
			}
		}
	}
	original := digests(-1)
	for changed := range tables * rows {
		var found []string
		for i, d := range digests(changed) {
			if table, differ := d.FirstDifference(original[i]); differ {
				found = append(found, table)
			}
		}
		wantLines(t, found, fmt.Sprint("t", changed/rows))
	}
}

func TestSliceEncoding(t *testing.T) {
	got := hex.EncodeToString(op.Slice{First: 1, Last: 300, From: -2, MaxValues: 4}.Append(nil))
	if want := "01ac020304"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	partial := op.Slice{First: 1, Last: 300, From: -2, MaxValues: 4, Only: block.Ranges{{From: -1, To: 2}}}
	if got, want := hex.EncodeToString(partial.Append(nil)), "01ac020304010104"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Slices with ranges hash the rows in them once, and no others. Each of these slices holds one row.
func TestSlicesReadOnlyTheirRanges(t *testing.T) {
	v, _ := leader(t, testConfig(t.TempDir()))
	defer loop.Go(t.Context(), v.current.Load().runDigests)()
	write(t, v, vtest.CreateSensor("x"))
	for i := range 20 {
		write(t, v, vtest.InsertInto("x", float64(i), 1, 1))
	}
	now := vtest.Now.UnixMilli()
	slice := op.Slice{Last: math.MaxUint64, MaxValues: 1, Only: block.Ranges{{From: now + 2, To: now + 4}, {From: now + 10, To: now + 12}}}
	var starts []string
	for {
		out, err := v.Propose(t.Context(), op.KindDigest, slice.Append(nil))
		must(t, err)
		d, err := v.SliceDigest(t.Context(), out.Pos)
		must(t, err)
		if d.Next == (scan.SliceStart{}) {
			break
		}
		slice.First, slice.From = d.Next.Table, d.Next.From
		starts = append(starts, fmt.Sprint(d.Next.From-now))
	}
	wantLines(t, starts, "3", "10", "11")
}
