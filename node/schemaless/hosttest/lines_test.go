package hosttest

import (
	"fmt"
	"math"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestLineProtocol(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, c := testhost.Single(t, "maxFutureTime 24")
		create := "/query?q=" + url.QueryEscape(`CREATE DATABASE "d"`)
		checkPost(t, a, "/write?db=d", "m v=1", 404, "database not found")
		checkPost(t, a, "/api/v2/write?bucket=d", "m v=1", 404, "database not found")
		checkPost(t, a, create, "", 200, `{"results":[{"statement_id":0}]}`)
		checkPost(t, a, "/influxdb/v1/query", "q=show+databases", 200, `[["d"]]`)

		bubble.Step(t, "mapping", func(t *testing.T) {
			long := strings.Repeat("k", 200)
			for _, tc := range []struct{ lines, query, want string }{
				{`st,t2=4,t1=3,t3=t3 a=1i8,b=2u,c=t,d=L"é",e=.5f32,f="" @`, "tbname, a, b, c, d, e, LENGTH(f) FROM d.st", "t_5674733529a38572948e6d500eacb850 1 2 true é 0.5 0"},
				{"r,x=1,y=2 a=1,b=1 @\nr,y=2,x=1 b=2,c=2 @\nr a=9 @\nr,x=1,y=2 a=3,b=3 @\nr,x=1,y=2 a=4 @", "a, b, c FROM d.r WHERE x = '1'", "4 3 2"},
				{"r,x=1,y=2 b=5 @", "a, b, c FROM d.r WHERE x = '1'", "4 5 2"},
				{"R a=\"other\" @", "a, _tag_null FROM d.`R`", "other NULL"},
				{"s,a=1,b=2 v=1 @\ns,a=1\\,b\\=2 v=1 @\ns,a.b=1 v=1 @\ns,a_b=1 v=1 @\ns," + long + "1=1 v=1 @\ns," + long + "2=1 v=1 @", "COUNT(*) FROM d.s", "6"},
				{"a.b,x=tag x=1,select=2,tbname=3,_tag_null=4 @\n" + long + " v=1 @", "x, x__field, `select` FROM d.`a.b`", "tag 1 2"},
			} {
				checkLines(t, a, tc.lines+"\n", 0)
				checkLines(t, a, tc.lines, 0) // the series are now known
				checkCells(t, c, "SELECT "+tc.query, tc.want)
			}
		})
		bubble.Step(t, "bad lines keep their neighbours", func(t *testing.T) {
			query(t, c, "CREATE TABLE d.plain (ts TIMESTAMP, v DOUBLE)")
			query(t, c, "CREATE TABLE d.t_0cc175b9c0f1b6a831c399e269772661 (ts TIMESTAMP, v DOUBLE)") // the child of "a"
			bad := []string{
				"n", `n s="open`, "n v=NaN", "n v=9007199254740993i", `n v="1"`, ",k=1 v=1", "n,k=1,k=2 v=1", "n,k=\xff v=1",
				"n v=1 1", "n v=1 9000000000000000000", "plain v=1", "a v=1", "n," + formatList(1025, "t#=1") + " v=1", "n " + formatList(4096, "c#=1"),
				"n,k=" + strings.Repeat("x", 17_000) + " v=1", `n s="` + strings.Repeat("x", 66_000) + `"`,
			}
			for i, line := range bad {
				checkLines(t, a, fmt.Sprintf("n,k=a%d v=1 @\n%s\nn,k=b%d v=1 @", i, line, i), 1)
			}
			checkLines(t, a, strings.Join(bad, "\n")+"\nn,k=last v=1 @", len(bad))
			checkLines(t, a, formatLines(100, "n,k=# v=1 #\nn,k=# v=t"), 200)
			checkCells(t, c, "SELECT COUNT(*) FROM d.n", fmt.Sprint(2*len(bad)+1))
			checkLines(t, a, "expired v=1 1", 1)
			checkCells(t, c, "SHOW d.STABLES LIKE 'expired'", "")
			checkPost(t, a, "/write?db=d&precision=h", "\nn v=1 9000000000", 400, "partial write: line 2: n: timestamp")
		})
		bubble.Step(t, "a bad field keeps its line", func(t *testing.T) {
			checkLines(t, a, `cell n=7i8,s="old" @`, 0)
			long := `"` + strings.Repeat("x", 66_000) + `"`
			for i, bad := range []string{
				"n=1.5", "n=128i", "n=128i8", "n=-1u", "n=99999999999999999999i", "n=NaN", "n=-inf", "n=1e999", "n=t", `n="off"`, "s=1",
				"s=" + long, "unborn=" + long, `s="` + strings.Repeat("x", 300_000) + `"`, "n=NaN,s=1",
			} {
				checkLines(t, a, fmt.Sprintf("cell v=0 @\ncell v=%di,%s,new%[1]d=t @", i+1, bad), 1)
				checkCells(t, c, fmt.Sprintf("SELECT n, s, v, new%d FROM d.cell", i+1), fmt.Sprintf("7 old %d true", i+1))
			}
			checkLines(t, a, "first,k=1 s="+long+",v=1 @", 1)
			checkCells(t, c, "SELECT k, v FROM d.`first`", "1 1")
		})
		bubble.Step(t, "the first value is an integer", func(t *testing.T) {
			const remedy = "ALTER STABLE d.pump MODIFY COLUMN flow DOUBLE"
			checkLines(t, a, "pump,n=1 flow=3i,temp=1 @", 0)
			checkPost(t, a, "/write?db=d", "pump,n=2 flow=1.5,temp=2", 400, remedy)
			query(t, c, remedy)
			checkLines(t, a, "pump,n=3 flow=1.5,temp=3 @\npump,n=4 flow=2i,temp=4 @", 0)
			checkCells(t, c, "SELECT flow FROM d.pump ORDER BY temp", "3 NULL 1.5 2")
		})
		bubble.Step(t, "the first value is a text", func(t *testing.T) {
			const remedy = "ALTER STABLE d.silo RENAME COLUMN depth depth_old"
			checkLines(t, a, `silo,n=1 depth="n/a" @`, 0)
			checkPost(t, a, "/write?db=d", "silo,n=2 depth=1.5", 400, remedy)
			query(t, c, remedy)
			checkLines(t, a, "silo,n=2 depth=1.5 @", 0)
			checkCells(t, c, "SELECT depth, depth_old FROM d.silo ORDER BY n", "NULL n/a 1.5 NULL")
		})
		bubble.Step(t, "known series after changes", func(t *testing.T) {
			for i, change := range []string{
				"DROP TABLE d.t_5674733529a38572948e6d500eacb850", "ALTER STABLE d.st DROP COLUMN b", "ALTER STABLE d.st RENAME COLUMN _ts ts",
				"DROP STABLE d.st", "ALTER DATABASE d VGROUPS 4",
			} {
				query(t, c, change)
				checkLines(t, a, fmt.Sprintf("st,t2=4,t1=3,t3=t3 b=%du @", i), 0)
				checkCells(t, c, "SELECT t1, b FROM d.st", fmt.Sprint("3 ", i))
			}
		})
		bubble.Step(t, "a read-only database loses no batch", func(t *testing.T) {
			checkPost(t, a, "/rest/sql", "ALTER DATABASE d READONLY 1", 200, `"code":0`)
			defer checkPost(t, a, "/rest/sql", "ALTER DATABASE d READONLY 0", 200, `"code":0`)
			checkPost(t, a, "/write?db=d", "st b=1u", 503, "read-only")
		})
		bubble.Step(t, "rights", func(t *testing.T) {
			const login = "&u=agent&p=something"
			query(t, c, "CREATE USER agent PASS 'something'")
			query(t, c, "GRANT WRITE ON d.st TO agent")
			checkPost(t, a, create+login, "", 200, "")
			checkPost(t, a, "/write?db=d"+login, "st,t1=new b=1u", 204, "")
			checkPost(t, a, "/write?db=d"+login, "st added=1", 403, "")
			checkPost(t, a, "/write?db=d"+login, "n,k=last v=1", 403, "")
			query(t, c, "GRANT WRITE ON d.* TO agent")
			checkPost(t, a, "/write?db=d"+login, "st added=1", 204, "")
			await(t, "the refusal and the change are audited", func() bool { return a.CountLog("ADD COLUMN added") >= 2 })
		})
	})
}

func TestRemoteWrite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const path, stale = "/prometheus/v1/remote_write/d", 0x7ff0000000000002
		h, c := testhost.Single(t)
		one, at := math.Float64bits(1), linesTime
		checkPost(t, h, path, "", 404, "database not found")
		checkPost(t, h, path+".x", "", 400, "name of a database")
		query(t, c, "CREATE DATABASE d PRECISION 'us'")
		checkPost(t, h, path, "\x1a\x00", 204, "") // only metadata
		checkPost(t, h, path, remoteSeries(at, one, "a", "1", "b", "2")+remoteSeries(at, stale, "b", "2", "a", "1", "c", "")+remoteSeries(at, stale, "a", "1,b=2"), 204, "")
		bad := remoteSeries(at, one) + remoteSeries(time.Unix(0, 0), one, "a", "old") + remoteSeries(at, one, "a", strings.Repeat("x", 17_000))
		checkPost(t, h, path, bad+remoteSeries(at, one, "a", "1,b=2")+"\x0a\x7f", 400, "dropped=4")
		checkCells(t, c, fmt.Sprintf("SELECT v, bits FROM d.metrics WHERE ts = %d ORDER BY v", at.UnixMicro()), fmt.Sprint("NULL ", stale, " 1 NULL"))
		for outcome, count := range map[string]int{"stored": 4, "rejected": 4, "dropped": 0} {
			checkPost(t, h, "/metrics", "", 200, fmt.Sprintf(`tnode_ingest_samples_total{outcome=%q,protocol="remote_write"} %d`, outcome, count))
		}
	})
}

// A body that can never fit into memory must not be retried forever.
func TestBatchBeyondMemory(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t, "statementMemory 64MiB")
		query(t, c, "CREATE DATABASE d")
		checkPost(t, h, "/write?db=d", strings.Repeat("#", 7<<20), 204, "")
		checkPost(t, h, "/write?db=d", strings.Repeat("#", 9<<20), 413, "")
	})
}

func TestKeyNamedTbname(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		query(t, c, "CREATE DATABASE d")
		query(t, c, "CREATE STABLE d.declared (ts TIMESTAMP, `tbname` INT) TAGS (k INT)")
		checkLines(t, h, "c,k=1 v=3 @\nc,tbname=z v=4 @\nf tbname=1 @", 0)
		checkPost(t, h, fmt.Sprint("/prometheus/d/api/v1/query?query=sum(c_v)&time=", linesTime.Unix()), "", 200, `"7"`)
		checkPost(t, h, "/prometheus/d/api/v1/label/__name__/values", "", 200, `["c_v","f_tbname_"]`)
	})
}
