package hosttest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Series expire on both replicas and return through both hosts, whose caches still list them.
func TestSeriesExpire(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		pair := testhost.StartPair(t, "dropGrace 0s")
		c := pair.Client
		const handMade = "t_0123456789abcdef0123456789abcdef"
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2 DURATION 1h KEEP 10d")
		query(t, c, "CREATE STABLE d.declared (ts TIMESTAMP, v DOUBLE) TAGS (k NCHAR(8), unused INT)")
		query(t, c, "CREATE TABLE d."+handMade+" USING d.declared TAGS ('a', NULL)")
		old := time.Now().Add(-48 * time.Hour)
		lines := formatLines(10, fmt.Sprintf("oven,batch.no=# v=1 %d\ndeclared,k=# v=1 %[1]d", old.UnixNano()))
		for _, h := range pair.Hosts {
			checkLines(t, h, lines, 0)
			checkPost(t, h, "/prometheus/v1/remote_write/d", remoteSeries(old, 0, "a", "1"), 204, "")
		}
		query(t, c, "CREATE TABLE d.spare USING d.oven TAGS ('x')")
		query(t, c, "ALTER DATABASE d KEEP 1d")
		await(t, "the series expire", func() bool { return len(query(t, c, "SHOW d.TABLES").Data) <= 2 })
		checkCells(t, c, "SELECT table_name FROM information_schema.ins_tables WHERE db_name = 'd' ORDER BY table_name", "spare "+handMade)
		checkCells(t, c, "SHOW d.DROPPED TABLES", "")
		for i, h := range pair.Hosts {
			checkLines(t, h, fmt.Sprintf("declared,k=%d v=2", i), 0)
		}
		checkCells(t, c, "SELECT k, v FROM d.declared ORDER BY k", "0 2 1 2")

		bubble.Step(t, "TTL", func(t *testing.T) {
			query(t, c, "CREATE DATABASE e REPLICA 2 VGROUPS 1") // one of the hosts forwards
			query(t, c, "CREATE STABLE e.s (ts TIMESTAMP, v INT) TAGS (k INT)")
			for i, h := range pair.Hosts {
				query(t, programs.Dial(t, h), fmt.Sprintf("INSERT INTO e.a%d USING e.s TAGS (1) TTL 1 VALUES (NOW, 1) e.b%[1]d USING e.s TAGS (1) VALUES (NOW, 1)", i))
			}
			query(t, c, "CREATE TABLE e.c USING e.s TAGS (1) TTL 2 e.d USING e.s TAGS (1)")
			query(t, c, "ALTER TABLE e.d TTL 3")
			query(t, c, "CREATE TABLE e.e (ts TIMESTAMP, v INT) TTL 4")
			checkCells(t, c, "SELECT `ttl` FROM information_schema.ins_tables WHERE db_name = 'e' ORDER BY table_name", "1 1 0 0 2 3 4")
			checkPost(t, pair.Hosts[0], "/rest/sql", "SHOW CREATE TABLE e.c", 200, "TAGS (1) TTL 2")
		})
	})
}

func TestKnownSeriesAtCatalogLimit(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		pair := testhost.StartPair(t, "catalogMemory 1MiB")
		c, first := pair.Client, pair.Hosts[0]
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
		checkLines(t, first, formatLines(20, "tank,n=# v=0 @"), 0)
		const offered = 2000
		for before, stored := int64(-1), int64(0); stored > before; { // until the catalog is full
			before = stored
			status, answer, err := apitest.SendLines(first, formatLines(offered, "oven,batch=# v=1 @"))
			stored, _ = query(t, c, "SELECT COUNT(*) FROM d.oven").Int(0, 0)
			if status != http.StatusBadRequest || !strings.Contains(answer, fmt.Sprintf(`dropped=%d"`, offered-stored)) {
				t.Fatalf("got %d %s, %v with %d series stored", status, answer, err, stored)
			}
		}
		newFields := strings.ReplaceAll(formatLines(20, "f#=1,"), "\n", "")
		for i, h := range pair.Hosts { // the second host has no series in its cache
			known := formatLines(20, fmt.Sprintf("tank,n=# v=%d @", i+1))
			checkLines(t, h, "oven,batch=another v=1 @\nkiln v=1 @\n"+known+"tank,n=0 "+newFields+fmt.Sprintf("v=%d @", i+1), 3)
			checkCells(t, c, fmt.Sprint("SELECT COUNT(*) FROM d.tank WHERE v = ", i+1), "20")
		}
	})
}
