package hosttest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func TestViewsReturnWithTheirDatabase(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec(
			"CREATE DATABASE d VGROUPS 2", "CREATE DATABASE a VGROUPS 1",
			"CREATE TABLE d.t (ts TIMESTAMP, v INT)", "INSERT INTO d.t VALUES (NOW - 1h, 1)", "CREATE TABLE d.gone (ts TIMESTAMP, v INT)",
			"CREATE USER ann PASS 'a long password 1'",
			// The order of the names is not that in which the views can be created.
			"CREATE VIEW d.z OWNER ann AS SELECT SUM(v) FROM d.t", "CREATE VIEW d.y AS SELECT `sum(v)` AS total FROM d.z",
			"CREATE VIEW a.x AS SELECT total FROM d.y", "CREATE VIEW d.broken AS SELECT * FROM gone", "DROP TABLE d.gone",
			"GRANT READ ON d.y TO ann",
		)
		dir := filepath.Join(t.TempDir(), "backup")
		out, err := os.Create(filepath.Join(t.TempDir(), "progress"))
		vtest.Must(t, err)
		defer out.Close()
		tool := backups.New(c.Client, out)
		vtest.Must(t, tool.Save(t.Context(), nil, dir))

		// The trash keeps the views with their grants, and a copy reads its own tables.
		c.Exec("DROP DATABASE d", "UNDROP DATABASE d")
		c.CheckCells("SELECT table_name FROM information_schema.ins_user_privileges WHERE user_name = 'ann'", "y")
		c.Exec("DROP DATABASE d", "UNDROP DATABASE d AS old", "INSERT INTO old.t VALUES (NOW, 10)")
		c.CheckCells("SELECT total FROM old.y", "11")

		c.Exec("DROP DATABASE a")
		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{}))
		c.CheckCells("SELECT total FROM a.x", "1")
		c.CheckCells("SELECT view_name, owner FROM information_schema.ins_views WHERE db_name = 'd'", "y root z ann")
		printed, err := os.ReadFile(out.Name())
		if err != nil || !strings.Contains(string(printed), "run CREATE VIEW d.broken OWNER root AS SELECT * FROM gone") {
			t.Errorf("the restore has not reported the view without its table: %s, %v", printed, err)
		}

		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{Databases: []string{"d"}, As: "copy"}))
		c.Exec("INSERT INTO copy.t VALUES (NOW, 100)")
		c.CheckCells("SELECT total FROM copy.y", "101")

		// A merge adds the missing views, and keeps the others.
		const both = "SELECT * FROM d.y UNION ALL SELECT * FROM d.z"
		c.Exec("CREATE OR REPLACE VIEW d.y AS SELECT 7 AS total", "DROP VIEW d.z")
		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{Merge: true}))
		c.CheckCells(both, "7 1")
		c.Exec("DROP DATABASE d", "CREATE DATABASE d VGROUPS 1", "CREATE VIEW d.y AS SELECT 8 AS total", "UNDROP DATABASE d")
		c.CheckCells(both, "8 1")
	})
}
