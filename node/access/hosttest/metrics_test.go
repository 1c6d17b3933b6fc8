package hosttest

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestMetricsNameOnlyTheDatabasesOfTheCaller(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		h := c.Hosts[0]
		for _, database := range []string{"plant", "payroll", "ship"} {
			c.Exec("CREATE DATABASE " + database + " VGROUPS 1")
			c.Request(http.MethodPost, "/write?db="+database, "tanks level=1 1") // older than KEEP
		}
		c.Exec("CREATE USER viewer PASS 'something'", "GRANT READ ON plant.* TO viewer",
			"CREATE USER tenant PASS 'something' SYSINFO 0", "GRANT READ ON ship.* TO tenant")

		discarded := regexp.MustCompile(`tnode_alarm\{code="SAMPLES_DISCARDED",level="\w+",object="database ([^ "]+)`)
		scrape := func(user, password string) (metrics string, databases []string) {
			status, metrics, err := apitest.Request(h, http.MethodGet, "/metrics", user, password, "")
			if err != nil || status != http.StatusOK {
				t.Fatalf("%s: status %d, %v", user, status, err)
			}
			for _, match := range discarded.FindAllStringSubmatch(metrics, -1) {
				databases = append(databases, match[1])
			}
			return metrics, databases
		}
		programs.AwaitSeen(t, "root sees all three alarms", func() (bool, string) {
			metrics, databases := scrape("root", "taosdata")
			return slices.Equal(databases, []string{"payroll", "plant", "ship"}), metrics
		})

		for _, x := range []struct{ user, password, want string }{
			{"viewer", "something", "*** plant"},
			{"viewer", "wrong", "***"},
			{"tenant", "something", "***"},
		} {
			if _, databases := scrape(x.user, x.password); strings.Join(databases, " ") != x.want {
				t.Errorf("%+v: got %q", x, databases)
			}
		}
		public := testhost.Metrics(t, h)
		if name := regexp.MustCompile(`plant|payroll|\bship\b|\broot\b`).FindString(public); name != "" || len(discarded.FindAllString(public, -1)) != 1 {
			t.Errorf("without a login, want no name and one series; got %q in\n%s", name, public)
		}
	})
}
