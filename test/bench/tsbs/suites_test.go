package tsbs

import (
	"math/rand/v2"
	"testing"
)

// suites lists the suites and the number of sizes that each takes. README.md describes them.
var suites = map[string]struct {
	run   func(t *testing.T, r *report, sizes []int)
	sizes int
}{
	"devops": {measureDevops, 2},
	"lines":  {measureLines, 2},
	"tables": {measureTables, 1},

	"dashboard":  {measureDashboard, 1},
	"stored":     {measureStored, 1},
	"collectors": {measureCollectors, 2},
	"changes":    {measureChanges, 2},
	"adhoc":      {measureAdHoc, 2},
}

const (
	defaultVgroups = 2
	pointsPerHour  = 360
)

func measureDevops(t *testing.T, r *report, sizes []int) {
	d, systems := cpuData(sizes[0], sizes[1]*pointsPerHour, 10), startSystems(t, defaultVgroups)
	onJVM := startQuestDB(t)
	systems = append(systems, onJVM...)
	for _, s := range systems {
		r.add("load, rows/s", s, s.load(d))
		s.settle()
	}

	warmUp(onJVM, devopsQueries(d))
	measureQueries(t, r, systems, devopsQueries(d)...)
	for _, s := range systems {
		r.addMemory("after the queries", s)
	}
}

// measureLines loads the same rows into new systems, one after another.
func measureLines(t *testing.T, r *report, sizes []int) {
	d, systems := cpuData(sizes[0], sizes[1]*pointsPerHour, 10), startSystems(t, defaultVgroups)
	measure := func(line string, s *system) {
		cpu := sum(s.cpuSeconds())
		r.add(line+", rows/s", s, s.load(d))
		s.settle()
		r.add(line+", CPU of all hosts per row, µs", s, (sum(s.cpuSeconds())-cpu)/float64(d.rows())*1e6)
		s.checkCount("cpu", d.rows())
	}
	measure("SQL", startPair(t, defaultVgroups))
	systems[0].writePath, systems[0].appendRows = linesPath, (*dataset).appendLines
	for _, s := range systems {
		measure("line protocol", s)
	}
	if *influx != "" {
		measure("line protocol", startInflux(t))
	}
}

func measureTables(t *testing.T, r *report, sizes []int) {
	d, systems := cpuData(sizes[0], 1, 1), startSystems(t, defaultVgroups)
	for _, s := range systems {
		r.add("load, tables/s", s, s.load(d))
		s.settle()
	}
	measureQueries(t, r, systems, queryType{"one table by tag", func(random *rand.Rand) query { return byTag(d, random.IntN(d.tables)) }})
	for _, s := range systems {
		r.addMemory("before the restart", s)
		r.add("restart, s", s, s.restart(byTag(d, d.tables-1)).Seconds())
		s.settle()
		r.addMemory("after the restart", s)
	}
}
