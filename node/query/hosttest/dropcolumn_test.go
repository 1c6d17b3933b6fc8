package hosttest

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func startWithPumps(t *testing.T) *testhost.Cluster {
	c := testhost.Start(t)
	c.Exec("CREATE DATABASE d VGROUPS 2", "CREATE DATABASE h VGROUPS 1",
		"CREATE STABLE d.pumps (ts TIMESTAMP, flow DOUBLE, rpm INT) TAGS (site INT, line INT)",
		"CREATE STABLE d.fans (ts TIMESTAMP, flow DOUBLE, rpm INT) TAGS (site INT, line INT)",
		"CREATE TABLE d.plain (ts TIMESTAMP, flow DOUBLE, rpm INT)",
		"INSERT INTO d.p1 USING d.pumps TAGS (1, 1) VALUES (NOW, 1, 2) d.f1 USING d.fans TAGS (1, 1) VALUES (NOW, 1, 2)")
	return c
}

func TestColumnThatIsReadCannotBeDropped(t *testing.T) {
	const (
		flow   = "ALTER STABLE d.pumps DROP COLUMN flow"
		site   = "ALTER STABLE d.pumps DROP TAG site"
		view   = "CREATE VIEW h.v AS "
		stream = "CREATE STREAM s INTO h.r AS SELECT _wstart, "
		hourly = " PARTITION BY tbname INTERVAL(1h)"
	)
	for _, test := range []struct{ definitions, drop, reader string }{
		{"CREATE ALARM a ON d.pumps WHEN flow > 1", flow, "the alarm a"},
		{"CREATE ALARM a ON d.pumps WHEN rpm > 9 UNTIL rpm < 5 AND flow < 1", flow, "the alarm a"},
		{"CREATE ALARM a ON d.p1 WHEN flow > 1", flow, "the alarm a"},
		{"CREATE ALARM a ON d.pumps WHEN rpm > 1 AND site = 1", site, "the alarm a"},
		{"CREATE ALARM a ON d.plain WHEN flow > 1", "ALTER TABLE d.plain DROP COLUMN flow", "the alarm a"},
		{"CREATE ALARM a ON d.pumps WHEN rpm > 1;CREATE ALARM b ON d.f1 WHEN flow > 1", flow, ""},
		{stream + "MAX(flow) m FROM d.pumps" + hourly, flow, "the stream s"},
		{stream + "MAX(rpm) m FROM d.pumps WHERE flow > 0" + hourly, flow, "the stream s"},
		{stream + "MAX(*) FROM d.pumps" + hourly, flow, ""},
		{stream + "MAX(flow) m FROM d.fans" + hourly, flow, ""},
		{view + "SELECT flow FROM d.pumps", flow, "the view h.v"},
		{view + "SELECT rpm FROM d.p1 ORDER BY flow", flow, "the view h.v"},
		{view + "SELECT COUNT(*) n FROM d.pumps GROUP BY site", site, "the view h.v"},
		{view + "SELECT flow FROM `d*`.pumps", flow, "the view h.v"},
		{view + "SELECT p.flow FROM d.p1 p JOIN d.f1 f ON p.ts = f.ts", flow, "the view h.v"},
		{view + "SELECT f.flow FROM d.p1 p JOIN d.f1 f ON p.ts = f.ts", flow, ""},
		{view + "SELECT rpm AS flow FROM d.pumps ORDER BY flow", "ALTER STABLE d.pumps DROP COLUMN rpm", "the view h.v"},
		{view + "SELECT flow FROM (SELECT rpm AS flow FROM d.pumps)", flow, ""},
		{view + "SELECT * FROM d.pumps", flow, ""},
		{view + "SELECT * FROM d.pumps;CREATE VIEW h.w AS SELECT flow FROM v", flow, "the view h.w"},
		{view + "SELECT f.flow, p.flow g FROM d.plain f JOIN d.p1 p ON p.ts = f.ts;DROP TABLE d.plain", flow, ""},
		{view + "SELECT flow FROM d.pumps;DROP VIEW h.v", flow, ""},
	} {
		t.Run("", func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				c := startWithPumps(t)
				c.Exec(strings.Split(test.definitions, ";")...)
				_, err := c.Client.Query(t.Context(), test.drop)
				if (err == nil) != (test.reader == "") || err != nil && !strings.Contains(err.Error(), "read by "+test.reader+":") {
					t.Errorf("%s; %s: got %v, want the reader %q", test.definitions, test.drop, err, test.reader)
				}
				if err != nil {
					c.CheckCells("SELECT flow, rpm, site FROM d.pumps", "1 2 1")
				}
			})
		})
	}
}

func TestRefusedDropNamesNoHiddenView(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startWithPumps(t)
		c.Exec("CREATE VIEW h.secret AS SELECT flow FROM d.pumps", "CREATE USER anna PASS 'something'", "GRANT ALL ON d.* TO anna")
		_, err := c.As("anna", "something").Query(t.Context(), "ALTER STABLE d.pumps DROP COLUMN flow")
		if err == nil || !strings.Contains(err.Error(), "the view of another account") || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v", err)
		}
	})
}
