package tsbs

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"
)

// This file has the suite changes, which measures the search for the values that a write replaces. No write replaces one.
// All workloads share the pairs, because a start takes longer than a workload.

// A history says which rows are in the files before the measured ones arrive.
type history int

const (
	noHistory   history = iota
	sameRows            // the measured rows are resent
	rowsBetween         // each measured round is late, and lies between two stored ones
)

// A workload is a shape with the rows that precede it.
type workload struct {
	shape
	history history
	byField bool // each field of a line is sent in a request of its own

	start, rounds int // set by prepare; the first round is not counted
}

func changeWorkloads(n int) []*workload {
	lines := shape{series: n, values: 1, batch: 1000}
	bulk := shape{protocol: sqlInsert, series: max(1, n/10), values: 100, batch: 10}
	backlog := func(clients int) shape {
		return shape{series: n, values: 1, batch: 5000, order: changingOrder, backlog: true, clients: clients}
	}
	named := func(name string, c shape) shape {
		c.name = name
		return c
	}
	return []*workload{
		{shape: named("in order, line protocol", lines)},
		{shape: shape{name: "in order, remote write", protocol: remoteWrite, series: n, values: 1, batch: 2000}},
		{shape: named("in order, backlog", backlog(1))},
		{shape: named("backlog, requests overtake each other", backlog(4))},
		{shape: named("resent, in bulk", bulk), history: sameRows},
		{shape: named("late, in bulk", bulk), history: rowsBetween},
		{shape: named("resent, one row per table", lines), history: sameRows},
		{shape: named("late, one row per table", lines), history: rowsBetween},
		{shape: shape{name: "16 writers of one row", series: 1, values: 16, batch: 1, clients: 16}, byField: true},
	}
}

// splitFields returns a line for each field of line.
func splitFields(line []byte) (lines [][]byte) {
	parts := bytes.Fields(line)
	for field := range bytes.SplitSeq(parts[1], []byte(",")) {
		lines = append(lines, fmt.Appendf(nil, "%s %s %s\n", parts[0], field, parts[2]))
	}
	return lines
}

// prepare creates the tables of the workload, and writes its history.
func (w *workload) prepare(systems []*system, values int) {
	if w.byField {
		values /= 100 // a request for each value costs far more
	}
	w.start, w.rounds = w.startTime(), max(1, values/(w.series*w.values))

	var stored [][]byte
	switch w.history {
	case sameRows:
		stored = w.countedRequests(w.start)
	case rowsBetween:
		stored = w.countedRequests(w.start + second/2)
	}
	for _, s := range systems {
		w.createTable(s)
		w.send(s, w.requests(w.start, 1)[0])
		w.send(s, stored)
	}
}

// countedRequests returns the requests of all rounds but the first.
func (w *workload) countedRequests(start int) (bodies [][]byte) {
	for _, body := range slices.Concat(w.requests(start, 1+w.rounds)[1:]...) {
		if w.byField {
			bodies = append(bodies, splitFields(body)...)
		} else {
			bodies = append(bodies, body)
		}
	}
	return bodies
}

func (w *workload) measure(r *report, systems []*system) {
	const turns = 40
	all := w.countedRequests(w.start)
	cpu, elapsed := make([]float64, len(systems)), make([]time.Duration, len(systems))
	for i, s := range systems {
		cpu[i] = -sum(s.cpuSeconds())
	}
	for turn, bodies := range slices.Collect(slices.Chunk(all, (len(all)+turns-1)/turns)) {
		for n := range systems {
			i := (turn + n) % len(systems) // no system is always the first
			elapsed[i] += w.send(systems[i], bodies)
		}
	}
	for _, s := range systems {
		s.settle()
	}

	values := float64(w.rounds * w.series * w.values)
	for i, s := range systems {
		r.add(w.name+": CPU of all hosts per value, ns", s, (cpu[i]+sum(s.cpuSeconds()))/values*1e9)
		r.add(w.name+": time per value, ns", s, float64(elapsed[i])/values)
	}

	rounds := 1 + w.rounds
	if w.history == rowsBetween {
		rounds += w.rounds
	}
	for _, s := range systems {
		w.checkRounds(s, rounds)
	}
}

func measureChanges(t *testing.T, r *report, sizes []int) {
	systems := startPairs(t, defaultVgroups)
	workloads := slices.DeleteFunc(changeWorkloads(sizes[0]), func(w *workload) bool { return !isSelected(w.name) })
	for i, w := range workloads {
		w.prefix = fmt.Sprintf("w%d_", i)
		w.prepare(systems, sizes[1])
	}

	for _, s := range systems {
		s.flush()
		shape{}.connect(s)
	}
	for _, w := range workloads {
		w.measure(r, systems)
	}
}
