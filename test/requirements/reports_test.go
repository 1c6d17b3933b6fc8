package requirements

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/mailserver"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

const reportsGuide = "guides/data/reports.md"

// reportingHost runs commands as they would run on a data host. Its tnode finds the host's configuration.
type reportingHost struct {
	*testhost.Cluster
	dir string
}

func startReportingHost(t *testing.T, zone string) reportingHost {
	h := reportingHost{testhost.Start(t, "timezone "+zone), t.TempDir()}
	h.install(t, "tnode", fmt.Sprintf(`#!/bin/sh
verb=$1; shift
if [ "$verb" = alerts ]; then verb="alerts $1"; shift; fi
exec %s $verb -c %s "$@"
`, programs.Path("tnode"), h.Hosts[0].Conf))
	return h
}

func (h reportingHost) install(t *testing.T, name, script string) {
	// A file that this process has written may still be open in a child of a parallel test, and could then not be executed.
	install := command(t, "sh", "-c", `cat > "$0" && chmod +x "$0"`, filepath.Join(h.dir, name))
	install.Stdin = strings.NewReader(script)
	vtest.Must(t, install.Run())
}

func (h reportingHost) shell(t *testing.T, script string, args ...string) *exec.Cmd {
	cmd := command(t, "sh", append([]string{"-e", "-c", script, "sh"}, args...)...)
	cmd.Dir, cmd.Env = h.dir, append(cmd.Env, "PATH="+h.dir+":"+os.Getenv("PATH"), "TZ=UTC")
	return cmd
}

// checkBlocks runs the SQL blocks of a text in order, and compares the rows that each shows with its output.
// It returns the number of blocks.
func (h reportingHost) checkBlocks(t *testing.T, text, database, flags string) (count int) {
	row := regexp.MustCompile("│.*│")
	for _, block := range regexp.MustCompile("(?sm)^ *```(\\w*)\n(.*?)^ *```$").FindAllStringSubmatch(text, -1) {
		if block[1] != "" && block[1] != "sql" {
			continue
		}
		count++
		statements, _, _ := strings.Cut(block[2], "│")
		if !strings.HasPrefix(statements, "CREATE DATABASE") {
			statements = "USE " + database + "; " + statements
		}
		out := checkCommand(t, h.shell(t, `tnode sql `+flags+` -s "$1"`, statements), 0)
		showsOutput := block[1] == ""
		if showsOutput && !slices.Equal(row.FindAllString(out, -1), row.FindAllString(block[2], -1)) {
			t.Errorf("the guide shows\n%s\nbut the output is\n%s", block[2], out)
		}
	}
	return count
}

// timerCommand returns the command in the cron file of a section.
func timerCommand(t *testing.T, section string) string {
	_, line, _ := strings.Cut(docs.Blocks(t, reportsGuide+section, "cron")[0], " root ")
	return line
}

// The statements of the guide print exactly the rows that it shows, and its recipes work.
func TestReportsGuide(t *testing.T) {
	t.Parallel()
	h := startReportingHost(t, "Europe/Berlin")
	if n := h.checkBlocks(t, docs.Read(t, reportsGuide), "water", "--timezone Europe/Berlin"); n < 16 {
		t.Fatalf("found only %d blocks of SQL", n)
	}

	t.Run("spreadsheet", func(t *testing.T) {
		const section = reportsGuide + "#open-a-report-in-excel"
		_, want, _ := strings.Cut(docs.Blocks(t, section, "console")[0], "$ cat balance.csv\n")
		got := checkCommand(t, h.shell(t, docs.Command(t, section, "tnode sql")+"; cat balance.csv"), 0)
		if got != "\ufeff"+want {
			t.Errorf("got %q, want a byte order mark and %q", got, want)
		}

		// Appended rows, a pipe and a file without the options for spreadsheets get no mark.
		const sql = "tnode sql --format csv -s 'SELECT 1 AS n'"
		got = checkCommand(t, h.shell(t, sql+" > f; "+sql+" --timezone UTC >> f; cat f; "+sql+" --timezone UTC | cat"), 0)
		if got != strings.Repeat("n\n1\n", 3) {
			t.Errorf("got %q, want no byte order mark", got)
		}

		_, path, _ := strings.Cut(strings.TrimSpace(docs.Blocks(t, section, "text")[0]), ":6041")
		path = strings.NewReplacer("TODAY()", "'2026-03-30'", " ", "%20").Replace(path)
		if _, got := h.Request("GET", path, ""); !strings.HasSuffix(got, strings.TrimPrefix(want, "day;loss")) {
			t.Errorf("%s: got %q, want it to end with the rows of %q", path, got, want)
		}
	})

	t.Run("daily report", func(t *testing.T) {
		h.Exec("INSERT INTO water.inlet2 VALUES (TODAY() - 1d, 2000) (TODAY(), 4400) water.town VALUES (TODAY() - 1d, 20000) (TODAY(), 22000)")
		berlin, err := time.LoadLocation("Europe/Berlin")
		vtest.Must(t, err)

		// A report for the current minute is due at once, and one for the next soon.
		mail, at := mailserver.Start(t, "plain"), time.Now().Add(20*time.Second).In(berlin).Format("15:04")
		local := strings.NewReplacer("06:15", at, "plant@mail.example.com?", mail.Addr+"?tls=off&")
		checkCommand(t, h.shell(t, local.Replace(docs.Blocks(t, reportsGuide+"#mail-a-report-each-day", "sh")[0])), 0)
		programs.Await(t, "the report arrives", func() bool { return mail.Count(`filename="water.yesterday-`) == 1 })
		midnightHasPassed := h.Int("SELECT COUNT(*) FROM water.inlet2 WHERE ts = TODAY()") == 0
		if !midnightHasPassed && mail.Count("Rows: 1.") != 1 {
			t.Errorf("got the mails %q, want one with yesterday's row", mail.Messages())
		}
	})

	// Neither pump exceeds the limit alone.
	t.Run("alarm on several series", func(t *testing.T) {
		timer := timerCommand(t, "#raise-an-alarm-on-several-series")
		h.Exec("INSERT INTO water.p1 VALUES (NOW - 3h, true, 50) water.p2 VALUES (NOW - 10m, true, 20)")
		checkCommand(t, h.shell(t, timer+timer), 0)
		h.CheckCells("SELECT MIN(kw), LAST(kw), COUNT(*) BETWEEN 59 AND 61 FROM water.north_load", "50 70 true")
		programs.Await(t, "only the alarm on the sum is raised", func() bool {
			return slices.Equal(h.Column("SHOW VALUE ALARMS", "alarm"), []string{"overload"})
		})
	})
}

func TestQueryGuide(t *testing.T) {
	t.Parallel()
	h := startReportingHost(t, "UTC")
	for _, section := range []string{"sample-data", "write-dashboard-queries", "values-that-are-sent-on-change"} {
		if h.checkBlocks(t, docs.Read(t, "guides/data/queries.md#"+section), "sample", "") == 0 {
			t.Errorf("%s has no statements", section)
		}
	}
}
