package tsbs

import (
	"flag"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var (
	suiteList = flag.String("suites", "", "comma-separated suites for TestMeasure, such as devops:100x24; see README.md")
	victoria  = flag.String("victoria", "victoria-metrics", "the VictoriaMetrics binary; empty leaves it out")
	baseline  = flag.String("baseline", "", "a directory with another build of tnode, to measure beside the peers")
	influx    = flag.String("influx", "", "the influxd binary of InfluxDB 1, for the suite lines")
	questDB   = flag.String("questdb", "", "the absolute path of the jar of QuestDB, for the suite devops")
	only      = flag.String("only", "", "measure only the queries or shapes that match this regular expression")
	budget    = flag.Duration("budget", time.Second, "time for each type of query; each runs between 3 and 101 times")
	hold      = flag.Duration("hold", 0, "keep the servers running this long after each suite")
)

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../../..")) }

func TestQueries(t *testing.T) {
	pair, cpu, iot := startPair(t, 2), cpuData(12, 3*pointsPerHour, 10), newIoTData(20, 30, 2*minute)
	for _, d := range []*dataset{cpu, iot.readings, iot.diagnostics} {
		pair.load(d)
	}
	for _, kind := range append(devopsQueries(cpu), iot.queries()...) {
		t.Run(kind.name, func(t *testing.T) {
			random, rows := rand.New(rand.NewPCG(3, 4)), 0
			for range 5 {
				q := kind.generate(random)
				want := q.want()
				if err := pair.check(q, want); err != nil && !t.Failed() {
					t.Errorf("%s\n%v", q.sql, err)
				}
				rows += len(want)
			}
			if rows == 0 {
				t.Error("all expected results are empty")
			}
		})
	}
}

// TestMeasure runs the suites that -suites names. It fails on wrong results, never on timings.
func TestMeasure(t *testing.T) {
	for spec := range strings.FieldsSeq(strings.ReplaceAll(*suiteList, ",", " ")) {
		t.Run(spec, func(t *testing.T) {
			name, text, _ := strings.Cut(spec, ":")
			var sizes []int
			for word := range strings.SplitSeq(text, "x") {
				n, err := strconv.Atoi(word)
				if err != nil || n <= 0 {
					t.Fatalf("size %q is not a positive number", word)
				}
				sizes = append(sizes, n)
			}
			if len(sizes) != suites[name].sizes {
				t.Fatal("unknown suite or wrong number of sizes; see README.md")
			}
			r := &report{samples: map[cell][]float64{}}
			defer time.Sleep(*hold)
			defer r.printAll(spec)
			suites[name].run(t, r, sizes)
		})
	}
}

// measureQueries checks two queries of each type, which also warms the caches, and then times others.
func measureQueries(t *testing.T, r *report, systems []*system, kinds ...queryType) {
	for _, kind := range kinds {
		if !isSelected(kind.name) {
			continue
		}
		random, correct := rand.New(rand.NewPCG(3, 4)), systems
		for range 2 {
			correct = checkAll(t, correct, kind.name, kind.generate(random))
		}
		runtime.GC() // so that the client does not collect garbage during the measurement
		timeQueries(r, correct, kind, random)
	}
}

// checkAll returns the systems that support q and return the correct result.
func checkAll(t *testing.T, systems []*system, name string, q query) (correct []*system) {
	want := q.want()
	for _, s := range systems {
		if !s.supports(q) {
			continue
		}
		if err := s.check(q, want); err != nil {
			t.Errorf("%s on %s: %v", name, s.name, err)
			continue
		}
		correct = append(correct, s)
	}
	return correct
}

func timeQueries(r *report, systems []*system, kind queryType, random *rand.Rand) {
	line, conns := kind.name+", ms", make([]conn, len(systems))
	r.queries = append(r.queries, line)
	for i, s := range systems {
		conns[i].address = s.address
		defer conns[i].close()
	}
	for n, start := 0, time.Now(); n < 3 || n < 101 && time.Since(start) < *budget; n++ {
		q := kind.generate(random)
		for i, s := range systems {
			ms, err := s.send(&conns[i], q)
			s.must(err)
			r.add(line, s, ms)
		}
	}
}

func isSelected(name string) bool { return regexp.MustCompile(*only).MatchString(name) }

// fixed returns a type of query that has no random parameters.
func fixed(name string, q query) queryType {
	return queryType{name, func(*rand.Rand) query { return q }}
}
