package requirements

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// backUp takes a backup and returns its directory.
func (s *site) backUp(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "backup")
	tnode(t, 0, "backup -h "+s.HTTP+" "+dir)
	return dir
}

// TestRestoreOverHealthyClusterIsRefused loses a database on one of two joined clusters,
// and follows the advice of the refusal.
func TestRestoreOverHealthyClusterIsRefused(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 1")
	a.Write(t, "d", 0, 8)
	a.pipe(t, 0, "start --both -i p -t "+b.Peer)
	backup := a.backUp(t)
	b.Run(t, "ALTER DATABASE d SCHEMA OWNER LOCAL", "ALTER TABLE d.m0 SET TAG k = 99", "ALTER STABLE d.meters RENAME COLUMN v litres")
	settle(t, a, b)
	a.Run(t, "DROP DATABASE d")

	for _, option := range []string{"", "--merge", "--overwrite"} {
		tnode(t, 1, fmt.Sprint("restore -h ", a.HTTP, " ", option, " ", backup), "pipe p would replicate", "CREATE DATABASE d ", "tnode pipe start -f")
	}
	a.Show(t, "SHOW DATABASES").Want(t, 1).Want(t, 1, "name=change_log") // of the delivered tag
	tnode(t, 0, "restore -h "+a.HTTP+" --as old "+backup)
	a.Run(t, "CREATE DATABASE d VGROUPS 1")
	b.pipe(t, 0, "start -t "+a.Peer+" d")
	converge(t, a, b, "d", 8)

	// The backup has the old column name, which comes back beside the new one.
	tnode(t, 0, "restore -h "+a.HTTP+" --merge "+backup, "Schema changed: ALTER STABLE d.meters ADD COLUMN v")
	settle(t, a, b)
	for _, s := range []*site{a, b} {
		s.Show(t, "SELECT k FROM d.m0").Want(t, 1, "k=99")
		s.Show(t, "SELECT ts FROM d.meters WHERE v = litres").Want(t, 8)
	}
}

// TestPipedNameWithComma checks that no tool takes one database for two.
func TestPipedNameWithComma(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Run(t, "CREATE DATABASE `hall,east` VGROUPS 1")
	b.Run(t, "CREATE DATABASE hall VGROUPS 1")
	backup := a.backUp(t)
	tnode(t, 0, "restore --merge -h "+a.HTTP+" "+backup)
	a.pipe(t, 0, "start -i p -t "+b.Peer+" hall,east")
	a.Run(t, "DROP DATABASE `hall,east`")
	tnode(t, 1, "restore -h "+a.HTTP+" "+backup, "pipe p would replicate")
	if _, err := programs.Dial(t, a.Process).Exec(t.Context(), "CREATE DATABASE `hall,east` RESTORED"); err == nil {
		t.Error("the server leaves the check to tnode restore")
	}

	a.Run(t, "CREATE DATABASE other VGROUPS 1")
	a.pipe(t, 0, "start -i p -t "+b.Peer+" other")
	b.Show(t, "SHOW GRANTS").Want(t, 0, "db_name=hall")
}

// TestRestoredSourceIsRefusedByItsStandby loses a source, restores its backup on a new
// cluster and joins that to the old standby. Each database follows one remedy.
func TestRestoredSourceIsRefusedByItsStandby(t *testing.T) {
	t.Parallel()
	a, standby := twoSites(t)
	databases := []string{"resync", "wins"}
	for _, db := range databases {
		a.Create(t, db, "VGROUPS 2")
		a.Write(t, db, 0, 80)
	}
	backup := a.backUp(t)
	for _, db := range databases {
		a.Run(t, "ALTER TABLE "+db+".m1 SET TAG k = 99", "DELETE FROM "+db+".m0")
	}
	a.pipe(t, 0, "start -i p -t "+standby.Peer)
	settle(t, a)
	a.Stop()

	c := startSite(t)
	tnode(t, 0, "restore -h "+c.HTTP+" "+backup)
	c.pipe(t, 1, "start -i p -t "+standby.Peer, "restored from a backup", "pipes#restored-databases", "REPLICATE 1")
	for _, db := range databases {
		standby.AwaitCount(t, db, 70)
		standby.Show(t, "SELECT DISTINCT k FROM "+db+".m1").Want(t, 1, "k=99")
	}

	c.Run(t, "ALTER DATABASE wins REPLICATE 1", "DROP DATABASE resync", "CREATE DATABASE resync")
	standby.pipe(t, 0, "start -t "+c.Peer+" resync")
	c.pipe(t, 0, "start -i p --merge wins")
	converge(t, c, standby, "wins", 80)
	converge(t, c, standby, "resync", 70)
	c.Show(t, "SELECT DISTINCT k FROM resync.m1").Want(t, 1, "k=99")
}

// TestRestoredSourceFillsEmptySink checks that the restore mark does not stop pipes to a
// sink that lacked the database, or the pipe back.
func TestRestoredSourceFillsEmptySink(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Write(t, "d", 0, 8)
	backup := a.backUp(t)
	a.Run(t, "DROP DATABASE d")
	tnode(t, 0, "restore -h "+a.HTTP+" "+backup)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	converge(t, a, b, "d", 8)

	a.Run(t, "DROP PIPE p")
	for _, s := range []*site{a, b} {
		s.Stop()
		s.Boot(t)
	}
	a.Write(t, "d", 8, 16)
	b.Write(t, "d", 16, 24)
	a.pipe(t, 0, "start --both -i p -t "+b.Peer)
	converge(t, a, b, "d", 24)
}

// outdatedBackup fills database d with 80 rows, backs it up, and then deletes 10 of them.
func (s *site) outdatedBackup(t *testing.T) string {
	t.Helper()
	s.Create(t, "d", "VGROUPS 2")
	s.Write(t, "d", 0, 80)
	backup := s.backUp(t)
	s.Run(t, "DELETE FROM d.m0")
	return backup
}

// TestRestoreMarkIgnoresClocks restores while the clock is a day behind, so that the
// restored database seems older than that of the standby.
func TestRestoreMarkIgnoresClocks(t *testing.T) {
	t.Parallel()
	a, standby := twoProcesses(t)
	backup := standby.outdatedBackup(t)
	a.kill()
	a.SetClock(-24 * time.Hour)
	a.Boot(t)
	tnode(t, 0, "restore -h "+a.HTTP+" "+backup)
	a.kill()
	a.SetClock(0)
	a.Boot(t)
	a.pipe(t, 1, "start -i p -t "+standby.Peer, "restored from a backup at the source")
	standby.AwaitCount(t, "d", 70)
}

// TestRestoreMarkIsInherited ships a restored database through an empty cluster, whose
// pipe to the old standby is already running.
func TestRestoreMarkIsInherited(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	standby := startSite(t)
	tnode(t, 0, "restore -h "+a.HTTP+" "+standby.outdatedBackup(t))
	b.Run(t, "CREATE DATABASE d")
	b.pipe(t, 0, "start -i onward --merge -t "+standby.Peer)
	a.pipe(t, 0, "start -i p --merge -t "+b.Peer)
	b.AwaitCount(t, "d", 80)
	b.pipe(t, 1, "start -i onward", "restored from a backup at the source")
	standby.AwaitCount(t, "d", 70)
}

// TestRestoredSinkIsRefused seeds a standby from a backup, and follows the advice of the refusal.
func TestRestoredSinkIsRefused(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	tnode(t, 0, "restore -h "+b.HTTP+" "+a.outdatedBackup(t))
	a.pipe(t, 1, "start -i p -t "+b.Peer, "restored from a backup at the sink")
	b.Run(t, "DROP DATABASE d", "CREATE DATABASE d")
	a.pipe(t, 0, "start --merge -t "+b.Peer+" d")
	converge(t, a, b, "d", 70)
}

// TestRestoreMarkAllowsFailback clears the mark on one of two clusters that share it.
// Pipes in both directions must still run.
func TestRestoreMarkAllowsFailback(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	backup := a.outdatedBackup(t)
	a.Run(t, "DROP DATABASE d")
	tnode(t, 0, "restore -h "+a.HTTP+" "+backup)
	b.Run(t, "CREATE DATABASE d")
	b.pipe(t, 0, "start --both -i p -t "+a.Peer) // the empty side starts the handshake
	converge(t, a, b, "d", 80)

	b.Run(t, "DROP PIPE p")
	a.Run(t, "ALTER DATABASE d REPLICATE 0", "ALTER DATABASE d REPLICATE 1")
	a.Write(t, "d", 80, 88)
	b.Write(t, "d", 88, 96)
	b.pipe(t, 0, "start -i back -t "+a.Peer)
	converge(t, a, b, "d", 96)
}

// TestRestoredRowsReachBothClusters restores after a wrong statement has been shipped,
// while replication is paused or after it was.
func TestRestoredRowsReachBothClusters(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		direction, harm string
		paused          bool // during the restore
	}{
		"two-way DROP":   {"--both", "DROP TABLE d.m0", true},
		"one-way DROP":   {"", "DROP TABLE d.m0", true},
		"one-way DELETE": {"", "DELETE FROM d.m0", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := twoSites(t)
			a.Create(t, "d", "VGROUPS 1")
			a.Write(t, "d", 0, 80)
			backup := a.backUp(t)
			a.pipe(t, 0, "start -i p -t "+b.Peer+" "+c.direction)
			a.Run(t, c.harm)
			b.AwaitCount(t, "d", 70)
			a.Run(t, "ALTER DATABASE d REPLICATE 0")
			if !c.paused {
				a.Run(t, "ALTER DATABASE d REPLICATE 1")
			}
			tnode(t, 0, "restore --merge -h "+a.HTTP+" "+backup)
			a.Run(t, "ALTER DATABASE d REPLICATE 1")
			a.pipe(t, 0, "restart "+c.direction)
			converge(t, a, b, "d", 80)
		})
	}
}

// TestOverwriteRestoresTags follows "After a wrong SET TAG or DROP TAG" in docs/guides/repair/restore.md#restore-a-backup.
func TestOverwriteRestoresTags(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Run(t, "ALTER STABLE d.meters ADD TAG hall INT")
	a.Write(t, "d", 0, 8)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	backup := a.backUp(t)
	a.Run(t, "ALTER STABLE d.meters DROP TAG k", "ALTER STABLE d.meters ADD TAG k INT", "ALTER TABLE d.m3 SET TAG hall = 99",
		fmt.Sprintf("INSERT INTO d.m3 VALUES (%d, 42)", yesterday+3))
	const m3 = "SELECT k, hall IS NULL AS unset, v FROM d.m3"

	tnode(t, 0, "restore -h "+a.HTTP+" --merge "+backup)
	a.Show(t, m3).Want(t, 1, "unset=false", "v=42")
	tnode(t, 0, "restore -h "+a.HTTP+" --database d --table meters --overwrite --to 1971-01-01 "+backup)
	a.Show(t, m3).Want(t, 1, "k=3", "unset=true", "v=42")
	converge(t, a, b, "d", 8)
}
