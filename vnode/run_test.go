package vnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// TestRun runs writers, readers, checkpoints, digests and the store's background work concurrently,
// and then closes the replica.
func TestRun(t *testing.T) {
	l := &testLog{}
	v := openTest(t, testConfig(t.TempDir()), l)
	l.Replica = v
	var running sync.WaitGroup
	running.Go(func() {
		if err := v.Run(t.Context()); !errors.Is(err, context.Canceled) {
			t.Errorf("run ended with %v", err)
		}
	})
	v.LeaderChanged(1, id.UUID{1}, true)
	write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
	const writers, each = 8, 1024
	var writing sync.WaitGroup
	for w := range writers {
		writing.Go(func() {
			in := op.TableRows{Table: fmt.Sprint("d", w), Using: &op.Using{Stable: "st", Tags: []col.Value{{}}}}
			for i := range each {
				in.Rows = numbers(float64(i), float64(i), float64(w))
				if _, err := v.Write(t.Context(), op.Statement{ID: op.StatementID{Boot: 1, Seq: uint64(w*each + i + 1)}, Op: op.Insert{Tables: []op.TableRows{in}}}); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	done := make(chan struct{})
	var reading sync.WaitGroup
	reading.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
			}
			_, err1 := v.Digest(t.Context())
			_, err2 := checkpoint(v)
			values := map[string]int64{} // all rows of a table have the same value
			err3 := scanRows(t, v, scanRequest{Table: "st", Columns: []string{"n"}}, func(table *catalog.Table, rows *col.Rows) error {
				for i, n := range rows.Columns[0].Ints {
					if want, ok := values[table.Name]; ok && n != want || rows.Columns[0].Nulls.Get(i) {
						return fmt.Errorf("table %s: got %v, want %d", table.Name, rows.Columns[0].Value(i), want)
					}
					values[table.Name] = n
				}
				return nil
			})
			if err := errors.Join(err1, err2, err3); err != nil {
				t.Error(err)
				return
			}
		}
	})
	writing.Wait()
	close(done)
	reading.Wait()
	if d := mustDigest(t, v); d.Rows != writers*each {
		t.Errorf("got %d rows, want %d", d.Rows, writers*each)
	}
	query := scanRequest{Table: "st"}.Query(t, v)
	if err := v.Close(); err != nil {
		t.Error(err)
	}
	running.Wait()
	if _, err := v.Write(t.Context(), op.Statement{Op: noChange}); err == nil {
		t.Error("a closed replica accepted a statement")
	}
	if err := v.Visit(t.Context(), query, scan.Visitor{}); !errors.Is(err, fault.ErrClosed) {
		t.Errorf("scan of a closed replica: got %v", err)
	}
	if blocks := countBlocks(t, openTest(t, v.cfg, nil)); blocks >= writers*each/2 {
		t.Errorf("%d blocks for %d rows: nothing was compacted", blocks, writers*each)
	}
}
