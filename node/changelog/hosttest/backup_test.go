package hosttest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/backups"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// The commands that restore a cluster's only database need no further flag because its backup also has the log.
func TestBackupAndRestore(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		p := startPlant(t)
		p.overwrite("d.t")
		p.run("ALTER DATABASE change_log KEEP 3650d DISK_PERCENT 50", "ALTER TABLE d.p2 CHANGES 0")
		dir := filepath.Join(t.TempDir(), "backup")
		out, err := os.Create(filepath.Join(t.TempDir(), "progress"))
		vtest.Must(t, err)
		defer out.Close()
		tool := backups.New(p.Client, out)
		vtest.Must(t, tool.Save(t.Context(), nil, dir))

		p.run("INSERT INTO d.t (ts, v) VALUES (@0, 3)", "ALTER TABLE d.p1 SET TAG site = 'east'")
		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{Overwrite: true}))
		p.CheckCells("SELECT old_value, old_text FROM change_log.d ORDER BY old_value, old_text", "NULL east NULL north 1 NULL 2 NULL 3 NULL")

		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{As: "copy"}))
		p.run("DROP DATABASE d PURGE")
		operator := backups.New(p.account("operator", "REPLICATE ON *.*"), out)
		p.run("ALTER USER operator CREATEDB 1", "CREATE DATABASE d")
		vtest.Must(t, operator.Restore(t.Context(), dir, backups.Selection{Merge: true}))
		p.CheckCells(listValues, "")

		p.run("DROP DATABASE d PURGE")
		vtest.Must(t, tool.Restore(t.Context(), dir, backups.Selection{}))
		p.CheckCells(listValues, "1 2")

		// In a new cluster, the restored database is the log, with its limits.
		rebuilt := &plant{Cluster: testhost.Start(t), start: p.start, times: p.times}
		vtest.Must(t, backups.New(rebuilt.Client, out).Restore(t.Context(), dir, backups.Selection{}))
		rebuilt.overwrite("d.p2")
		rebuilt.CheckCells("REVERT d.* WHERE true", "1")
		rebuilt.CheckCells(listValues, "1 2 2 1")
		testhost.CheckRejected(t, rebuilt.Client, "CREATE TABLE change_log.t (ts TIMESTAMP, v INT)", errcode.Denied, "only the cluster")
		if log, _ := rebuilt.Services(0).Cluster.View().ChangeLog(); log.Changes.DiskPercent != 50 || log.Options.KeepMinutes != 3650*24*60 {
			t.Errorf("the restored log has the options %s%s", log.Options, log.Changes)
		}
	})
}
