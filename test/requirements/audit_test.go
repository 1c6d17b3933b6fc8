package requirements

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// Changes made by a pipe or a restore appear in the audit log, with the account and the address.
func TestPipeAndRestoreAreAudited(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "d", "VGROUPS 2")
	a.Write(t, "d", 0, 8)
	backup := a.backUp(t)
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	a.Run(t, "DROP TABLE d.m3", "CREATE TABLE d.plain (ts TIMESTAMP, v INT)")
	tnode(t, 0, "restore -h "+b.HTTP+" --as copy "+backup)
	by := `msg="client change applied" user=` + a.Show(t, "SHOW PIPES").Cell("sink_user") + " from=127.0.0.1 "
	for _, line := range []string{
		by + `statement="pipe: create database`,
		by + `statement="pipe: define" objects=d.meters`,
		by + `statement="pipe: define" objects=d.plain`,
		by + `statement="pipe: drop" objects=d.m3`,
		`user=root from=127.0.0.1 statement="restore --merge into copy"`,
	} {
		programs.Await(t, "the sink logs "+line, func() bool { return b.CountLog(line) > 0 })
	}
	if n := b.CountLog("objects=d.m1"); n > 0 {
		t.Errorf("a child table that was only created is in the log %d times", n)
	}
}
