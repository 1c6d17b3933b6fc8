package vnode

import (
	"fmt"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// versionedInsert inserts rows into table t with a fixed version.
func versionedInsert(rows *sql.Rows, age time.Duration) op.Insert {
	return op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows, HLCTime: hlc.At(testNow.Add(-age)), Origin: testCluster}}}
}

func TestDigestCoversRowsAndDefinitions(t *testing.T) {
	digest := func(ops ...op.Op) [32]byte {
		v, _ := leader(t, testConfig(t.TempDir()))
		write(t, v, createSensor("t"))
		for _, cmd := range ops {
			write(t, v, cmd)
		}
		return mustDigest(t, v).Sum
	}
	rows := func(triples ...float64) op.Op { return versionedInsert(numbers(triples...), time.Hour) }
	base := rows(1, 1, 1, 2, 2, 2)
	want := digest(base)
	if digest(rows(2, 2, 2), rows(1, 1, 1)) != want {
		t.Error("the digest depends on the layout of blocks")
	}
	for name, ops := range map[string][]op.Op{
		"a float":        {rows(1, 1, 1, 2, 3, 2)},
		"an integer":     {rows(1, 1, 1, 2, 2, 3)},
		"swapped values": {rows(1, 2, 2, 2, 1, 1)},
		"a timestamp":    {rows(1, 1, 1, 3, 2, 2)},
		"a version":      {versionedInsert(numbers(1, 1, 1, 2, 2, 2), time.Minute)},
		"an empty table": {base, createSensor("u")},
		"a column":       {base, op.Alter{Name: "t", Alteration: sql.Alteration{Action: sql.AlterAdd, Column: sql.Column{Name: "z", Type: sql.TypeInt}}}},
	} {
		if digest(ops...) == want {
			t.Errorf("the digest does not change with %s", name)
		}
	}
}

// A resumed split sends a range again if the successor has another value with the same version.
func TestSplitComparesValues(t *testing.T) {
	for _, value := range []float64{1, 2} {
		s := newTestSplit(t, 1)
		write(t, s.Old, createSensor("t"))
		first := s.Shipper()
		_, err := first.Pass(t.Context(), 1)
		must(t, err)
		first.Close()
		write(t, s.Old, versionedInsert(numbers(1, 1, 1), time.Hour))
		write(t, s.Next[0], versionedInsert(numbers(1, value, 1), time.Hour))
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
		write(b, s.Old, createSensor(name))
		write(b, s.Old, insertInto(name, triples...))
	}
	resume := func(b *testing.B) {
		x := s.Shipper()
		defer x.Close()
		_, err := x.Pass(b.Context(), 1)
		must(b, err)
	}
	resume(b)
	b.Run("digest", func(b *testing.B) {
		for b.Loop() {
			mustDigest(b, s.Old)
		}
	})
	b.Run("resumed split", func(b *testing.B) {
		for b.Loop() {
			resume(b)
		}
	})
}
