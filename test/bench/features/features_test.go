package features

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var selected = flag.String("jobs", "", "regular expression for SHAPE/INTERFACE/JOB; empty skips the benchmark")

// scales are the sizes of each shape, as multiples of the usual one.
var scales = [2]int{1, 10}

func TestMain(m *testing.M) {
	flag.Parse()
	if *selected == "" {
		os.Exit(m.Run())
	}
	os.Exit(programs.Main(m, "../../.."))
}

func TestFeatures(t *testing.T) {
	if *selected == "" {
		t.Skip("make bench runs it")
	}
	pattern, err := regexp.Compile(*selected)
	if err != nil {
		t.Fatal(err)
	}

	found := false
	for _, shape := range shapes {
		jobs := slices.DeleteFunc(slices.Clone(shape.jobs), func(j job) bool {
			return !pattern.MatchString(shape.name + "/" + j.via + "/" + j.name)
		})
		if len(jobs) > 0 {
			found = true
			report(shape, jobs, runShape(t, shape, jobs))
		}
	}
	if !found {
		t.Errorf("no job matches %q", *selected)
	}
}

// runShape runs the jobs on a new pair for each scale, and returns their costs. A job that fails has no cost.
func runShape(t *testing.T, shape shape, jobs []job) [][len(scales)]cost {
	costs := make([][len(scales)]cost, len(jobs))
	for size, scale := range scales {
		t.Run(fmt.Sprint(shape.name, " x", scale), func(t *testing.T) {
			s := newSite(t, shape, scale)
			for i, j := range jobs {
				t.Run(j.name, func(t *testing.T) {
					s.t = t
					costs[i][size] = s.measure(j)
				})
			}
		})
	}
	return costs
}

// report prints a Markdown table.
func report(shape shape, jobs []job, costs [][len(scales)]cost) {
	fmt.Printf("\n### %s: %s\n\n", shape.name, shape.sizes)
	fmt.Println("| interface | job | CPU s | at ten times | ratio | host, MB | command, MB |")
	fmt.Println("| --- | --- | --- | --- | --- | --- | --- |")
	for i, j := range jobs {
		usual, large := costs[i][0], costs[i][1]
		command := ""
		if large.commandBytes > 0 {
			command = fmt.Sprintf("%d, %d ", usual.commandBytes/1e6, large.commandBytes/1e6)
		}
		fmt.Printf("| %s | %s | %.4f | %.4f | %.1f | %d, %d | %s|\n", j.via, j.name, usual.cpu.Seconds(), large.cpu.Seconds(),
			large.cpu.Seconds()/usual.cpu.Seconds(), usual.hostBytes/1e6, large.hostBytes/1e6, command)
	}
	fmt.Println()
}
