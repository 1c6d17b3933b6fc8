package requirements

import "testing"

// TestRefusals makes the sink reject one database for a missing privilege and another for a schema
// conflict. Both happen at the same time, because 30 refusals take 15 s.
func TestRefusals(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	for _, db := range []string{"plant", "ship"} {
		a.Create(t, db, "VGROUPS 1")
		b.Create(t, db, "VGROUPS 1")
	}
	b.Run(t, `CREATE USER mirror PASS 'it\'s a long one' SYSINFO 0`, "GRANT REPLICATE ON plant.* TO mirror", "GRANT REPLICATE ON ship.* TO mirror")
	a.pipe(t, 0, "start -i p --merge -t "+b.Peer+" --sink-user mirror --sink-password-file "+writeFile(t, a.Dir, "password", "it's a long one"))
	a.pipe(t, 0, "start -t "+b.Peer) // as root, which must not become the pipe's account
	b.Run(t, "REVOKE REPLICATE ON ship.* FROM mirror", "ALTER STABLE plant.meters ADD COLUMN level DOUBLE")
	a.Run(t, "ALTER STABLE plant.meters ADD COLUMN level INT")
	a.Write(t, "ship", 0, 100)
	a.Write(t, "plant", 0, 100)
	a.Run(t, "CREATE TABLE plant.notes (ts TIMESTAMP, v INT)", "INSERT INTO plant.notes VALUES (NOW, 1)")

	step(t, "the account needs the privilege", func(t *testing.T) {
		a.AwaitRows(t, "SHOW REPLICATION TASKS", "db_name=ship", "state=FAILED", "details=.*GRANT REPLICATE ON ship.*")
	})
	step(t, "stopped after 30 refusals", func(t *testing.T) {
		a.AwaitRows(t, showStreams, "db_name=ship", "state=ENABLED", "refusals=(1|2)?[1-9]/30")
		a.AwaitRows(t, showStreams, "db_name=ship", "state=STOPPED", "refusals=30/30")
		a.AwaitRows(t, showStreams, "db_name=plant", "state=ENABLED", "note=.*tables held back: 1.*")
		a.AwaitRows(t, "SHOW ALARMS", "code=PIPE_STOPPED")
		a.pipe(t, 0, "status").Want(t, 1, "status=stopped", "note=refused 30/30.*retries by itself.*")
	})
	step(t, "after a fix and a restart, the failed task runs again", func(t *testing.T) {
		b.Run(t, "GRANT REPLICATE ON ship.* TO mirror")
		a.pipe(t, 0, "restart p ship")
		converge(t, a, b, "ship", 100)
	})
	step(t, "a skipped task is listed, and replication continues", func(t *testing.T) {
		a.pipe(t, 1, "start -i p plant", "level INT", "level DOUBLE", "Pipe p is kept")
		task := a.pipe(t, 0, "status").Want(t, 1, "note=.*level INT.* at the source and .*level DOUBLE.* at the sink.*").Cell("task")
		a.pipe(t, 1, "skip p 99-1")
		a.pipe(t, 0, "skip p "+task)
		b.AwaitRows(t, "SELECT v FROM plant.notes", "v=1")
		settle(t, a)
		b.Show(t, "SELECT v FROM plant.meters").Want(t, 0)
		skip := a.Show(t, "SHOW REPLICATION SKIPS").Want(t, 1, "task="+task, "state=SKIPPED", "user=root")
		a.Show(t, skip.Cell("export")).Want(t, 100)
	})
	step(t, "the advice of check recovers the skipped rows", func(t *testing.T) {
		advice := a.pipe(t, 1, "check --fix", "SKIPPED").Want(t, 1, "subject=table plant.meters", "at=.*"+b.HTTP)
		a.Show(t, showStreams).Want(t, 2, "status=RUNNING") // a resync would have hit the conflict
		b.Run(t, advice.Cell("statement"))
		a.Run(t, "ALTER STABLE plant.meters ADD COLUMN level_2 DOUBLE") // there is no reverse pipe
		settle(t, a)
		a.pipe(t, 0, "check --fix", "REPAIR PIPE p", "SKIPPED").Want(t, 1, "subject=rows of plant", "verdict=equal", "description=101 rows.*")
		a.pipe(t, 0, "remove p --force")
		a.Show(t, "SHOW REPLICATION SKIPS").Want(t, 1)
	})
}
