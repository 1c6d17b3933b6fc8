package hosttest

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

// This file imitates the requests of collectors.

// startForCollector starts a host with the database d, into which the account of sendBatch may insert.
func startForCollector(t *testing.T) *testhost.Cluster {
	c := testhost.Start(t)
	c.Exec("CREATE DATABASE d VGROUPS 1 PRECISION 'ns' KEEP 36500", "CREATE USER line2 PASS 'something'", "GRANT INSERT ON d.* TO line2")
	return c
}

func sendBatch(t *testing.T, c *testhost.Cluster, path, encoding string, body []byte, want int) {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, "http://"+c.Hosts[0].HTTP+path, bytes.NewReader(body))
	vtest.Must(t, err)
	r.Header.Set("Authorization", "Bearer line2:something")
	r.Header.Set("Content-Encoding", encoding)
	if status, answer := testhost.Do(t, r); status != want {
		t.Errorf("%s: got %d %s, want %d", path, status, answer, want)
	}
}

func rejectedOfSenders(c *testhost.Cluster) string {
	return strings.Join(c.Column("SHOW SENDERS", "rejected"), " ")
}

func TestWriteAsInfluxDB3(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		var zipped bytes.Buffer
		z := gzip.NewWriter(&zipped)
		z.Write([]byte("telegraf v=1u 1700000000123456789"))
		z.Close()
		sendBatch(t, c, "/api/v3/write_lp?db=d&no_sync=true", "gzip", zipped.Bytes(), 204)
		c.CheckCells("SELECT CAST(_ts AS BIGINT), v FROM d.telegraf", "1700000000123456789 1")

		const second = "1700000000"
		for i, sent := range []struct{ precision, ts, want string }{
			{"", second, second + "000000000"}, {"auto", second + "123", second + "123000000"}, {"", second + "123456", second + "123456000"},
			{"", "-100", "-100000000000"}, {"", "5000000000", "5000000000000000"},
			{"second", "7", "7000000000"}, {"millisecond", "7", "7000000"}, {"microsecond", "7", "7000"}, {"nanosecond", "7", "7"}, {"ms", "7", "7000000"},
		} {
			sendBatch(t, c, "/api/v3/write_lp?db=d&precision="+sent.precision, "", fmt.Appendf(nil, "m,k=%d v=1 %s", i, sent.ts), 204)
			c.CheckCells(fmt.Sprintf("SELECT CAST(_ts AS BIGINT) FROM d.m WHERE k = '%d'", i), sent.want)
		}
		before := time.Now().UnixNano()
		sendBatch(t, c, "/api/v3/write_lp?db=d", "", []byte("untimed v=1"), 204)
		c.CheckCells(fmt.Sprint("SELECT COUNT(*) FROM d.untimed WHERE _ts <= NOW AND _ts >= ", before), "1")

		expect.Equal(t, rejectedOfSenders(c), "0")
		sendBatch(t, c, "/api/v3/write_lp?db=d&precision=days", "", []byte("m v=1"), 400)
		sendBatch(t, c, "/api/v3/write_lp?db=d", "", []byte("m v=\nm v=1"), 400)
		expect.Equal(t, rejectedOfSenders(c), "2")
	})
}

// The lines of one batch may have different units, of which the database rounds only some.
func TestGuessedUnitsAreRounded(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		c.Exec("CREATE DATABASE coarse VGROUPS 1 PRECISION 'ms'", "GRANT INSERT ON coarse.* TO line2")
		sendBatch(t, c, "/api/v3/write_lp?db=coarse", "", []byte("m v=1 1700000000\nm w=2 1700000000000500\nm v=3 1700000001"), 204)
		sendBatch(t, c, "/api/v3/write_lp?db=coarse", "", []byte("n v=1 1700000000\nn v=2 1700000000000500"), 400)
		c.CheckCells("SELECT COUNT(*), SUM(v), SUM(w) FROM coarse.m", "2 4 2")
	})
}

func TestBatchForUnknownPathIsListed(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		for _, user := range []string{"line2", "stranger"} {
			status, _, err := apitest.Request(c.Hosts[0], http.MethodPost, "/influx/write?db=d", user, "wrong", "m v=1")
			vtest.Must(t, err)
			expect.Equal(t, status, 404)
		}
		sendBatch(t, c, "/api/v3/query_sql", "", nil, 404)
		expect.Equal(t, rejectedOfSenders(c), "")

		sendBatch(t, c, "/influx/api/v3/write_lp?db=d", "", []byte("m v=1"), 404)
		if senders := fmt.Sprint(c.Query("SHOW SENDERS")); !strings.Contains(senders, "no such path: /influx/api/v3/write_lp") {
			t.Errorf("got the senders %s", senders)
		}
		sendBatch(t, c, "/api/v1/write", "", nil, 404)
		_, _, err := apitest.Request(c.Hosts[0], http.MethodPost, "/prometheus/d/api/v1/write", "line2", "something", "")
		vtest.Must(t, err)
		if got := rejectedOfSenders(c); got != "1 2" && got != "2 1" {
			t.Errorf("got %q rejections, want 1 with a database and 2 without", got)
		}
	})
}

// A browser at the collector's address can cause the same refusals, so they count only while the collector stores nothing.
func TestEndedTokenCountsOnlyWhileNothingIsStored(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		_, body, err := apitest.Request(c.Hosts[0], http.MethodGet, "/rest/login/line2/something", "line2", "something", "")
		vtest.Must(t, err)
		var login struct{ Desc string }
		vtest.Must(t, json.Unmarshal([]byte(body), &login))
		sendBatch(t, c, "/write?db=d", "", []byte("m v=1"), 204)
		c.Exec("ALTER USER line2 PASS 'another one'", "ALTER USER line2 PASS 'something'")

		for _, stores := range []bool{true, false} {
			for range 12 {
				time.Sleep(5 * time.Second)
				r, err := http.NewRequest(http.MethodPost, "http://"+c.Hosts[0].HTTP+"/rest/sql", strings.NewReader("SELECT 1"))
				vtest.Must(t, err)
				r.Header.Set("Authorization", "Taosd "+login.Desc)
				if _, answer := testhost.Do(t, r); !strings.Contains(answer, "Authentication failure") {
					t.Fatalf("got %s", answer)
				}
				if stores {
					sendBatch(t, c, "/write?db=d", "", []byte("m v=1"), 204)
				}
			}
			expect.Equal(t, strings.Contains(fmt.Sprint(c.Query("SHOW SENDERS")), "the token has ended"), !stores)
		}
	})
}

// vmagent begins with an empty probe or with zstd, depending on its version. Only a native histogram is a lost sample.
func TestRemoteWriteDiscardsOnlyHistograms(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const path = "/prometheus/v1/remote_write/d"
		c := startForCollector(t)
		z, err := zstd.NewWriter(nil)
		vtest.Must(t, err)
		sample := load.RemoteSampleWithExemplar(apitest.LinesTime, math.Float64bits(1), "__name__", "up")
		sendBatch(t, c, path+"?get_vm_proto_version=1", "snappy", nil, 204)
		sendBatch(t, c, path, "zstd", z.EncodeAll([]byte(sample), nil), 204)
		c.CheckCells("SELECT v FROM d.metrics", "1")
		expect.Equal(t, rejectedOfSenders(c), "0")

		const histogram = "\x0a\x0a\x0a\x06\x0a\x01a\x12\x01b\x22\x00"
		sendBatch(t, c, path, "", []byte(histogram), 204)
		expect.Equal(t, rejectedOfSenders(c), "1")
	})
}

// The names are those that InfluxDB 1.6.7 stores, and under which tnode migrate therefore copies the history.
func TestOptionalEscapesAreRemoved(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		c.Write("d", `ns=2;s=Temp7 value=1 1`, `a"b\ c.d,k\"=v\" f"=1 1`)
		c.Write("d", `ns\=2;s\=Temp7 value=2 2`, `a\"b\ c.d,k\"=v\" f\"=2 2`, `new\=1,k\==\= f\"\ =3,s="\=" 3`, `new=1,k\==\= f"\ =4 4`)
		c.CheckCells("SELECT value FROM d.`ns=2;s=Temp7` ORDER BY _ts", "1 2")
		c.CheckCells("SELECT `k\\\"`, `f\"` FROM d.`a\"b c.d` ORDER BY _ts", `v\" 1 v\" 2`)
		c.CheckCells("SELECT `k=`, `f\" ` FROM d.`new=1` ORDER BY _ts", "= 3 = 4")
		c.CheckCells("SELECT s FROM d.`new=1` WHERE s IS NOT NULL", `\=`)
		expect.Equal(t, len(c.Query("SHOW d.STABLES").Data), 3)
		expect.Equal(t, len(c.Query("SHOW d.TABLES").Data), 3)
	})
}

func TestNamesWithBackslashesKeepTheirLines(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := startForCollector(t)
		child, err := schemaless.TableName(`a\=b`, []schemaless.Label{{Name: "k", Value: "1"}})
		vtest.Must(t, err)
		c.Exec("CREATE STABLE d.`a\\=b` (_ts TIMESTAMP, `f\\\"` DOUBLE) TAGS (k NCHAR(8))",
			"INSERT INTO d."+child+" USING d.`a\\=b` TAGS ('1') VALUES (1, 1)")

		// The history from tnode migrate does not attract the lines either.
		c.Write("d", `a=b,k=1 f"=9 9`)
		c.Write("d", `a\=b,k=1 f\"=2,g\"=5 2`, `a\=b,k=2 f\"=3 3`)
		c.CheckCells("SELECT `f\\\"` FROM d."+child+" ORDER BY _ts", "1 2")
		c.CheckCells("SELECT COUNT(`f\\\"`), SUM(`g\"`) FROM d.`a\\=b`", "3 5")

		c.Exec("DROP STABLE d.`a\\=b`")
		c.Write("d", `a\=b,k=1 f\"=10 10`)
		c.CheckCells("SELECT `f\"` FROM d.`a=b` ORDER BY _ts", "9 10")
	})
}
