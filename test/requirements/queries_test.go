package requirements

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// The guide's queries of held values and meters print exactly the rows that it shows.
func TestQueryGuide(t *testing.T) {
	t.Parallel()
	c := testhost.Start(t, "timezone UTC")
	programs.Query(t, c.Client, "CREATE DATABASE sample")
	section := docs.Read(t, "guides/data/queries.md#values-that-are-sent-on-change")
	blocks := regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) < 8 {
		t.Fatalf("found %d code blocks, want the sample data and seven queries", len(blocks))
	}
	row := regexp.MustCompile("│.*│")
	for _, block := range blocks {
		statements, _, _ := strings.Cut(block[1], "│")
		shell := command(t, programs.Path("tnode"), "sql", "-c", c.Hosts[0].Conf, "-s", "USE sample; "+statements)
		shell.Env = append(shell.Env, "TZ=UTC")
		out := checkCommand(t, shell, 0)
		if !slices.Equal(row.FindAllString(out, -1), row.FindAllString(block[1], -1)) {
			t.Errorf("the guide shows\n%s\nbut the output is\n%s", block[1], out)
		}
	}
}

// The guide's shifts follow the local time. The night of the autumn's clock change has nine hours.
func TestShiftsAcrossClockChange(t *testing.T) {
	t.Parallel()
	c := testhost.Start(t, "timezone Europe/Berlin")
	c.Exec("CREATE DATABASE sample", "CREATE STABLE sample.machines (_ts TIMESTAMP, running BOOL) TAGS (pump NCHAR(8))",
		"INSERT INTO sample.m3 USING sample.machines TAGS ('3') VALUES ('2026-10-23 12:00:00', true) ('2026-10-25 07:00:00', false)")

	shifts := regexp.MustCompile(`(?s)SELECT FIRST\(start\).*?STATE_WINDOW\(shift\)`).FindString(docs.Read(t, "guides/data/queries.md"))
	shifts = strings.NewReplacer("machines", "sample.machines", "03-01", "10-24", "03-02", "10-26").Replace(shifts)
	c.CheckCells("SELECT hours FROM ("+shifts+")", "8 8 9 1 0 0")
}

// A new gateway has ended the first series of a pump, more than the guide's limit before the report.
func TestRunningHoursAfterChangedTag(t *testing.T) {
	t.Parallel()
	c := testhost.Start(t, "timezone UTC")
	c.Exec("CREATE DATABASE sample", "CREATE STABLE sample.machines (_ts TIMESTAMP, running BOOL) TAGS (pump NCHAR(8), host NCHAR(8))",
		"INSERT INTO sample.a USING sample.machines TAGS ('3', 'old') VALUES ('2026-02-26 00:00:00', true)",
		"INSERT INTO sample.b USING sample.machines TAGS ('3', 'new') VALUES ('2026-03-01 00:00:00', true)")

	report := regexp.MustCompile(`(?s)SELECT _wstart, pump, SUM\(share\).*?INTERVAL\(1d\)`).FindString(docs.Read(t, "guides/data/queries.md"))
	c.CheckCells("SELECT hours FROM ("+strings.ReplaceAll(report, "machines", "sample.machines")+")", "24 24")
}
