package changes

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file has the writers, the faults and the oracle.

var runs = flag.Int("runs", 30, "the number of seeded runs")

const (
	stepsPerRun = 2500
	maxWriters  = 6
	tagRow      = -1 // the cell.row of a tag
)

func TestAcknowledgedValuesAreStoredOrRecorded(t *testing.T) {
	for i := 0; i < *runs && !t.Failed(); i++ {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			seed := seeds.For(t)
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				for range stepsPerRun {
					w.do(w.choose())
				}
				w.settle()
				w.check()
				w.checkResendAndAppend()
			})
		})
	}
}

// A cell is the place of a value. row is in milliseconds after vtest.Now.
type cell struct {
	table, column string
	row           int64
}

// A request is one call of Write, or of WriteMany if it has several statements.
type request struct {
	statements []op.Statement
	values     [][]int64 // of each statement
	text       string
}

// A writer is a request in progress.
type writer struct {
	request
	name   string
	cancel func()
	done   chan []error
	errs   []error // set once it has ended
}

// A world is a group with its writers. Each value is a number that is written to only one cell.
type world struct {
	*group
	random  *rand.Rand
	columns []col.Column
	faults  int // in a thousand steps

	stalledUntil map[string]int // by the name of a step, the length of the trace from which it may run

	cells        []cell // by value
	acknowledged []int64
	requests     []request
	writers      []*writer
	clock        int64 // rows and tables are chosen near it
	lastID       uint64
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{group: newGroup(t), random: rand.New(rand.NewPCG(seed, 0)), clock: 10, stalledUntil: map[string]int{}}
	w.faults = []int{30, 60, 100}[w.random.IntN(3)]
	for i := range []int{2, 2, 3, 70}[w.random.IntN(4)] { // a wide table has sparse blocks
		w.columns = append(w.columns, vtest.IntColumn(fmt.Sprint("c", i)))
	}
	w.mustWrite(op.CreateStable{Name: "st", Columns: testrows.TableColumns(w.columns...), Tags: []col.Column{vtest.IntColumn("x")}})
	return w
}

// choose returns the next step.
func (w *world) choose() step {
	w.collect()
	r, progress := w.replicas[w.random.IntN(2)], w.unstalledSteps()
	if w.random.IntN(1000) < w.faults {
		return w.chooseFault(r)
	}
	if len(progress) > 0 && (len(w.writers) >= maxWriters || w.random.IntN(4) > 0) {
		return progress[w.random.IntN(len(progress))]
	}
	if len(w.writers) >= maxWriters {
		w.t.Fatal("all writers are blocked")
	}

	if r.LeaderTerm() == 0 {
		r = w.leader
	}
	req := w.newRequest()
	return step{fmt.Sprintf("w%d sends to %s:%s", len(w.requests), r.name, req.text), func() { w.start(r, req) }}
}

// unstalledSteps returns the steps that make progress and are not stalled. If all writers are blocked, the stalls end.
func (w *world) unstalledSteps() []step {
	list := slices.DeleteFunc(w.steps(), func(s step) bool { return len(w.trace) < w.stalledUntil[s.name] })
	if len(list) > 0 || len(w.writers) < maxWriters {
		return list
	}
	clear(w.stalledUntil)
	return w.steps()
}

// chooseStall delays a step for long enough that other writes and elections can overtake it.
func (w *world) chooseStall(r *replica) step {
	names := []string{r.name + " applies", r.name + " appends"}
	if len(w.writers) > 0 {
		names = append(names, w.writers[w.random.IntN(len(w.writers))].name+" records")
	}
	name, until := names[w.random.IntN(len(names))], len(w.trace)+20+w.random.IntN(200)
	return step{"stall: " + name, func() { w.stalledUntil[name] = until }}
}

func (w *world) chooseFault(r *replica) step {
	switch n := w.random.IntN(80); {
	case n >= 45:
		return w.chooseStall(r)
	case n == 0:
		return step{r.name + " flushes", func() { vtest.FlushAndCompact(w.t, r) }}
	case n < 10 && len(w.writers) > 0:
		victim := w.writers[w.random.IntN(len(w.writers))]
		return step{victim.name + " is cancelled", victim.cancel}
	case n < 18:
		fails := w.random.IntN(3) == 0
		return step{fmt.Sprint("the change log fails: ", fails), func() { w.logFails = fails }}
	}
	return step{r.name + " is elected", func() { w.elect(r) }}
}

// start runs a request in a new goroutine.
func (w *world) start(r *replica, req request) *writer {
	wr := &writer{request: req, name: fmt.Sprint("w", len(w.requests)), done: make(chan []error, 1)}
	ctx, cancel := context.WithCancel(context.WithValue(w.t.Context(), writerKey{}, wr.name))
	wr.cancel = cancel
	w.requests, w.writers = append(w.requests, req), append(w.writers, wr)

	go func() {
		defer cancel()
		if len(req.statements) > 1 {
			wr.done <- r.WriteMany(ctx, req.statements)
			return
		}
		_, err := r.Write(ctx, req.statements[0])
		wr.done <- []error{err}
	}()
	synctest.Wait()
	return wr
}

// collect removes the writers that have ended, and notes the values that were acknowledged to them.
func (w *world) collect() {
	w.writers = slices.DeleteFunc(w.writers, func(wr *writer) bool {
		if len(wr.done) == 0 {
			return false
		}
		wr.errs = <-wr.done
		for i, err := range wr.errs {
			if err == nil {
				w.acknowledged = append(w.acknowledged, wr.values[i]...)
			}
		}
		return true
	})
}

// send starts a statement at the leader. The oracle does not follow its values.
func (w *world) send(cmd op.Op) *writer {
	return w.start(w.leader, request{statements: []op.Statement{{Op: cmd}}, values: [][]int64{nil}})
}

// mustWrite runs a statement to its end, while the steps with the names held wait.
func (w *world) mustWrite(cmd op.Op, held ...string) {
	w.t.Helper()
	wr := w.send(cmd)
	w.settle(held...)
	w.collect()
	if len(wr.errs) != 1 || wr.errs[0] != nil {
		w.t.Fatalf("%T: %v", cmd, wr.errs)
	}
}

func (w *world) newRequest() (req request) {
	switch n := w.random.IntN(20); {
	case n < 2 && len(w.requests) > 8: // a retry, or the same rows in a new statement
		req = w.requests[len(w.requests)-1-w.random.IntN(8)]
		req.statements = slices.Clone(req.statements)
		for i := 0; n == 0 && i < len(req.statements); i++ {
			req.statements[i].ID = w.newID()
		}
	case n == 2: // it clones the table
		table := w.chooseTable()
		w.begin(&req, op.SetTTL{Table: table, Days: 1000})
		req.text = " TTL of " + table
	case n < 6:
		for range 1 + w.random.IntN(2) {
			w.addSetTag(&req)
		}
	default:
		w.addInsert(&req)
	}
	return req
}

func (w *world) newID() op.StatementID {
	w.lastID++
	return op.StatementID{Boot: 1, Seq: w.lastID}
}

// begin adds a statement to req.
func (w *world) begin(req *request, cmd op.Op) {
	req.statements = append(req.statements, op.Statement{ID: w.newID(), Op: cmd})
	req.values = append(req.values, nil)
}

// newValue returns a value for a cell, as part of the last statement of req.
func (w *world) newValue(req *request, at cell) col.Value {
	value, last := int64(len(w.cells)), len(req.values)-1
	w.cells, req.values[last] = append(w.cells, at), append(req.values[last], value)
	req.text += fmt.Sprintf(" %v=%d", at, value)
	return vtest.Ints(value)[0]
}

// chooseTable returns one of two tables. Over time, new ones take their place.
func (w *world) chooseTable() string { return fmt.Sprint("t", w.clock/6+w.random.Int64N(2)) }

func (w *world) addSetTag(req *request) {
	set := op.SetTags{Table: w.chooseTable(), Names: []string{"x"}, Tags: make([]col.Value, 1)}
	w.begin(req, set)
	set.Tags[0] = w.newValue(req, cell{set.Table, "x", tagRow})
}

// addInsert adds an insert whose rows are new or late, in any order. It may name a table or a row twice.
func (w *world) addInsert(req *request) {
	tables := make([]op.TableRows, 1+w.random.IntN(5)/2)
	w.begin(req, op.Insert{Tables: tables})
	w.clock += w.random.Int64N(6) / 5

	for i := range tables {
		columns := w.columns
		if first := w.random.IntN(3); len(columns) > 3 || first < len(columns)-1 {
			columns = columns[first:][:1+w.random.IntN(2)]
		}
		table, rows := w.chooseTable(), col.NewRows(columns, 0)
		for range []int{1, 1, 1, 2, 6}[w.random.IntN(5)] {
			row := w.clock - w.random.Int64N([]int64{1, 2, 8}[w.random.IntN(3)])
			rows.Timestamps = append(rows.Timestamps, vtest.Now.UnixMilli()+row)
			for j, c := range columns {
				rows.Columns[j].AppendValue(w.newValue(req, cell{table, c.Name, row}))
			}
		}
		tables[i] = op.TableRows{Table: table, Rows: rows, Using: &op.Using{Stable: "st", Tags: []col.Value{{}}}}
	}
}

// visit passes the rows of the leader to yield.
func (w *world) visit(yield func(table string, rows *col.Rows)) {
	vtest.Must(w.t, vtest.ScanRows(w.t, w.leader, vtest.ScanRequest{Table: "st"}, func(t *catalog.Table, rows *col.Rows) error {
		yield(t.Name, rows)
		return nil
	}))
}

// stored returns the values that the leader has.
func (w *world) stored() map[cell]int64 {
	values := map[cell]int64{}
	add := func(at cell, v col.Value) {
		if !v.IsNull() {
			values[at] = v.Int
		}
	}
	for _, t := range w.leader.Tables() {
		add(cell{t.Name, "x", tagRow}, t.Schema().Tag(t, 0))
	}
	w.visit(func(table string, rows *col.Rows) {
		for i, ts := range rows.Timestamps {
			for j := range rows.Columns {
				add(cell{table, rows.Columns[j].Name, ts - vtest.Now.UnixMilli()}, rows.Columns[j].Value(i))
			}
		}
	})
	return values
}

// check compares the stored values and the records with what was acknowledged. The group must have settled.
func (w *world) check() {
	w.collect()
	if len(w.writers) > 0 {
		w.t.Fatalf("%s never ends", w.writers[0].name)
	}

	recorded := map[int64]bool{}
	for _, c := range w.records {
		at := cell{c.Table, c.Column, c.Time - vtest.Now.UnixMilli()}
		if c.IsTag {
			at.row = tagRow
		}
		if c.Old.IsNull() || c.Old.Int == c.New.Int || w.cells[c.Old.Int] != at || w.cells[c.New.Int] != at || c.Stable != "st" {
			w.t.Fatalf("the record %+v describes no change", c)
		}
		recorded[c.Old.Int] = true
	}

	stored := w.stored()
	for _, value := range w.acknowledged {
		at := w.cells[value]
		if now, ok := stored[at]; !recorded[value] && (!ok || now != value) {
			w.t.Fatalf("%v=%d was acknowledged, but is neither stored nor recorded; the cell has %d", at, value, now)
		}
	}
}

// checkResendAndAppend sends all stored rows again, and then rows that fill a gap or follow the last.
func (w *world) checkResendAndAppend() {
	var again op.Insert
	w.visit(func(table string, rows *col.Rows) {
		kept := col.NewRows(w.columns, 0)
		kept.Append(rows, 0, rows.Len())
		again.Tables = append(again.Tables, op.TableRows{Table: table, Rows: kept})
	})
	if len(again.Tables) == 0 {
		w.t.Fatal("no row was stored")
	}

	w.records, w.logFails = nil, false
	w.mustWrite(again)
	for _, row := range []int64{w.clock + 2, w.clock + 1} {
		rows := vtest.Repeated(w.columns[0], vtest.Ints(1)[0], 1, row, 1)
		w.mustWrite(op.Insert{Tables: []op.TableRows{{Table: again.Tables[0].Table, Rows: rows}}})
	}
	if len(w.records) > 0 {
		w.t.Fatalf("a resent or new row has recorded %+v", w.records[0])
	}
}
