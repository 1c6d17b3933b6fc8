package hosttest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// A plant sends random requests to a pair, and predicts their results one line at a time. The super table m has the
// numeric fields a and b.
type plant struct {
	*testhost.Cluster
	random *rand.Rand
	start  time.Time
	now    int // the newest timestamp so far, in milliseconds after start
	values int // the last value that was sent; each is unique

	tables map[string]*modelTable // by name
}

type modelTable struct {
	tag  string
	rows map[int]map[string]int // by timestamp and field
}

const plantSeries = 30

func (p *plant) tableOf(series int) string {
	name, err := schemaless.TableName("m", []schemaless.Label{{Name: "k", Value: fmt.Sprint(series)}, {Name: "z", Value: "1"}})
	if err != nil {
		p.T.Fatal(err)
	}
	return name
}

// store gives a field a new value in the model, and returns the field as text.
func (p *plant) store(series, ts int, field string) string {
	name := p.tableOf(series)
	if p.tables[name] == nil {
		p.tables[name] = &modelTable{tag: fmt.Sprint(series), rows: map[int]map[string]int{}}
	}
	rows := p.tables[name].rows
	if rows[ts] == nil {
		rows[ts] = map[string]int{}
	}
	p.values++
	rows[ts][field] = p.values
	return fmt.Sprintf("%s=%d", field, p.values)
}

// line returns a line of a series, and applies it to the model.
func (p *plant) line(series int, dirty bool) (text string, rejected bool) {
	key := fmt.Sprintf([]string{"m,k=%d,z=1", "m,z=1,k=%d"}[p.random.IntN(2)], series) // both name one table
	p.now += p.random.IntN(2)
	ts := p.now
	if p.random.IntN(8) == 0 {
		ts = p.random.IntN(p.now + 1)
	}
	format := func(fields ...string) string {
		return fmt.Sprintf("%s %s %d", key, strings.Join(fields, ","), p.start.UnixMilli()+int64(ts))
	}

	if dirty {
		switch p.random.IntN(30) {
		case 0:
			return format("a"), true
		case 1:
			key += ",k=twice"
			return format("a=1"), true
		case 2:
			return key + " a=1 1", true // older than KEEP
		case 3:
			return fmt.Sprintf("%s a=1 %d", key, p.start.AddDate(1, 0, 0).UnixMilli()), true
		case 4:
			return format(`a="text"`), true
		case 5:
			return format(`a="text"`, p.store(series, ts, "b")), true
		case 6:
			return format(p.store(series, ts, "a"), "b=NaN"), true
		}
	}
	switch p.random.IntN(6) {
	case 0:
		return format(p.store(series, ts, "b")), false
	case 1:
		return format(p.store(series, ts, "a"), p.store(series, ts, "b")), false
	}
	return format(p.store(series, ts, "a")), false
}

var partialWrite = regexp.MustCompile(`partial write: line (\d+): .* dropped=(\d+)`)

// request sends lines to a host, and checks the response. Their series are in a fixed order, or repeat at random.
func (p *plant) request(h *programs.Process) {
	dirty, inOrder := p.random.IntN(2) == 0, p.random.IntN(3) == 0
	var lines []string
	var bad []int
	for i := range 1 + p.random.IntN(2*plantSeries) {
		series := i % plantSeries
		if !inOrder {
			series = p.random.IntN(plantSeries)
		}
		line, rejected := p.line(series, dirty)
		lines = append(lines, line)
		if rejected {
			bad = append(bad, len(lines))
		}
	}

	body := strings.Join(lines, "\n")
	status, answer := apitest.Post(p.T, h, "/write?db=d&precision=ms", body)
	correct := status == http.StatusNoContent
	if len(bad) > 0 {
		match := partialWrite.FindStringSubmatch(answer)
		isReported := func(line int) bool { return strconv.Itoa(line) == match[1] }
		correct = status == http.StatusBadRequest && match != nil && match[2] == strconv.Itoa(len(bad)) && slices.ContainsFunc(bad, isReported)
	}
	if !correct {
		p.T.Fatalf("got %d %s, want the lines %v rejected of\n%s", status, answer, bad, body)
	}
}

// change drops a table, sets its tag, or deletes some of its rows.
func (p *plant) change() {
	name := p.tableOf(p.random.IntN(plantSeries))
	t := p.tables[name]
	if t == nil {
		return
	}

	switch p.random.IntN(3) {
	case 0:
		p.Exec("DROP TABLE d." + name)
		delete(p.tables, name)
	case 1:
		t.tag = fmt.Sprint("x", p.random.IntN(10))
		p.Exec(fmt.Sprintf("ALTER TABLE d.%s SET TAG k = '%s'", name, t.tag))
	case 2:
		from := p.random.IntN(p.now + 1)
		to := from + 1 + p.random.IntN(p.now+1)
		start := int(p.start.UnixMilli())
		p.Exec(fmt.Sprintf("DELETE FROM d.%s WHERE _ts >= %d AND _ts < %d", name, start+from, start+to))
		maps.DeleteFunc(t.rows, func(ts int, _ map[string]int) bool { return from <= ts && ts < to })
	}
}

// check compares all rows of the masters with the model.
func (p *plant) check() {
	p.T.Helper()
	var want []string
	for _, name := range slices.Sorted(maps.Keys(p.tables)) {
		t := p.tables[name]
		for _, ts := range slices.Sorted(maps.Keys(t.rows)) {
			want = append(want, name, t.tag, strconv.Itoa(ts))
			for _, field := range []string{"a", "b"} {
				cell := "NULL"
				if value, ok := t.rows[ts][field]; ok {
					cell = strconv.Itoa(value)
				}
				want = append(want, cell)
			}
		}
	}
	statement := fmt.Sprintf("SELECT tbname, k, CAST(_ts AS BIGINT) - %d, a, b FROM d.m ORDER BY tbname, _ts", p.start.UnixMilli())
	p.CheckCells(statement, strings.Join(want, " "))
}

// Both hosts hold handles of tables that statements then drop or replace.
func TestDirtyRequestsMatchModel(t *testing.T) {
	seed := seeds.For(t)
	bubble.Run(t, func(t *testing.T) {
		p := &plant{
			Cluster: testhost.StartPair(t),
			random:  rand.New(rand.NewPCG(seed, 1)),
			start:   linesTime,
			tables:  map[string]*modelTable{},
		}
		p.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 2 KEEP 3650",
			"CREATE STABLE d.m (_ts TIMESTAMP, a DOUBLE, b DOUBLE) TAGS (k NCHAR(8), z NCHAR(8))")

		for step := 1; step <= 150 && !t.Failed(); step++ {
			p.request(p.Hosts[p.random.IntN(2)])
			for range p.random.IntN(3) {
				p.change()
			}
			if step%15 == 0 {
				p.check()
			}
		}

		const masters = "SELECT DISTINCT dnode_id FROM information_schema.ins_vnodes WHERE db_name = 'd' AND status = 'leader'"
		for drained := 1; drained <= 2; drained++ { // each host has applied the same rows
			programs.AwaitInSync(t, p.Client)
			p.Exec(fmt.Sprintf("ALTER DNODE %d DRAIN", drained))
			p.AwaitCells(masters, fmt.Sprint(3-drained))
			p.check()
			p.Exec(fmt.Sprintf("ALTER DNODE %d UNDRAIN", drained))
		}
	})
}
