package hosttest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestRoundingReportsReplacedValues(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d VGROUPS 1")
		start := time.Now().Add(-time.Hour).Truncate(time.Second).UnixMicro()
		line := func(text string, micros int) string { return fmt.Sprintln(text, start+int64(micros)) }
		lines := func(text string, n, stepMicros int) string {
			var b strings.Builder
			for i := range n {
				b.WriteString(line(text, i*stepMicros))
			}
			return b.String()
		}
		check := func(body string, want ...string) {
			t.Helper()
			status, answer := c.Request(http.MethodPost, "/write?db=d&precision=us", body)
			if (status == http.StatusNoContent) != (len(want) == 0) {
				t.Errorf("%.80q: got %d %s", body, status, answer)
			}
			for _, text := range want {
				if !strings.Contains(answer, text) {
					t.Errorf("%.80q: got %s, want %s", body, answer, text)
				}
			}
		}

		// Other fields, other series and exactly equal times lose nothing to rounding.
		check(line("m a=1", 100) + line("m b=2", 200) + line("m,k=x a=3", 300) + line("m a=4", 100))
		check(line("m a=5", 2100) + line("m a=6", 1100))
		c.CheckCells("SELECT a, b FROM d.m WHERE k IS NULL", "4 2 6 NULL 5 NULL")
		if strings.Contains(programs.ActiveAlarms(t, c.Client), "SAMPLES_DISCARDED") {
			t.Error("the alarm is raised without a loss")
		}

		check(lines("fast g=1", 100, 100), "partial write: line 1: fast", "PRECISION 'ms'", "dropped=90")
		c.CheckCells("SELECT COUNT(*) FROM d.fast", "10")
		check(line("two,x=1,y=2 a=1,b=1", 0)+line("two,x=1,y=2 a=1", 5000)+line("two,y=2,x=1 b=2", 999), `value of \"b\"`, "dropped=1")
		check(line("m a=7", 9100)+line(`m a="text"`, 9200), "line 2", "dropped=1")                                 // a rejected value replaces nothing
		check(line("far v=1", 1)+lines("filler v=1", 70_000, 1000)+line("far v=2", 2), "line 1: far", "dropped=1") // in several chunks
		await(t, "the alarm is raised", func() bool {
			return strings.Contains(programs.ActiveAlarms(t, c.Client), "SAMPLES_DISCARDED database d")
		})
	})
}
