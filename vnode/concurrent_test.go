package vnode

import (
	"context"
	"errors"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// While a request selects its tables, a column is added and a row is written with the new schema.
// The request must read rows and columns as of the same log entry.
func TestReadConcurrentWithAlter(t *testing.T) {
	for name, read := range map[string]func(v *Vnode, pick func(*catalog.Table) bool) (int64, error){
		"scan": func(v *Vnode, pick func(*catalog.Table) bool) (rows int64, err error) {
			err = scanRows(t, v, scanRequest{Table: "st", Tables: pick}, func(_ *catalog.Table, r *col.Rows) error {
				rows += int64(r.Len())
				return nil
			})
			return rows, err
		},
		"count": func(v *Vnode, pick func(*catalog.Table) bool) (int64, error) {
			return v.countRows(t.Context(), scanRequest{Table: "st", Tables: pick, Columns: []string{"v"}}.Query(t, v))
		},
	} {
		t.Run(name, func(t *testing.T) {
			v, _ := leader(t, testConfig(t.TempDir()))
			write(t, v, op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{{Name: "x", Type: col.TypeInt}}})
			row := func(at float64) op.Insert {
				using := &op.Using{Stable: "st", Tags: []col.Value{{}}}
				return op.Insert{Tables: []op.TableRows{{Table: "a", Using: using, Rows: numbers(at, 1, 1)}}}
			}
			write(t, v, row(0))
			rows, err := read(v, func(*catalog.Table) bool {
				write(t, v, addColumn("st", true, col.Column{Name: "more", Type: col.TypeInt}))
				write(t, v, row(1))
				return true
			})
			if err != nil || rows != 2 {
				t.Errorf("got %d rows, %v; want both: the view is opened after the tables were picked", rows, err)
			}
		})
	}
}

// noResultLog is a log whose proposals succeed without being applied on this host.
type noResultLog struct{ *testLog }

func (noResultLog) Propose(context.Context, id.Group, []byte) (any, error) { return nil, nil }

// A statement without a result on this host fails with ErrUnknownOutcome, so that the caller
// retries it. It must not cause a panic.
func TestEntryWithoutResultHasUnknownOutcome(t *testing.T) {
	v := openTest(t, testConfig(t.TempDir()), noResultLog{})
	lead(t, v)
	cmd := op.CreateTable{Name: "x", Columns: tableColumns(sensorColumns...)}
	if _, err := v.Write(t.Context(), op.Statement{Op: cmd}); !errors.Is(err, consensus.ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
}
