package hosttest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
)

// wantListed compares the first words of each row of a statement's result.
func (h *testHost) wantListed(t *testing.T, statement string, words int, want string) {
	t.Helper()
	var got []string
	for _, row := range h.mustRun(t, statement) {
		got = append(got, strings.Fields(row)[:words]...)
	}
	if strings.Join(got, " ") != want {
		t.Errorf("%s: got %v, want %s", statement, got, want)
	}
}

func TestShowListsEachObjectOnce(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.mustRun(t, "DELETE FROM tank; DELETE FROM st WHERE ts < NOW - 1h; DELETE FROM st")
		second := l.newestDelete(t)
		l.mustRun(t, "DELETE FROM t")
		l.wantListed(t, "SHOW DELETES", 1, "tank st st t")
		l.mustRun(t, "UNDELETE FROM st ID "+second+"; PURGE DELETE FROM tank")
		l.wantListed(t, "SHOW DELETES", 1, "st t")
		l.mustRun(t, "DROP TABLE w, tank; DROP STABLE st")
		l.wantListed(t, "SHOW DROPPED TABLES", 2, "st super tank table w table")
	})
}

func TestTwoDroppedDatabasesNeedAnID(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		UNDROP DATABASE e => 0x0388
		DROP DATABASE d
		CREATE DATABASE d VGROUPS 1
		DROP DATABASE d
		PURGE DATABASE d => 0x0118 2 dropped objects have that name`)
		_, err := l.run("PURGE DATABASE d")
		_, newest, _ := strings.Cut(fmt.Sprint(err), "run: ")
		l.mustRun(t, newest)
		l.script(t, `
		UNDROP DATABASE d
		SELECT SUM(v) FROM st => 18`)
	})
}

func TestUndeleteNamesWhatIsMissing(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		INSERT INTO t VALUES (NOW - 20d, 100)
		DELETE FROM st => 5
		DROP TABLE w
		UNDELETE FROM st => 0x0118 3 rows were restored: some child tables are in the trash: UNDROP them. To repeat
		UNDROP TABLE w
		UNDELETE FROM st
		DELETE FROM t
		ALTER DATABASE d KEEP 10d
		UNDELETE FROM t => 0x0118 restored: some rows are older than KEEP: make it longer, or correct the clock. To repeat`)
		l.diskFull = true
		l.script(t, "UNDELETE FROM t => 0x0118 0 rows were restored: the disk of dnode 1 is nearly full")
	})
}

func TestUndeleteNoticesPurge(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newGateway(t)
		l.mustRun(t, "DELETE FROM tank")
		lists := 2 * 2 // the gateway asks each vgroup twice
		l.onForward = func(_ context.Context, method string) error {
			if method != methodDeletes {
				return nil
			}
			if lists--; lists < 0 {
				l.onForward = nil
				l.mustRun(t, "PURGE DELETE FROM tank")
			}
			return nil
		}
		l.script(t, "UNDELETE FROM tank => 0x0118 restored: some rows may have been purged")
	})
}

func TestMergeOfChildFollowsItsSuperTable(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		DROP TABLE t
		DROP STABLE st
		UNDROP TABLE t => 0x0362 UNDROP the super table first
		CREATE TABLE st (ts TIMESTAMP, v INT)
		UNDROP STABLE st => 0x0603
		DROP TABLE st
		CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (site VARCHAR(4), line INT)
		UNDROP TABLE t => 2
		SELECT SUM(v) FROM st => 7`)
	})
}

// A merge of a database reports the super tables and streams that it cannot bring back.
func TestMergeDatabaseReportsTheRest(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		const stream = "CREATE STREAM s INTO h.r AS SELECT _wstart, SUM(v) total FROM d.st PARTITION BY tbname INTERVAL(1h)"
		l.script(t, `
		CREATE DATABASE h VGROUPS 1
		CREATE STABLE unused (ts TIMESTAMP, v INT) TAGS (n INT)
		`+stream+`
		DROP DATABASE d
		CREATE DATABASE d VGROUPS 1
		CREATE TABLE unused (ts TIMESTAMP, v INT)
		UNDROP DATABASE d => 0x03D3 d.unused
		DROP TABLE unused
		UNDROP DATABASE d => 0x0118 but not its streams: run CREATE STREAM
		SELECT COUNT(*) FROM unused => 0
		`+stream+`
		UNDROP DATABASE d => 6`)
	})
}

func TestMergeDatabaseExposesNoRows(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.script(t, `
		CREATE DATABASE e VGROUPS 1
		GRANT READ ON d.st TO joe
		ALTER DATABASE d REPLICATE 0
		DROP DATABASE d
		CREATE DATABASE d VGROUPS 1
		GRANT READ ON e.* TO joe
		GRANT INSERT ON d.* TO joe
		UNDROP DATABASE d => 6
		UNDROP DATABASE d => 6
		CREATE PIPE p WITH SINK ('sink.node-urls'='127.0.0.1:1')
		UNDROP DATABASE d => 0x0381 REPLICATE 0`)
	})
}

func TestMergeStopsIfItsDatabaseIsReplaced(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		l := newHost(t)
		l.mustRun(t, "DROP DATABASE d; CREATE DATABASE d VGROUPS 1")
		l.onForward = func(_ context.Context, method string) error {
			if method == rpc.MethodReadTrash {
				l.onForward = nil
				l.mustRun(t, "DROP DATABASE d; CREATE DATABASE d VGROUPS 1")
			}
			return nil
		}
		l.script(t, "UNDROP DATABASE d => 0x03D3 dropped during the merge")
	})
}
