package e2e

import (
	"strings"
	"testing"
)

func TestDatabaseOptionsSurviveShowCreateAndRestore(t *testing.T) {
	t.Parallel()
	_, a, _, c := startPair(t)
	show := func(name string) string { return query(t, c, "SHOW CREATE DATABASE "+name).Text(0, 1) }
	query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 1 STRICT 'off'")
	altered := []string{"DEGRADE NEVER", "READONLY 1", "REPLICATE 0", "KEEP 20d", "WAL_RETENTION_SIZE 7"}
	for _, option := range altered {
		query(t, c, "ALTER DATABASE d "+option)
	}
	query(t, c, strings.Replace(show("d"), "`d`", "shown", 1))
	for _, option := range append(altered, "STRICT 'off'") {
		if got := show("shown"); !strings.Contains(got, option) {
			t.Errorf("%s lacks %s", got, option)
		}
	}

	dir := t.TempDir()
	mustRunTnode(t, "backup", "-h", a.HTTP, "-d", "d", dir)
	mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", dir)
	if got := show("e"); !strings.Contains(got, "DEGRADE NEVER") {
		t.Errorf("the restore has lost DEGRADE: %s", got)
	}
	if out := mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "f", "--replica", "1", dir); !strings.Contains(out, "ALTER DATABASE f DEGRADE NEVER") {
		t.Errorf("a restore with one replica does not report the loss of DEGRADE:\n%s", out)
	}
	query(t, c, "ALTER DATABASE e DEGRADE DEFAULT") // as after an interrupted restore
	if out := mustRunTnode(t, "restore", "-h", a.HTTP, "--as", "e", "--merge", dir); !strings.Contains(out, "ALTER DATABASE e DEGRADE NEVER") {
		t.Errorf("a resumed restore does not report the loss of DEGRADE:\n%s", out)
	}
	checkRejected(t, c, "CREATE DATABASE g REPLICA 1 DEGRADE 15s", 0x03B7, "REPLICA 2")
}
