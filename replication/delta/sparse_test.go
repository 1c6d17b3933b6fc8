package delta_test

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// extract returns the batch with the entries of a that b lacks.
func extract(a, b *vtest.Site, change func(*delta.Sink)) *delta.Batch {
	to := a.Sink(b)
	change(&to)
	batch, err := delta.Extract(a, to.Applied[0], a.Log.Entries[to.Applied[0]:], to)
	a.Must(err)
	return batch
}

func hasSparseBlock(batch *delta.Batch) bool {
	for _, p := range batch.Payloads[0] {
		d := unpack.Checked(op.DecodePipeBatch(new(unpack.Checked(p.Bytes))).Blocks)
		for b := (op.PipedBlock{}); op.DecodePipedBytes(&d, &b); {
			if block.IsSparse(b.Block) {
				return true
			}
		}
	}
	return false
}

// Sparse blocks reach a sink by a resync and from the log, also if its columns have other IDs.
func TestSparseBlocksReachTheSink(t *testing.T) {
	for seed := range 2 {
		a, b := replica.NewSites(t, vnode.Config{})
		model := vtest.NewSparseTable(rand.New(rand.NewPCG(uint64(seed), 3)), 80)
		create := model.Create().(op.CreateStable)
		a.Exec(create)
		create.Columns = []col.Column{create.Columns[0], create.Columns[3], create.Columns[50]}
		b.Exec(create)
		change := func(n int) {
			for range n {
				if cmd := model.Change(); cmd.Kind() != op.KindAlter || cmd.(op.Alter).Action != sql.AlterDrop {
					a.Exec(cmd)
				}
			}
		}
		change(8)
		a.Must(a.Ship(b))
		change(80)
		batch := extract(a, b, func(*delta.Sink) {})
		if !hasSparseBlock(batch) {
			t.Error("the batch has no sparse block")
		}
		_, err := a.Send(b, batch, 0)
		a.Must(err)
		if a.Text() != b.Text() || a.Summary() != b.Summary() {
			t.Errorf("seed %d: got %v, want %v", seed, b.Summary(), a.Summary())
		}
	}
}

func TestLongSchemaIsSentOnce(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	columns, ts := vtest.SensorFields(20_000), vtest.Now.UnixMilli()
	insert := func() {
		ts++
		rows := vtest.Repeated(columns[20_001], col.Value{Type: col.TypeDouble, Float: 1}, 1, ts, 1)
		a.Exec(op.Insert{Tables: []op.TableRows{{Table: "n1", Rows: rows, Using: &op.Using{Stable: "opcua", Tags: vtest.Ints(1)}}}})
	}
	a.Exec(op.CreateStable{Name: "opcua", Columns: columns, Tags: []col.Column{vtest.IntColumn("id")}})
	insert()
	a.Must(a.Ship(b))
	var cache delta.TableCache
	ship := func(describe bool) (bytes int, err error) {
		insert()
		batch := extract(a, b, func(to *delta.Sink) { to.Describe, to.Cache = describe, &cache })
		_, err = a.Send(b, batch, 0)
		return len(batch.Payloads[0][0].Bytes), err
	}
	const maxBytes = 200
	_, err := ship(false)
	a.Must(err)
	if bytes, err := ship(false); bytes > maxBytes || err != nil {
		t.Errorf("the second batch has %d bytes, %v; want at most %d", bytes, err, maxBytes)
	}
	b.Restart()
	if _, err := ship(false); !errors.Is(err, fault.ErrUndescribed) {
		t.Errorf("got %v after a restart of the sink, want ErrUndescribed", err)
	}
	_, err = ship(true)
	a.Must(err)
	if bytes, err := ship(false); bytes > maxBytes || err != nil || a.Summary() != b.Summary() {
		t.Errorf("got %d bytes, %v, and %v, want %v", bytes, err, b.Summary(), a.Summary())
	}
}
