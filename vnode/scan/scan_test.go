package scan_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

func TestVisitFollowsTableList(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.Write(t, v, op.CreateStable{Name: "st", Columns: testrows.TableColumns(testrows.SensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	q := scan.Query{Name: "st", Range: block.Range{From: 1, To: vtest.Now.UnixMilli() + 3}}
	for _, name := range []string{"z", "dropped", "skipped", "a"} {
		using := &op.Using{Stable: "st", Tags: []col.Value{{}}}
		vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: name, Using: using, Rows: vtest.Numbers(1, 1, 1, 2, 2, 2, 3, 3, 3)}}})
		q.Tables = append(q.Tables, v.Table(name))
	}
	vtest.Write(t, v, op.Trash{Name: "dropped"})
	var got []string
	vtest.Must(t, v.Visit(t.Context(), q, scan.Visitor{
		Table: func(i int) block.Range {
			if got = append(got, q.Tables[i].Name); q.Tables[i].Name == "skipped" {
				return block.Range{}
			}
			return block.Range{From: vtest.Now.UnixMilli() + 2, To: math.MaxInt64}
		},
		Rows: func(rows *col.Rows) error {
			got = append(got, fmt.Sprint(rows.Len(), " at ", rows.Timestamps[0]-vtest.Now.UnixMilli()))
			return scan.ErrStop
		},
	}))
	vtest.WantLines(t, got, "z", "1 at 2", "skipped", "a", "1 at 2")
	if err := v.Visit(t.Context(), scan.Query{Name: "dropped", Tables: q.Tables[1:2]}, scan.Visitor{}); !errors.Is(err, fault.ErrNoTable) {
		t.Errorf("got %v, want ErrNoTable", err)
	}
}

// Scans compact the tail of a table while further rows arrive, some of which overwrite earlier ones.
func TestVisitBetweenSmallInserts(t *testing.T) {
	v, _ := replica.Leader(t, vnode.Config{})
	vtest.Write(t, v, vtest.CreateSensor("t"))
	rng := rand.New(rand.NewPCG(2, 2))
	var want []string
	insert := func(int) block.Range {
		for range rng.IntN(12) {
			ts, n := len(want), rng.IntN(1000)
			if ts > 400 && rng.IntN(10) == 0 {
				ts -= 1 + rng.IntN(50)
			} else {
				want = append(want, "")
			}
			want[ts] = fmt.Sprint("t ", ts, ts, n)
			vtest.Write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: vtest.Numbers(float64(ts), float64(ts), float64(n))}}})
		}
		return block.Range{}.OrAllTime()
	}
	for len(want) < 800 && !t.Failed() {
		insert(0)
		before, rows := len(want), 0
		count := func(r *col.Rows) error { rows += r.Len(); return nil }
		q := vtest.ScanRequest{Table: "t", Descending: rng.IntN(2) == 0}.Query(t, v)
		if err := v.Visit(t.Context(), q, scan.Visitor{Table: insert, Rows: count}); err != nil || rows != before {
			t.Fatalf("got %d rows, %v, want the %d that preceded the scan", rows, err, before)
		}
		vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "t", Descending: true, Limit: 1}), want[len(want)-1])
		vtest.WantLines(t, vtest.ScanText(t, v, vtest.ScanRequest{Table: "t"}), want...)
	}
}

// Rows that arrived one at a time are read as a few blocks with summaries, also before a flush.
func TestVisitSummarizesUnflushedRows(t *testing.T) {
	const rows = 60 // too few for Apply to pack them
	v, summarized := loadGauges(t, 1, rows, 1), 0
	for _, descending := range []bool{false, true} {
		vtest.Must(t, v.Visit(t.Context(), vtest.ScanRequest{Table: "g0", Descending: descending}.Query(t, v), scan.Visitor{
			Block: func(b *scan.Summary) bool { summarized += b.Rows; return b.Columns[0].HasValues },
			Rows:  func(*col.Rows) error { return errors.New("rows were decoded") },
		}))
	}
	if summarized != 2*rows {
		t.Errorf("got summaries of %d rows, want %d", summarized, 2*rows)
	}
}
