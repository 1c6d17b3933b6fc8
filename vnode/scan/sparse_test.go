package scan_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/replica"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// Sparse blocks must have the same rows as a map of the last value of each cell, and the same digests
// whenever they were compacted.
func TestSparseBlocksMatchTheModel(t *testing.T) {
	steps := sample.Size(500, 200)
	seeds := []uint64{2, 0, 1}
	if testing.Short() {
		seeds = seeds[:1]
	}
	for _, seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 2))
		a, _ := replica.Leader(t, vnode.Config{})
		b, _ := replica.Leader(t, vnode.Config{})
		write := func(cmd op.Op) {
			vtest.Write(t, a, cmd)
			vtest.Write(t, b, cmd)
		}
		model := vtest.NewSparseTable(rng, 20+40*int(seed))
		write(model.Create())
		hadSparse := false
		for step := range steps {
			write(model.Change())
			if step%100 != 99 {
				continue
			}
			for _, v := range []*vnode.Vnode{a, b} {
				if _, sparse := storedBlocks(t, v); sparse {
					hadSparse = true
				}
				if rng.IntN(2) == 0 {
					vtest.FlushAndCompact(t, v)
				}
				model.Check(t, v)
			}
			if got, want := vtest.MustDigest(t, b), vtest.MustDigest(t, a); got != want {
				t.Fatalf("seed %d, step %d: got the digest %v, want %v", seed, step, got, want)
			}
			if got, want := sliceDigest(t, b), sliceDigest(t, a); got != want {
				t.Fatalf("seed %d, step %d: got the slice %v, want %v", seed, step, got, want)
			}
		}
		if !hadSparse {
			t.Errorf("seed %d: no block was sparse", seed)
		}
	}
}

func sliceDigest(t *testing.T, v *vnode.Vnode) string {
	s := scan.Slice{MaxValues: 300, Times: block.Ranges{block.Range{}.OrAllTime()}, View: vtest.LiveView(t, v).OpenAll()}
	defer s.View.Close()
	for _, table := range v.Tables() {
		s.Tables = append(s.Tables, catalog.WithCurrentSchema(table))
	}
	d, err := s.Digest(t.Context())
	vtest.Must(t, err)
	return fmt.Sprint(d)
}

// storedBlocks returns the size of all blocks, and whether any is sparse.
func storedBlocks(t *testing.T, v *vnode.Vnode) (bytes int, sparse bool) {
	view := vtest.LiveView(t, v).OpenAll()
	defer view.Close()
	source := view.Reader()
	defer source.Close()
	for _, table := range v.Tables() {
		source.Begin(table.Series, store.AllTime)
		for {
			b, err := source.Next()
			vtest.Must(t, err)
			if b == nil {
				break
			}
			vtest.Must(t, source.Load(b, new([]byte)))
			bytes, sparse = bytes+b.Size, sparse || block.IsSparse(b.Data)
		}
	}
	return bytes, sparse
}

// Telegraf's OPC UA input gives each sensor its own field. No step may then cost more than twice as much
// as with one shared field, apart from reading the schema once.
func TestFieldPerSensorCostsLikeSharedField(t *testing.T) {
	const sensors, points, width = 200, 100, 20_000
	const schemaBytes = 1000 * width // allocated by a step that decodes the schema
	measure := func(width int) map[string]int {
		v, log := replica.Leader(t, vnode.Config{})
		columns := vtest.SensorFields(width)
		vtest.Write(t, v, op.CreateStable{Name: "opcua", Columns: columns, Tags: []col.Column{vtest.IntColumn("id")}})
		fieldOf := func(sensor int) col.Column { return columns[2+sensor*(width-1)/sensors] }
		inserts := make([]op.Op, points+1)
		for i := range inserts {
			var insert op.Insert
			for s := range sensors {
				rows := col.NewRows([]col.Column{fieldOf(s), columns[1]}, 1)
				rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+1000*int64(i))
				rows.Columns[0].AppendFloat(float64(2000+(s+i*i)%97) / 100)
				rows.Columns[1].AppendText("good")
				insert.Tables = append(insert.Tables, op.TableRows{Table: fmt.Sprint("n", s), Rows: rows, Using: &op.Using{Stable: "opcua", Tags: vtest.Ints(int64(s))}})
			}
			inserts[i] = insert
		}
		query := vtest.ScanRequest{Table: "opcua", Columns: []string{fieldOf(7).Name}}
		costs := map[string]int{}
		vtest.Write(t, v, inserts[0])
		entries := len(log.Entries)
		costs["write"] = allocated(func() { vtest.WriteEach(t, v, inserts[1:]...) })
		for _, e := range log.Entries[entries:] {
			costs["log"] += len(e.Data)
		}
		costs["flush"] = allocated(func() { vtest.FlushAndCompact(t, v) })
		costs["files"], _ = storedBlocks(t, v)
		costs["query"] = allocated(func() { vtest.ScanText(t, v, query) })
		costs["digest"] = allocated(func() { vtest.MustDigest(t, v) })
		costs["export"] = allocated(func() { vtest.Export(t, v, func() {}) })
		return costs
	}
	shared := measure(1)
	for step, own := range measure(width) {
		limit := 2 * shared[step]
		if slices.Contains([]string{"flush", "digest", "export"}, step) {
			limit += schemaBytes
		}
		if t.Logf("%s: %d and %d bytes", step, shared[step], own); own > limit {
			t.Errorf("%s takes %d bytes, want at most %d", step, own, limit)
		}
	}
}

func allocated(run func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}
