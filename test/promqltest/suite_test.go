// Package promqltest runs Prometheus's PromQL test suite against a real host, through remote write
// and the query API. It is a separate module because the suite imports the SDKs of several clouds.
package promqltest

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"

	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

var suite = flag.Bool("suite", false, "run TestSuite, which fails for features that are not supported")

func TestMain(m *testing.M) { os.Exit(programs.Main(m, "../..")) }

func TestSuite(t *testing.T) {
	if !*suite {
		t.Skip("TestPinned runs it")
	}
	cluster, count := programs.NewCluster(t, 1).Start(), 0
	promqltest.RunBuiltinTestsWithStorage(t, engine{}, func(testing.TB) storage.Storage {
		count++
		d := &database{cluster: cluster, name: fmt.Sprint("d", count)}
		programs.Query(t, cluster.Client, "CREATE DATABASE "+d.name+" VGROUPS 1 KEEP 365000")
		return d
	})
}

var verdict = regexp.MustCompile(`--- (PASS|FAIL): TestSuite/testdata/(\S+?)/line_(\d+)/`)

// TestPinned compares the evaluations that pass, by file and line, with the pinned list. The suite
// cannot expect failures, so it runs in another process.
func TestPinned(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-suite", "-test.run=TestSuite", "-test.v")
	cmd.Env = append(os.Environ(), "TEST_BIN="+programs.Path(""))
	out, err := cmd.CombinedOutput()
	all := verdict.FindAllStringSubmatch(string(out), -1)
	if len(all) == 0 {
		t.Fatalf("%v: %s", err, out)
	}
	var list strings.Builder
	passed, file := 0, ""
	for _, m := range all {
		if m[2] != file {
			file = m[2]
			list.WriteString("\n" + file + ":")
		}
		if m[1] == "PASS" {
			passed++
			list.WriteString(" " + m[3])
		}
	}
	golden.Check(t, "passing.txt", fmt.Appendf(nil, "%d of %d evaluations pass.\n%s\n", passed, len(all), &list))
}
