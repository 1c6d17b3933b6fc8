package delta_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/replication/delta"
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

// Both sites start with the same row. While they are disconnected, A runs statements, then B, and
// then A again.
func TestSitesConverge(t *testing.T) {
	trash, trashAll := op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}
	all, two := op.Delete{Table: "st", Stable: true, Range: block.Range{}.OrAllTime()}, []op.Op{vtest.Pump(2, 2, 2)}
	recreate := []op.Op{vtest.AlterPumps(sql.AlterDrop, false, "v"), vtest.AddColumn("st", true, testrows.SensorColumns[0])}
	const tags = "[x=1 y=2]"
	for _, c := range []struct {
		name       string
		a, b, late []op.Op
		want       string
	}{
		{"the newer row", []op.Op{vtest.Pump(1, 5, 5)}, []op.Op{vtest.Pump(1, 6, 6)}, nil, "[n v] " + tags + " [p 1 6 6]"},
		{"the newer of each tag", []op.Op{op.SetTags{Table: "p", Names: []string{"x", "y"}, Tags: vtest.Ints(5, 5)}}, []op.Op{op.SetTags{Table: "p", Names: []string{"y"}, Tags: vtest.Ints(6)}}, nil, "[n v] [x=5 y=6] [p 1 1 1]"},
		{"a row before DELETE", nil, two, []op.Op{all}, "[n v] " + tags + " []"},
		{"a row after DELETE", []op.Op{all}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"a row before DROP", nil, two, []op.Op{trash}, ""},
		{"a row after DROP", []op.Op{trash}, two, nil, ""},
		{"both recreate the table", []op.Op{trash, vtest.Pump(3, 3, 3)}, []op.Op{trash, vtest.Pump(2, 2, 2)}, []op.Op{vtest.Pump(4, 4, 4)}, "[n v] " + tags + " [p 2 2 2 p 3 3 3 p 4 4 4]"},
		{"both recreate the super table", []op.Op{trashAll, vtest.CreatePumps, vtest.Pump(3, 3, 3)}, []op.Op{trashAll, vtest.CreatePumps, vtest.Pump(2, 2, 2)}, nil, "[n v] " + tags + " [p 2 2 2 p 3 3 3]"},
		{"both recreate a column", recreate, append(recreate, vtest.Pump(2, 2, 2)), []op.Op{vtest.Pump(3, 3, 3)}, "[n v] " + tags + " [p 1 1 null p 2 2 2 p 3 3 3]"},
		{"DELETE, DROP, UNDROP", []op.Op{all, trash, op.Undrop{Name: "p", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"DELETE, and DROP and UNDROP elsewhere", []op.Op{all}, []op.Op{trash, op.Undrop{Name: "p", Dropped: 1}}, nil, "[n v] " + tags + " []"},
		{"DELETE, DROP STABLE, UNDROP", []op.Op{all, trashAll, op.Undrop{Name: "st", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 2 2 2]"},
		{"UNDROP of an earlier table of that name", []op.Op{trash, vtest.Pump(3, 3, 3), op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 3, Until: 4}}, op.Undrop{Name: "p", Dropped: 1}}, two, nil, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"a recreated table", nil, two, []op.Op{trash, vtest.Pump(3, 3, 3)}, "[n v] " + tags + " [p 3 3 3]"},
		{"UNDROP", []op.Op{trash}, two, []op.Op{op.Undrop{Name: "p", Dropped: 1}}, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"DROP STABLE", []op.Op{trashAll}, two, nil, ""},
		{"a recreated super table", []op.Op{trashAll}, two, []op.Op{vtest.CreatePumps, vtest.Pump(3, 3, 3)}, "[n v] " + tags + " [p 3 3 3]"},
		{"UNDROP of a super table", []op.Op{trashAll}, two, []op.Op{op.Undrop{Name: "st", Dropped: 1}}, "[n v] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"two ADDs", []op.Op{vtest.AlterPumps(sql.AlterAdd, false, "a")}, []op.Op{vtest.AlterPumps(sql.AlterAdd, false, "b")}, nil, "[a b n v] " + tags + " [p 1 null null 1 1]"},
		{"a row under the old name", []op.Op{vtest.RenamePumps("v", "w")}, two, nil, "[n w] " + tags + " [p 1 1 1 p 2 2 2]"},
		{"two RENAMEs", []op.Op{vtest.RenamePumps("v", "a")}, []op.Op{vtest.RenamePumps("v", "b")}, nil, "[a b n] " + tags + " [p 1 1 1 1]"},
		{"a recreated column", []op.Op{vtest.AlterPumps(sql.AlterDrop, false, "v"), vtest.AlterPumps(sql.AlterAdd, false, "v")}, two, nil, "[n v] " + tags + " [p 1 1 null p 2 2 null]"},
		{"DROP TAG", []op.Op{vtest.AlterPumps(sql.AlterDrop, true, "x")}, []op.Op{op.SetTags{Table: "p", Names: []string{"x", "y"}, Tags: vtest.Ints(5, 6)}}, nil, "[n v] [y=6] [p 1 1 1]"},
	} {
		for _, first := range []string{"A", "B"} {
			t.Run(c.name+", "+first+" ships first", func(t *testing.T) {
				a, b := replica.NewSites(t, vnode.Config{})
				a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
				a.Must(vtest.Exchange(a, b))
				a.Exec(c.a...)
				b.Exec(c.b...)
				a.Exec(c.late...)
				if a.Restart(); first == "B" {
					a, b = b, a
				}
				a.Must(vtest.Exchange(a, b))
				if !strings.EqualFold(a.Text(), c.want) || a.Text() != b.Text() || a.Summary() != b.Summary() {
					t.Errorf("got\n%s, %v and\n%s, %v, want\n%s", a.Text(), a.Summary(), b.Text(), b.Summary(), c.want)
				}
			})
		}
	}
}

func TestJoiningRemovesNothing(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, vtest.AlterPumps(sql.AlterDrop, false, "v")} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
		want := a.Text()
		b.Exec(vtest.CreatePumps, vtest.Pump(), removal)
		if a.Must(vtest.Exchange(b, a)); a.Text() != want || b.Text() != want {
			t.Errorf("after %+v: got %s and %s, want %s", removal, a.Text(), b.Text(), want)
		}
	}
}

func TestUndropAfterTheDropHasArrived(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
	a.Must(vtest.Exchange(a, b))
	a.Exec(op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}})
	b.Exec(vtest.Pump(2, 2, 2))
	a.Must(vtest.Exchange(a, b))
	vtest.FlushAndCompact(t, b)
	a.Exec(op.Undrop{Name: "p", Dropped: 1})
	a.Must(vtest.Exchange(a, b))
	vtest.WantLines(t, vtest.ScanText(t, b, vtest.ScanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2")
}

func TestRenameResolvesSchemaConflict(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Must(vtest.Exchange(a, b))
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
	b.Exec(op.CreateStable{Name: "st", Columns: testrows.TableColumns(vtest.IntColumn("v")), Tags: vtest.CreatePumps.Tags})
	if c, ok := errors.AsType[*catalog.ConflictError](vtest.Exchange(a, b)); !ok || !strings.Contains(c.Source, "v DOUBLE") || !strings.Contains(c.Sink, "v INT") {
		t.Fatalf("got %v, want both definitions", c)
	}
	b.Exec(vtest.RenamePumps("v", "w"))
	a.Must(vtest.Exchange(a, b))
	vtest.WantLines(t, vtest.ScanText(t, b, vtest.ScanRequest{Table: "p", Columns: []string{"v"}}), "p 1 1")
}

func TestDeliveryTakesEffectOnce(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	d := vtest.FirstDelivery(a, b)
	if done, err := b.Deliver(d); err != nil || done.Stored != 3 {
		t.Fatalf("got %+v, %v", done, err)
	}
	b.Restart()
	if _, err := b.Deliver(d); !errors.Is(err, fault.ErrStaleDelivery) {
		t.Errorf("a second time: got %v", err)
	}
}

// Clusters are upgraded one at a time, so the recorded batch and the checksum of its rows must stay
// valid in all later versions.
func TestPipeGolden(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	d := vtest.FirstDelivery(a, b)
	d.Payload = golden.CheckFormat(t, "parcel.golden", d.Payload)
	before := len(b.Log.Entries)
	if _, err := b.Deliver(d); err != nil || a.Text() != b.Text() {
		t.Errorf("got %s, %v, want %s", b.Text(), err, a.Text())
	}
	list := fmt.Appendf(nil, "summary: %+v\n", b.Summary())
	for _, e := range b.Log.Entries[before:] {
		list = fmt.Appendf(list, "entry: %x\n", e.Data)
	}
	b.Must(vtest.LiveView(t, b).Records().Walk(nil, func(key, value []byte) error {
		list = fmt.Appendf(list, "record %c %x: %x\n", key[0], key[1:], value)
		return nil
	}))
	golden.CheckFormat(t, "piped.golden", list)
}

// deliverySeeds returns batches with a history of names, with all kinds of values, and with sparse blocks.
func deliverySeeds(t testing.TB) [][]byte {
	text := col.Column{Name: "s", Type: col.TypeNChar, Length: 8}
	fields := []col.Column{text, {Name: "f", Type: col.TypeFloat}, {Name: "b", Type: col.TypeBool}}
	rows := col.NewRows(fields, 0)
	for i := range 20 {
		rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+int64(i*i))
		rows.Columns[0].AppendText([]string{"on", "öff"}[i%2])
		rows.Columns[1].AppendValue(col.Value{Type: col.TypeFloat, Float: float64(i) / 4})
		rows.Columns[2].AppendValue([]col.Value{{}, col.Bool(true)}[i%2])
	}
	text.Name = "site"
	using := &op.Using{Stable: "mixed", Tags: []col.Value{{Type: text.Type, Text: "Köln"}}, TTLDays: 9}
	mixed := []op.Op{
		op.CreateStable{Name: "mixed", Columns: append(vtest.CreatePumps.Columns[:1:1], fields...), Tags: []col.Column{text}},
		op.Insert{Tables: []op.TableRows{{Table: "m", Using: using, Rows: rows}}},
	}
	dropped := []op.Op{vtest.CreatePumps, vtest.Pump(1, 1, 1), vtest.AlterPumps(sql.AlterDrop, false, "v"), vtest.AlterPumps(sql.AlterDrop, true, vtest.CreatePumps.Tags[0].Name)}
	model := vtest.NewSparseTable(rand.New(rand.NewPCG(0, 3)), 80)
	sparse := []op.Op{model.Create(), model.Change(), model.Change(), model.Change()}

	seeds := [][]byte{vtest.FirstDelivery(replica.NewSites(t, vnode.Config{})).Payload}
	for _, ops := range [][]op.Op{mixed, dropped, sparse} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Must(vtest.Exchange(a, b))
		a.Exec(ops...)
		seeds = append(seeds, extract(a, b, func(*delta.Sink) {}).Payloads[0][0].Bytes)
	}
	return seeds
}

// FuzzDeliver checks that a batch is either refused, or leaves a vgroup that can be read, sent to
// a further cluster, compacted and reopened. The vgroup may have received one of the seeds before.
func FuzzDeliver(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 1000
	seeds := deliverySeeds(f)
	for i, seed := range seeds {
		f.Add(seed, false, uint8(len(seeds)))
		f.Add(seed, true, uint8(i))
	}
	f.Fuzz(func(t *testing.T, payload []byte, isResync bool, earlier uint8) {
		r := unpack.Checked(payload)
		if op.DecodePipeBatch(&r); r.Err() != nil { // saves opening the vgroups
			return
		}
		next, b := replica.NewSites(t, vnode.Config{})
		next.Cluster += 2 // rows are not returned to the source of the seeds
		b.Must(b.Ship(next))
		d := delta.Delivery{Payload: payload}
		if int(earlier) < len(seeds) {
			done, err := b.Deliver(delta.Delivery{Payload: seeds[earlier]})
			b.Must(err)
			d.Count = done.Checkpoint.Count
		}
		if isResync {
			d.ResyncCutoff = math.MaxUint64
		}
		applied := len(b.Log.Entries)
		b.Log.After = func(n int) error { applied = n; return nil }
		if _, err := b.Deliver(d); applied != len(b.Log.Entries) {
			t.Fatalf("an entry has stopped the replica: %v", err)
		}
		b.Text()                                                               // reads all tags and rows
		if err := b.Ship(next); !errors.As(err, new(*catalog.ConflictError)) { // any source can cause a conflict
			b.Must(err)
		}
		before := b.Summary()
		vtest.FlushAndCompact(t, b)
		if b.Restart(); b.Summary() != before {
			t.Errorf("after a restart: got %v, want %v", b.Summary(), before)
		}
	})
}

// The cluster that runs DROP and UNDROP may never have had some rows. They are restored from the
// other cluster's trash.
func TestUndropShowsEachClustersOwnCopy(t *testing.T) {
	for _, drop := range []op.Trash{{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, {Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}}} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
		a.Must(vtest.Exchange(a, b))
		b.Exec(vtest.Pump(2, 2, 2))
		a.Exec(drop)
		b.Exec(vtest.Pump(3, 3, 3))
		a.Must(a.Ship(b))
		if b.Text() != "" {
			t.Errorf("after %+v: got %s, want no table", drop, b.Text())
		}
		vtest.FlushAndCompact(t, b)
		b.Restart()
		a.Exec(op.Undrop{Name: drop.Name, Dropped: 1})
		if err := a.Ship(b); errors.Is(err, fault.ErrStaleDelivery) { // the UNDROP has made b request a resync
			a.Must(a.Ship(b))
		}
		vtest.WantLines(t, vtest.ScanText(t, b, vtest.ScanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2", "p 3 3 3")
		a.Must(vtest.Exchange(a, b))
		vtest.WantLines(t, vtest.ScanText(t, a, vtest.ScanRequest{Table: "p"}), "p 1 1 1", "p 2 2 2", "p 3 3 3")
	}
}

func TestUndropStableLeavesDroppedChildInTrash(t *testing.T) {
	a, b := replica.NewSites(t, vnode.Config{})
	a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
	a.Must(vtest.Exchange(a, b))
	a.Exec(op.Trash{Name: "p", Grace: catalog.Grace{Dropped: 1, Until: 2}}, op.Trash{Name: "st", Stable: true, Grace: catalog.Grace{Dropped: 1, Until: 2}})
	a.Must(vtest.Exchange(a, b))
	b.Exec(op.Undrop{Name: "st", Dropped: b.Trashed()[0].Dropped})
	a.Must(vtest.Exchange(a, b))
	if a.Text() != "" || b.Text() != "" || len(a.Stables()) != 1 || len(b.Trashed()) != 1 {
		t.Errorf("got %q and %q with %d tables in the trash, want p in the trash", a.Text(), b.Text(), len(b.Trashed()))
	}
}

// A resync refills a one-way sink after a local removal. Rows that the source deleted stay deleted.
func TestResyncRefillsSink(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, vtest.AlterPumps(sql.AlterDrop, false, "v")} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1, 2, 2, 2))
		a.Must(a.Ship(b))
		a.Exec(op.Delete{Table: "p", Range: block.Range{From: 0, To: vtest.Now.UnixMilli() + 2}})
		a.Must(a.Ship(b))
		for range 2 {
			b.Exec(removal)
			a.Must(a.SetPipes(t.Context(), []uint64{2})) // releases the log, which forces a resync
			a.Must(a.Ship(b))
			vtest.FlushAndCompact(t, b)
			if b.Restart(); b.Text() != a.Text() || b.Summary() != a.Summary() {
				t.Errorf("after %+v: got %s, want %s", removal, b.Text(), a.Text())
			}
		}
	}
}

func TestRemovalsFromBeforeAPipeStayLocal(t *testing.T) {
	for _, removal := range []op.Op{op.Trash{Stable: true, Name: "st"}, op.Trash{Name: "p"}, op.Delete{Table: "p", Range: block.Range{}.OrAllTime()}, vtest.AlterPumps(sql.AlterDrop, false, "v")} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
		a.Must(vtest.Exchange(a, b))
		want := a.Text()
		b.Exec(removal)
		b.Must(b.SetPipes(t.Context(), nil))
		if a.Must(vtest.Exchange(b, a)); a.Text() != want || b.Text() != want {
			t.Errorf("after %+v: got %s and %s, want %s", removal, a.Text(), b.Text(), want)
		}
	}
}

// A source that has not seen a DROP COLUMN continues to write the column. The sink counts the rows
// that it stores without it, unless the source has dropped the column too.
func TestRowsThatLoseAColumnAreCounted(t *testing.T) {
	drop := []op.Op{vtest.AlterPumps(sql.AlterDrop, false, "v")}
	for _, c := range []struct {
		name         string
		source, sink []op.Op
		want         delta.RowCounts
	}{
		{"dropped at the sink", nil, drop, delta.RowCounts{Stored: 3, Partial: 3}},
		{"dropped at the source", drop, nil, delta.RowCounts{Stored: 3}},
	} {
		a, b := replica.NewSites(t, vnode.Config{})
		a.Exec(vtest.CreatePumps, vtest.Pump(1, 1, 1))
		a.Must(vtest.Exchange(a, b))
		a.Exec(vtest.Pump(2, 2, 2), vtest.Pump(3, 3, 3, 4, 4, 4))
		a.Exec(c.source...)
		b.Exec(c.sink...)
		sink := a.Sink(b)
		batch, err := delta.Extract(a, sink.Applied[0], a.Log.Entries[sink.Applied[0]:], sink)
		a.Must(err)
		done, err := b.Deliver(delta.Delivery{Stream: sink.Stream, StreamCheckpoint: b.StreamCheckpoint(sink.Stream), Payload: batch.Payloads[0][0].Bytes})
		if err != nil || done.RowCounts != c.want {
			t.Errorf("%s: got %+v, %v, want %+v", c.name, done.RowCounts, err, c.want)
		}
	}
}
