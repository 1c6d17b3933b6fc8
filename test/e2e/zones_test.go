package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// installZone gives the machine of h rules for Pacific/Guam with a fixed offset, as an update of tzdata would.
func installZone(t *testing.T, h *process, hours int) {
	t.Helper()
	if h.Env == nil {
		h.Env = []string{"ZONEINFO=" + t.TempDir()}
	}
	dir := filepath.Join(strings.TrimPrefix(h.Env[0], "ZONEINFO="), "Pacific")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "Guam"), timezone.RulesOf(time.FixedZone("ChST", hours*3600)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Each answer follows the rules of the host that was asked, and a stream has one row for each day.
func TestUpdateOfZoneRules(t *testing.T) {
	t.Parallel()
	for name, hours := range map[string]int{"days begin earlier": 11, "days begin later": 9} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const meters, days = 8, 3
			pair := programs.NewCluster(t, 2, "timezone UTC")
			a, b := pair.Hosts[0], pair.Hosts[1]
			installZone(t, a, 10)
			installZone(t, b, 10)
			pair.Start()
			inGuam := func(h *process) *client.Client {
				config := client.DefaultConfig()
				config.TimeZone = "Pacific/Guam"
				return programs.DialWith(t, config, h)
			}
			restart := func(h *process) {
				h.Stop()
				awaitServing(t, h.Start())
			}

			// Each meter has a row at noon of each day.
			noon := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, -5).Add(2 * time.Hour)
			// awaitDays waits until a statement returns the start of each day at an offset, and a sum.
			awaitDays := func(h *process, statement string, offset, sum int) {
				t.Helper()
				var want []string
				for day := range days {
					start := noon.AddDate(0, 0, day).Add(-time.Duration(2+offset) * time.Hour)
					want = append(want, fmt.Sprint(start.UnixMilli(), " ", sum))
				}
				c := inGuam(h)
				programs.AwaitSeen(t, statement, func() (bool, string) {
					rows, err := c.Query(t.Context(), statement)
					var got []string
					for row := 0; err == nil && row < len(rows.Data); row++ {
						got = append(got, rows.Text(row, 0)+" "+rows.Text(row, 1))
					}
					return fmt.Sprint(got) == fmt.Sprint(want), fmt.Sprint(got, err, ", want ", want)
				})
			}
			const direct = "SELECT CAST(_wstart AS BIGINT), SUM(m3) FROM d.meters INTERVAL(1d)"
			const stored = "SELECT CAST(_rowts AS BIGINT) AS day, SUM(m3) FROM d.daily GROUP BY _rowts ORDER BY day"

			query(t, pair.Client, "CREATE DATABASE d VGROUPS 2")
			query(t, pair.Client, "CREATE STABLE d.meters (ts TIMESTAMP, m3 INT) TAGS (n INT)")
			for n := range meters * days {
				query(t, pair.Client, fmt.Sprintf("INSERT INTO d.m%d USING d.meters TAGS (0) VALUES (%d, 1)",
					n/days, noon.AddDate(0, 0, n%days).UnixMilli()))
			}
			query(t, inGuam(a), "CREATE STREAM s INTO d.daily AS SELECT _wstart, SUM(m3) AS m3 FROM d.meters PARTITION BY tbname INTERVAL(1d)")
			awaitDays(a, stored, 10, meters)
			awaitDays(b, direct, 10, meters)

			// A running host keeps its rules.
			installZone(t, a, hours)
			installZone(t, b, hours)
			awaitDays(a, direct, 10, meters)
			awaitDays(b, direct, 10, meters)

			restart(b)
			pair.AwaitHealthy()
			awaitDays(a, direct, 10, meters)
			awaitDays(b, direct, hours, meters)

			restart(a)
			pair.AwaitHealthy()
			for meter := range meters { // a late row for the middle day also moves the days around it
				query(t, pair.Client, fmt.Sprintf("INSERT INTO d.m%d VALUES (%d, 0)", meter, noon.Add(25*time.Hour).UnixMilli()))
			}
			awaitDays(b, stored, hours, meters)
		})
	}
}
