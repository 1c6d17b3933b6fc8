package tsbs

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the suite collectors, which measures the cost of writes. All systems get the same requests and take
// turns, so that a change in the machine's speed affects them alike.

type protocol int

const (
	lineProtocol protocol = iota
	remoteWrite
	sqlInsert
)

// An order says which series the lines of a round have.
type order int

const (
	fixedOrder    order = iota // each series once, always in the same order
	changingOrder              // each series once
	byException                // random series, each line with its own time, as from MQTT
)

// A shape is what a collector sends. A round has as many lines, or samples or tables of an INSERT, as there are series.
type shape struct {
	name     string
	protocol protocol
	series   int
	values   int // the fields of a line, or the rows of a table in an INSERT
	batch    int // the series in a request
	order    order
	standby  bool   // the requests go to the host that is not master
	backlog  bool   // the samples are over a day old
	prefix   string // of the names of its tables, except for remote write
	clients  int    // zero means four
}

func collectorShapes(n int) []shape {
	const telegrafBatch = 5000 // in the file of tnode collector
	return []shape{
		{name: "remote write", protocol: remoteWrite, series: n, values: 1, batch: 2000},
		{name: "remote write, many series", protocol: remoteWrite, series: 20 * n, values: 1, batch: 2000},
		{name: "one field, fixed order", series: n, values: 1, batch: 1000},
		{name: "one field, repeating series", series: n, values: 1, batch: 1000, order: byException},
		{name: "one field, changing order", series: n, values: 1, batch: telegrafBatch, order: changingOrder},
		{name: "one field, to the standby", series: n, values: 1, batch: telegrafBatch, order: changingOrder, standby: true},
		{name: "one field, backlog", series: n, values: 1, batch: telegrafBatch, order: changingOrder, backlog: true},
		{name: "ten fields", series: max(1, n*2/5), values: 10, batch: 1000},
		{name: "200 fields", series: max(1, n/100), values: 200, batch: 100},
		{name: "INSERT, one row per table", protocol: sqlInsert, series: n, values: 1, batch: 1000},
		{name: "INSERT, 100 rows per table", protocol: sqlInsert, series: max(1, n/10), values: 100, batch: 10},
	}
}

// valuePeriod is the number of values after which those of a series repeat.
const valuePeriod = 1009

// startTime returns the time of the first round.
func (c shape) startTime() int {
	if c.backlog {
		return plantEpoch
	}
	return int(time.Now().Unix())*second + 10*minute // no sample becomes late while the systems take turns
}

// requests encodes the rounds. The first round has each series once. It returns the requests of each round.
func (c shape) requests(start, rounds int) (byRound [][][]byte) {
	values := processValues(rand.New(rand.NewPCG(1, 2)), valuePeriod)
	encode := [...]func([]float64, int) batchEncoder{c.lineEncoder, c.remoteEncoder, c.insertEncoder}[c.protocol](values, start)

	random, series := rand.New(rand.NewPCG(3, 4)), make([]int, c.series)
	for round := range rounds {
		for i := range series {
			series[i] = i
			if c.order == byException && round > 0 {
				series[i] = random.IntN(c.series)
			}
		}
		if c.order == changingOrder {
			random.Shuffle(len(series), func(i, j int) { series[i], series[j] = series[j], series[i] })
		}

		var bodies [][]byte
		for first := 0; first < len(series); first += c.batch {
			bodies = append(bodies, encode(round, first, series[first:min(len(series), first+c.batch)]))
		}
		byRound = append(byRound, bodies)
	}
	return byRound
}

// A batchEncoder returns the request for some series of a round. first is the position of series[0] in the round.
type batchEncoder func(round, first int, series []int) []byte

func (c shape) lineEncoder(values []float64, start int) batchEncoder {
	var fields [valuePeriod][]byte
	for i := range fields {
		for f := range c.values {
			fields[i] = fmt.Appendf(fields[i], ",f%d=%.2f", f, values[(i+5*f)%valuePeriod])
		}
	}
	return func(round, first int, series []int) (b []byte) {
		for i, s := range series {
			at := start + round*second
			if c.order == byException { // a time of its own, so that each line is a row
				at = start + round*c.series + first + i
			}
			b = fmt.Appendf(b, "%splant,hall=h%d,sensor=s%05d %s %d\n", c.prefix, s%20, s, fields[(s+round)%valuePeriod][1:], at)
		}
		return b
	}
}

func (c shape) remoteEncoder(values []float64, start int) batchEncoder {
	values = slices.Repeat(values, 2)
	metrics := make([]metric, c.series)
	for s := range metrics {
		metrics[s] = newMetric(fmt.Sprintf("machine_metric_%d_total", s%100), values[s%valuePeriod:],
			"instance", fmt.Sprintf("box%d:9100", s/1000), "job", "machines", "device", fmt.Sprint("d", s/100%10))
	}
	return func(round, first int, series []int) []byte {
		i := round % valuePeriod
		return remoteRequest(metrics[first:first+len(series)], i, i+1, start+(round-i)*second, second)
	}
}

func (c shape) insertEncoder(values []float64, start int) batchEncoder {
	return func(round, _ int, series []int) []byte {
		b := []byte("INSERT INTO")
		for _, s := range series {
			b = fmt.Appendf(b, " %sc%d", c.prefix, s)
			if round == 0 {
				b = fmt.Appendf(b, " USING %splant TAGS (%d)", c.prefix, s)
			}
			b = append(b, " VALUES"...)
			for row := range c.values {
				b = fmt.Appendf(b, "(%d,%.2f)", start+round*second+row, values[(s+round+row)%valuePeriod])
			}
		}
		return b
	}
}

// send writes requests of the shape, and returns the elapsed time.
func (c shape) send(s *system, bodies [][]byte) time.Duration {
	clients := cmp.Or(c.clients, 4)
	return [...]func([][]byte, int) time.Duration{s.writeLines, s.writeRemote, s.write}[c.protocol](bodies, clients)
}

// createTable creates the super table of the shape in a pair, unless the protocol does that.
func (c shape) createTable(s *system) {
	if c.protocol == sqlInsert {
		programs.Query(s.t, s.sql, "CREATE STABLE "+c.prefix+"plant (ts TIMESTAMP, v DOUBLE) TAGS (k INT)")
	}
}

// checkRounds checks that a system has the rows of so many rounds.
func (c shape) checkRounds(s *system, rounds int) {
	table, rows := c.prefix+"plant", rounds*c.series
	switch c.protocol {
	case remoteWrite:
		table = "metrics"
	case sqlInsert:
		rows *= c.values
	}
	s.checkCount(table, rows)
}

// connect directs the requests to the host that the shape names.
func (c shape) connect(s *system) {
	const masters = "SELECT DISTINCT dnode_id FROM information_schema.ins_vnodes WHERE db_name = 'd' AND status = 'leader'"
	programs.Await(s.t, "one host is master of all vgroups", func() bool { return len(programs.Query(s.t, s.sql, masters).Data) == 1 })
	s.connectToMaster()
	if c.standby {
		s.address = s.hosts[1-s.pair.Master("d")].HTTP
	}
}

// start returns the systems that accept the shape. They have received the first round, which creates the series.
func (c shape) start(t *testing.T, firstRound [][]byte) []*system {
	systems := startPairs(t, defaultVgroups)
	for _, s := range systems {
		c.createTable(s)
		c.connect(s)
	}
	if c.protocol != sqlInsert {
		systems = append(systems, startVictoria(t)...)
	}

	for _, s := range systems {
		c.send(s, firstRound)
	}
	for _, s := range systems {
		s.settle()
	}
	return systems
}

// measure writes about the given number of values to each system.
func (c shape) measure(t *testing.T, r *report, values int) {
	const turns = 10
	rounds := max(1, values/(c.series*c.values))
	values = rounds * c.series * c.values
	requests := c.requests(c.startTime(), 1+rounds)
	systems := c.start(t, requests[0])

	cpu, elapsed := make([]float64, len(systems)), make([]time.Duration, len(systems))
	for i, s := range systems {
		cpu[i] = -sum(s.cpuSeconds())
	}
	all := slices.Concat(requests[1:]...)
	for bodies := range slices.Chunk(all, (len(all)+turns-1)/turns) {
		for i, s := range systems {
			elapsed[i] += c.send(s, bodies)
		}
	}
	for _, s := range systems {
		s.settle()
	}
	for i, s := range systems {
		cpu[i] += sum(s.cpuSeconds())
	}

	for i, s := range systems {
		// The stop causes the last flush. The time for which a system has waited for the restarts of the others does not count.
		_, peak := s.memoryMB()
		cpu[i] -= sum(s.cpuSeconds())
		cpu[i] += s.flush()
		r.add(c.name+": CPU of all hosts per value, ns", s, cpu[i]/float64(values)*1e9)
		r.add(c.name+": values/s", s, float64(values)/elapsed[i].Seconds())
		r.add(c.name+": peak memory of a host, MB", s, slices.Max(peak))
		c.checkRounds(s, 1+rounds)
	}
}

func measureCollectors(t *testing.T, r *report, sizes []int) {
	for _, c := range collectorShapes(sizes[0]) {
		if isSelected(c.name) {
			t.Run(c.name, func(t *testing.T) { c.measure(t, r, sizes[1]) })
		}
	}
}
