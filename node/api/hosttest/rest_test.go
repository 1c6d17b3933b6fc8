package hosttest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// TestREST sends the requests of existing REST clients to one host.
func TestREST(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, _ := testhost.Single(t)
		for _, c := range []struct{ path, statement, want string }{
			{"/rest/sql", "create database plant precision 'ms'", `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[0]],"rows":1}`},
			{"/rest/sql", "create database plant", `{"code":897,`},
			{"/rest/sql", "create database if not exists plant", `{"code":0,`},
			{"/rest/sql/newdb", "create database newdb vgroups 1", `{"code":0,`},
			{"/rest/sql", "use plant", `{"code":0,`},
			{"/rest/sql", "use nosuch", `{"code":904,`},
			{"/rest/sql/plant", "create table t (ts timestamp, temp double, ok bool, site binary(32), n bigint, i int);", `{"code":0,`},
			{"/rest/sql/plant", "create table t (ts timestamp, temp double)", `{"code":`},
			{"/rest/sql/plant", "insert into t values ('2024-05-01T08:00:00Z', 21.5, true, 'roof', 7, -1) ('2024-05-01T08:00:01Z', null, false, 'it''s', 9007199254740993, null)", `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[2]],"rows":1}`},
			{"/rest/sql/plant", "insert into t (ts, n) values ('2024-05-01T08:00:02Z', 1)", `{"code":0,"column_meta":[["affected_rows","INT",4]],"data":[[1]],"rows":1}`},
			{"/rest/sql/plant", "select * from t", `{"code":0,"column_meta":[["ts","TIMESTAMP",8],["temp","DOUBLE",8],["ok","BOOL",1],["site","VARCHAR",32],["n","BIGINT",8],["i","INT",4]],` +
				`"data":[["2024-05-01T08:00:00.000Z",21.5,true,"roof",7,-1],["2024-05-01T08:00:01.000Z",null,false,"it's",9007199254740993,null],["2024-05-01T08:00:02.000Z",null,null,null,1,null]],"rows":3}`},
			{"/rest/sql/plant?tz=Asia/Shanghai", "select ts from t limit 1", `{"code":0,"column_meta":[["ts","TIMESTAMP",8]],"data":[["2024-05-01T16:00:00.000+08:00"]],"rows":1}`},
			{"/rest/sql/plant?conn_tz=Asia/Shanghai", "select ts from t where ts = '2024-05-01 16:00:01'", `{"code":0,"column_meta":[["ts","TIMESTAMP",8]],"data":[["2024-05-01T16:00:01.000+08:00"]],"rows":1}`},
			{"/rest/sql/plant?row_with_meta=true", "select n from t order by ts desc limit 1", `{"code":0,"column_meta":[["n","BIGINT",8]],"data":[{"n":1}],"rows":1}`},
			{"/rest/sql/plant", "select count(*), count(temp), min(n), max(n), avg(temp), sum(i) from t where ts < '2024-05-01T08:00:02Z'", `{"code":0,"column_meta":[["count(*)","BIGINT",8],["count(temp)","BIGINT",8],["min(n)","BIGINT",8],["max(n)","BIGINT",8],["avg(temp)","DOUBLE",8],["sum(i)","BIGINT",8]],"data":[[2,1,7,9007199254740993,21.5,-1]],"rows":1}`},
			{"/rest/sql/plant", "select n from t where n > 100 or site like 'ro%' order by n desc limit 1, 1", `{"code":0,"column_meta":[["n","BIGINT",8]],"data":[[7]],"rows":1}`},
			{"/rest/sql/plant", "select ok, count(*) from t group by ok order by ok", `{"code":0,"column_meta":[["ok","BOOL",1],["count(*)","BIGINT",8]],"data":[[null,1],[false,1],[true,1]],"rows":3}`},
			{"/rest/sql/plant", "select i from t partition by ok slimit 1 soffset 1", `{"code":0,"column_meta":[["i","INT",4]],"data":[[null]],"rows":1}`},
			{"/rest/sql/plant", "select n from t where ts > now", `{"code":0,"column_meta":[["n","BIGINT",8]],"data":[],"rows":0}`},
			{"/rest/sql/plant", "insert into t values ('2024-05-01T08:00:02Z', 1, true, 'new', 2, 3)", `{"code":0,`},
			{"/rest/sql/plant", "select site from t where ts = '2024-05-01T08:00:02Z'", `{"code":0,"column_meta":[["site","VARCHAR",32]],"data":[["new"]],"rows":1}`},
			{"/rest/sql/plant", "describe t", `{"code":0,"column_meta":[["field","VARCHAR",192],["type","VARCHAR",20],["length","INT",4],["note","VARCHAR",12]],"data":[["ts","TIMESTAMP",8,""],["temp","DOUBLE",8,""]`},
			{"/rest/sql/plant", "show tables", `{"code":0,"column_meta":[["table_name","VARCHAR",192]],"data":[["t"]],"rows":1}`},
			{"/rest/sql", "show cluster alive", `{"code":0,"column_meta":[["status","INT",4]],"data":[[1]],"rows":1}`},
			{"/rest/sql", "select server_version()", `{"code":0,"column_meta":[["server_version()","VARCHAR",`},
			{"/rest/sql", "select 1", `{"code":0,"column_meta":[["1","BIGINT",8]],"data":[[1]],"rows":1}`},
			{"/rest/sql", "selec * frm t", `{"code":9728,"desc":"syntax error near \"selec * frm t\"; did you mean SELECT? (line 1, column 1)","timing":`},
			{"/rest/sql", "select * from t", `{"code":9750,`},
			{"/rest/sql/plant", "select * from nosuch", `{"code":9731,`},
			{"/rest/sql/nosuch", "select * from t", `{"code":904,`},
			{"/rest/sql/plant", "insert into t values ('1850-01-01T00:00:00Z', 1, true, 'x', 1, 1)", `{"code":1547,`},
			{"/rest/sql/plant", "insert into t values (now, 1, true, 'x', 1, 3000000000)", `{"code":534,`},
			{"/rest/sql/plant", "select sum(site) from t", `{"code":`},
			{"/rest/sql/plant", "select a.n from t a, t b", `{"code":`},
			{"/rest/sql", "create dnode '" + h.Peer + "'", `{"code":9796,`},
			{"/rest/sql", "create database two replica 2", `{"code":820,"desc":"more dnodes are needed`},
			{"/rest/sql", "drop database plant", `{"code":0,`},
			{"/rest/sql", "drop database plant", `{"code":904,`},
			{"/rest/sql", "drop database if exists plant", `{"code":0,`},
		} {
			if status, body := apitest.Post(t, h, c.path, c.statement); status != 200 || !strings.HasPrefix(body, c.want) {
				t.Errorf("%s at %s:\ngot  %d %s\nwant     %s", c.statement, c.path, status, body, c.want)
			}
		}
	})
}

// TestSuperTables checks rows, tags and aggregates over child tables in several vgroups.
func TestSuperTables(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, c := testhost.Single(t)
		programs.Query(t, c, "CREATE DATABASE d VGROUPS 3")
		programs.Query(t, c, "CREATE STABLE d.st (ts TIMESTAMP, v DOUBLE) TAGS (site VARCHAR(8), floor INT)")
		for _, statement := range []string{
			"INSERT INTO d.a USING d.st TAGS ('roof', 1) VALUES (1700000000000, 1) (1700000001000, 2) d.b USING d.st TAGS ('roof', 2) VALUES (1700000000000, 3)",
			"INSERT INTO d.c USING d.st (floor) TAGS (3) (ts, v) VALUES (1700000002000, 4)",
		} {
			programs.Query(t, c, statement)
		}
		for _, want := range []struct {
			statement string
			cells     []string // row by row
		}{
			{"SELECT tbname, v FROM d.st ORDER BY ts, tbname", []string{"a", "1", "b", "3", "a", "2", "c", "4"}},
			{"SELECT v, floor FROM d.st WHERE site = 'roof' AND v > 1 ORDER BY v", []string{"2", "1", "3", "2"}},
			{"SELECT v FROM d.st WHERE site IS NULL", []string{"4"}},
			{"SELECT COUNT(*), SUM(v), FIRST(v), LAST(v) FROM d.st", []string{"4", "10", "", "4"}},
			{"SELECT site, COUNT(*) FROM d.st GROUP BY site", []string{"", "1", "roof", "3"}},
			{"SELECT tbname, MAX(v) FROM d.st PARTITION BY tbname ORDER BY tbname DESC", []string{"c", "4", "b", "3", "a", "2"}},
			{"SELECT _wstart, COUNT(*) FROM d.st INTERVAL(1s)", []string{"2023-11-14T22:13:20.000Z", "2", "2023-11-14T22:13:21.000Z", "1", "2023-11-14T22:13:22.000Z", "1"}},
			{"SELECT DISTINCT site FROM d.st ORDER BY site", []string{"", "roof"}},
			{"SELECT v FROM d.st ORDER BY ts DESC LIMIT 1 OFFSET 1", []string{"2"}},
			{"SHOW d.STABLES", []string{"st"}},
			{"SHOW d.TABLES LIKE 'b%'", []string{"b"}},
		} {
			rows := programs.Query(t, c, want.statement)
			var got []string
			for i := range rows.Data {
				for j := range rows.Columns {
					got = append(got, rows.Text(i, j))
				}
			}
			if len(got) == len(want.cells) && strings.Contains(want.statement, "FIRST(v)") {
				got[2] = "" // two tables share the first timestamp, so either value is valid
			}
			if !slices.Equal(got, want.cells) {
				t.Errorf("%s: got %q, want %q", want.statement, got, want.cells)
			}
		}
		programs.Query(t, c, "DROP TABLE d.a")
		if n, _ := programs.Query(t, c, "SELECT COUNT(*) FROM d.st").Int(0, 0); n != 2 {
			t.Errorf("after DROP TABLE %d rows, want 2", n)
		}
		programs.Query(t, c, "DROP STABLE d.st")
		var refused *client.Error
		if _, err := c.Query(context.Background(), "SELECT * FROM d.st"); !errors.As(err, &refused) || refused.Code != 0x2603 {
			t.Errorf("after DROP STABLE: %v, want 0x2603", err)
		}
	})
}

func TestReplicasMetricsAndLogin(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		h, c := testhost.Single(t)
		programs.Query(t, c, "CREATE DATABASE d VGROUPS 1")
		programs.Query(t, c, "CREATE TABLE d.t (ts TIMESTAMP, n BIGINT)") // waits until the vgroup has a master
		resp, err := http.Get("http://" + h.HTTP + "/api/v1/vnodes")
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("replicas without a password: %s", resp.Status)
		}
		resp, err = http.Get("http://" + h.HTTP + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		if !strings.Contains(string(b), `tnode_group_role{group="2"} 3`) {
			t.Errorf("metrics do not show the group:\n%s", b)
		}
		resp, err = http.Get("http://" + h.HTTP + "/rest/login/root/taosdata")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var login struct {
			Code int
			Desc string
		}
		if err := json.NewDecoder(resp.Body).Decode(&login); err != nil || login.Code != 0 || login.Desc == "" {
			t.Errorf("login answers %+v, %v", login, err)
		}
	})
}
