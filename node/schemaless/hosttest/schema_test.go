package hosttest

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestLinesAreKeptApart(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 2")
		checkPromQL := func(database, expression, want string) {
			t.Helper()
			checkPost(t, h, fmt.Sprintf("/prometheus/%s/api/v1/query?time=%d&query=%s", database, linesTime.Unix(), expression), "", 200, want)
		}
		for _, tc := range []struct{ lines, query, want string }{
			{"k a_b=1 @\nk a.b=2 @\nk _ts=3,_ts=4 @", "a_b, `a.b`, _ts__field FROM d.k", "1 2 4"},
			{"p_q v=1 @\np.q v=t @", "v FROM d.`p.q`", "true"},
			{"tank room=1 @\ntank,room=cellar,room_tag=x room=2 @", "room, room__tag FROM d.tank ORDER BY room", "1 NULL 2 cellar"},
			{"n f=0.5,i=1i @\nn f=2i,i=-3 @", "f, i FROM d.n", "2 -3"},
			{"a_b c=1 @\na b_c=2 @\nmetrics v=5 @", "v FROM d.metrics", "5"},
		} {
			for line := range strings.Lines(tc.lines) {
				checkLines(t, h, line, 0)
			}
			checkLines(t, h, tc.lines, 0)
			checkCells(t, c, "SELECT "+tc.query, tc.want)
		}
		checkLines(t, h, "n i=4 @\nn i=4.5 @", 1)
		checkCells(t, c, "SELECT i FROM d.n", "4")

		sample := remoteSeries(linesTime, math.Float64bits(4), "__name__", "a_b_c")
		checkPost(t, h, "/prometheus/v1/remote_write/d", sample, 204, "")
		checkPromQL("d", "sum(abs(a_b_c))", `"7"`)
		checkPromQL("d", "a_b_c{tbname='t_0cc175b9c0f1b6a831c399e269772661'}", `"2"`)
		checkPromQL("d", "tank_room{room='cellar'}", `"2"`)

		line := fmt.Sprint("metrics v=9 ", linesTime.UnixNano())
		checkPost(t, h, "/write?db=d&rp=hourly", line, 400, "retention policy not found")
		checkPost(t, h, "/api/v2/write?bucket=d/hourly", line, 400, "dropped=1")
		checkPost(t, h, "/write?db=D", line, 404, "database not found")
		checkPost(t, h, "/query", "q=CREATE+DATABASE+D", 200, "")
		checkPost(t, h, "/write?db=D&rp=autogen", line, 204, "")
		checkPromQL("D", "metrics_v", `"9"`)
		checkPromQL("d", "metrics_v", `"5"`)

		query(t, c, "CREATE DATABASE e VGROUPS 1")
		checkPost(t, h, "/prometheus/v1/remote_write/e", sample, 204, "")
		checkPost(t, h, "/write?db=e", line, 204, "")
		checkCells(t, c, "SELECT v FROM e.metrics__influx", "9")
	})
}

// A database that was restored at level 3 has the series "a.b" in a_b. Only that series stays there.
func TestLinesContinueInRestoredTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 1 RESTORED")
		query(t, c, "CREATE STABLE d.a_b (_ts TIMESTAMP, v DOUBLE) TAGS (_tag_null NCHAR(1))")
		query(t, c, "CREATE TABLE d.t_e32b629f658481c8aa169aa08acc0625 USING d.a_b TAGS (NULL)")
		checkLines(t, h, "a.b v=1 @\na.b,k=new v=2 @", 0)
		checkCells(t, c, "SELECT SUM(v) FROM d.a_b", "1")
		checkCells(t, c, "SELECT SUM(v) FROM d.`a.b`", "2")
	})
}

func TestNewNamesShareASchemaChange(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 2")
		checkLines(t, h, "pump v=1 @", 0)
		checkLines(t, h, formatLines(300, "m# v=1 @\npump,t#=1 f#=1 @"), 0)
		query(t, c, "DROP STABLE d.m0")
		h.AwaitLog("DROP STABLE")
		if n := h.CountLog("client change applied"); n > 20 { // a record lists 50 tables
			t.Errorf("900 new names took %d audit records", n)
		}
		h.Stop()
		programs.AwaitServing(t, h.Start())
		checkCells(t, c, "SELECT COUNT(*), COUNT(f299), COUNT(t299) FROM d.pump", "301 1 1")
		checkCells(t, c, "SELECT v FROM d.m299", "1")
	})
}

// A collector keeps sending a dropped tag, which is all that tells its series apart.
func TestDroppedTagReturns(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.Pair(t)
		query(t, c, "CREATE DATABASE d REPLICA 2 VGROUPS 2")
		const lines = "link,src=a,dst=a v=1 @\nlink,src=a,dst=b v=2 @\nlink,src=a v=3 @"
		const tags = "SELECT src, dst FROM d.link ORDER BY v"
		for _, h := range []*programs.Process{a, b} { // one of them forwards
			checkLines(t, h, lines, 0)
			for _, tag := range []string{"dst", "src"} {
				query(t, c, "ALTER STABLE d.link DROP TAG "+tag)
				programs.AwaitInSync(t, c)
				checkLines(t, h, lines, 0)
				checkCells(t, c, tags, "a a a b a NULL")
			}
		}

		child := query(t, c, "SELECT tbname FROM d.link WHERE dst = 'b'").Text(0, 0)
		query(t, c, "ALTER TABLE d."+child+" SET TAG dst = 'renamed'")
		checkLines(t, a, lines, 0)
		checkCells(t, c, tags, "a a a renamed a NULL")

		query(t, c, "ALTER STABLE d.link DROP TAG dst")
		query(t, c, "ALTER STABLE d.link ADD TAG dst NCHAR(16)")
		query(t, c, "INSERT INTO d."+child+" USING d.link (dst) TAGS ('forged') VALUES (NOW, 2)")
		checkCells(t, c, "SELECT COUNT(dst) FROM d.link", "0")
	})
}

func TestLinesReachSuperTableFromSQL(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 2")
		query(t, c, "CREATE STABLE d.pump (ts TIMESTAMP, bar DOUBLE) TAGS (site VARCHAR(4), hall NCHAR(4), line INT)")
		checkLines(t, h, "pump,site=quay,hall=é bar=1 @", 0)
		checkLines(t, h, "pump,site=éééé,new=x bar=2 @\npump,site=quay,hall=é bar=3 @", 0) // four characters, but eight bytes
		checkLines(t, h, "pump,site=mill bar=4 @\npump,line=1 bar=5 @", 1)
		checkCells(t, c, "SELECT bar, site, hall FROM d.pump ORDER BY bar", "2 éééé NULL 3 quay é 4 mill NULL")
	})
}

func TestRejectionNamesFirstLineAndRemedy(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 1")
		checkLines(t, h, `m,k=a n=1i,s="a",f=1 @`, 0)
		for lines, want := range map[string]string{
			"m f=1\nm,k=a f=t\nm f": `line 3: m: unable to parse`, // syntax is checked first
			"m f=1\nm,k=a f=t":      `line 2: m,k=a: m: `,
			"m n=1e300,f=1":         "MODIFY COLUMN n DOUBLE dropped=1",
			"m s=t":                 "if BOOL is right, run ALTER STABLE d.m RENAME COLUMN s s_old",
		} {
			checkPost(t, h, "/write?db=d", lines, 400, want)
		}
		for _, line := range []string{`m f="n/a"`, "m f=t", "m f=9007199254740993i"} { // the device is at fault
			if status, answer := apitest.Post(t, h, "/write?db=d", line); status != 400 || strings.Contains(answer, "ALTER") {
				t.Errorf("%s: got %d %s, want a rejection without a remedy", line, status, answer)
			}
		}
		checkPost(t, h, "/metrics", "", 200, `tnode_ingest_samples_total{outcome="stored",protocol="influx"} 3`+"\n")
	})
}

// Only the first invalid line is described, but all are counted, and the valid ones among them are stored.
func TestManyInvalidLines(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 1")
		invalid := map[string]string{
			"m,k=x":     `m,k=x: unable to parse: expected field=value`,
			"m,k=x v=x": `m,k=x: unable to parse: field \"v\" has an invalid value`,
			"m,k v=1":   `\"m,k\": unable to parse: expected tag=value, got \"k\"`,
		}
		const rounds = 100
		for first, reason := range invalid {
			lines := []byte(first)
			for i := range rounds {
				for line := range invalid {
					lines = fmt.Appendf(lines, "\n%s", line)
				}
				lines = fmt.Appendf(lines, "\nm,k=%d v=%[1]d %d", i, linesTime.UnixNano())
			}
			checkPost(t, h, "/write?db=d", string(lines), 400, fmt.Sprintf("line 1: %s dropped=%d\"", reason, 1+rounds*len(invalid)))
			if got := query(t, c, "SELECT COUNT(*) FROM d.m WHERE k = v").Data; fmt.Sprint(got[0][0]) != fmt.Sprint(rounds) {
				t.Errorf("got %v rows, want %d", got, rounds)
			}
		}
	})
}

// A restored database may have such names.
func TestLinesFindSpelledNames(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d VGROUPS 2")
		query(t, c, "CREATE STABLE d.a_dot_b (_ts TIMESTAMP, c_dot_d DOUBLE) TAGS (k_dot_l NCHAR(16))")
		checkLines(t, h, "a.b,k.l=old c.d=1,e.f=2 @", 0)
		query(t, c, "CREATE STABLE d.`a.b` (_ts TIMESTAMP, v DOUBLE) TAGS (`k.l` NCHAR(16))")
		checkLines(t, h, "a.b,k.l=old c.d=3 @\na.b,k.l=new v=4 @", 0)
		checkCells(t, c, "SELECT k_dot_l, c_dot_d, `e.f` FROM d.a_dot_b", "old 3 2")
		checkCells(t, c, "SELECT `k.l`, v FROM d.`a.b`", "new 4")
	})
}
