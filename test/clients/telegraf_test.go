package clients

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// printMetrics is a second output for Telegraf, which prints every metric as a telegrafMetric.
const printMetrics = `
[[outputs.file]]
  files = ["stdout"]
  data_format = "json"
  json_timestamp_format = "2006-01-02T15:04:05.000000000Z"
`

// frequentCollection takes the place of telegraf.conf. After a pause, Telegraf collects twice in one
// second. With rounded timestamps, one sample would replace the other.
const frequentCollection = `
[agent]
  interval = "1s"
  flush_interval = "1s"
  precision = "1ns"
`

type telegrafMetric struct {
	Name, Timestamp string
	Tags, Fields    map[string]any
}

// tempConfig writes text to a temporary file and returns its path.
func tempConfig(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "test.conf")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// telegraf prepares Telegraf with the given configuration files, and frequentCollection.
func (p pair) telegraf(configs ...string) *programs.Process {
	agent := p.command(installed("telegraf/bin/telegraf"), "--config", tempConfig(p.T, frequentCollection))
	for _, config := range configs {
		agent.Args = append(agent.Args, "--config", config)
	}
	return agent
}

func TestTelegraf(t *testing.T) {
	t.Parallel()
	for _, output := range []string{"generated", "influxdb"} {
		t.Run(output, func(t *testing.T) {
			t.Parallel()
			p, database := installPair(t), "plant"
			config := p.collectorConfig(database)
			if output == "influxdb" {
				database = "created" // by the output
				config = p.withOutput1(config, database)
			}
			agent := p.telegraf(tempConfig(t, config+printMetrics)).Start()
			p.killEachHost(database, "cpu")
			p.awaitMetrics(database, agent)
		})
	}
}

// awaitMetrics waits until database has every metric that agent has collected so far.
func (p pair) awaitMetrics(database string, agent *programs.Process) {
	p.T.Helper()
	p.awaitProgress("in printing metrics", func() int { return len(printedMetrics(p.T, agent)) })
	missing := printedMetrics(p.T, agent)
	programs.AwaitAfter(p.T, maxClientDelay, "every metric is stored", func() (bool, string) {
		missing = slices.DeleteFunc(missing, func(m telegrafMetric) bool { return p.hasMetric(database, m) })
		return len(missing) == 0, fmt.Sprint("missing: ", missing)
	})
}

// printedMetrics returns the metrics that the output printMetrics has received so far.
func printedMetrics(t testing.TB, agent *programs.Process) (metrics []telegrafMetric) {
	t.Helper()
	for line := range strings.Lines(agent.Output()) {
		if !strings.HasPrefix(line, "{") || !strings.HasSuffix(line, "\n") {
			continue
		}
		var m telegrafMetric
		if err := json.Unmarshal([]byte(line), &m); err != nil {
			t.Fatal(err)
		}
		metrics = append(metrics, m)
	}
	return metrics
}

// hasMetric reports whether a row has the timestamp and all tags and fields of m.
func (p pair) hasMetric(database string, m telegrafMetric) bool {
	want := maps.Clone(m.Fields)
	maps.Copy(want, m.Tags)
	rows := programs.Query(p.T, p.Client, fmt.Sprintf("SELECT * FROM %s.`%s` WHERE _ts = '%s'", database, m.Name, m.Timestamp))
	return slices.ContainsFunc(rows.Data, func(row []any) bool {
		equal := 0
		for i, column := range rows.Columns {
			text := client.Text(row[i])
			number, err := strconv.ParseFloat(text, 64)
			if want[column.Name] == text || err == nil && want[column.Name] == number {
				equal++
			}
		}
		return equal == len(want)
	})
}
