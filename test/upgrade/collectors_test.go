package upgrade

import (
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// collectedLines have names that are easily changed, shortened or merged. # is the number of the round.
var collectedLines = []string{
	`cpu,host=a usage=#.5,cores=#i,up=true,state="round #"`,
	`cpu,host=new# usage=#`,
	`CPU,Host=A,host=a Usage=1#,usage=2#`,
	`disk.io,dev.name=sda read.bytes=#i`,
	`disk.io,dev.name=new# read.bytes=#i`,
	`disk_io,dev_name=sdb read_bytes=1#i`,
	`names,k=dot a.b=#`,
	`names,k=underscore a_b=1#`,
	`names,k=capital A.B=2#`,
	`names,k=spelled c_dot_d=#,e__field=#,f__tag=#`,
	`names,k=long ` + strings.Repeat("long.", 20) + `=#`,
	`roles,x=tag# x=#`,
	`roles,tbname=t# v=#`,
	`looks_dot_generated,a_dot_b=# v=#`,
	`with\ space,größe=a\,b\=c my-field=#`,
	`untagged v=#,tbname=#`,
	`ns\=2;s\=\"T\",k=new# f\"=#`,
	`ns=2;s="T",k=new# f"=1#`,
}

// upgradeCollectorData checks that the data of collectors reads the same after the upgrade, grows in the
// same way, and expires. The oracle is the previous release, which receives all rounds in a second database.
func upgradeCollectorData(t *testing.T, before, now string) {
	c := newCluster(t, before, "dropGrace 0s")
	a, b := c.Hosts[0], c.Hosts[1]
	start := time.Now().Add(-time.Hour).Truncate(time.Second)
	for _, database := range []string{"plant", "oracle", "retired"} {
		c.must("CREATE DATABASE " + database + " REPLICA 2 VGROUPS 2 PRECISION 'ns' DURATION 1h KEEP 10d")
	}
	var want [4][]string // after each round
	for round := range want {
		c.collect(a, "oracle", start, round)
		want[round] = c.results(a, "oracle", start)
	}
	check := func(when string, round int) {
		t.Helper()
		for _, h := range c.Hosts {
			if got := c.results(h, "plant", start); !slices.Equal(got, want[round]) {
				t.Fatalf("%s, round %d:\nmissing:\n%s\nunexpected:\n%s", when, round, without(want[round], got), without(got, want[round]))
			}
		}
	}
	c.collect(a, "plant", start, 0)
	c.collect(a, "retired", start.Add(-48*time.Hour), 0)
	c.must("CREATE TABLE retired.manual USING retired.cpu TAGS ('spare')")

	c.upgrade(b, now)
	c.collect(b, "plant", start, 1)
	check("with one host upgraded", 1)

	c.upgrade(a, now)
	c.awaitLevel(level.Newest)
	check("after the upgrade", 1)
	for i, h := range c.Hosts {
		c.collect(h, "plant", start, 2+i)
		check("after the upgrade", 2+i)
	}

	c.must("ALTER DATABASE plant KEEP 1d")
	c.must("ALTER DATABASE retired KEEP 1d")
	programs.AwaitSeen(t, "the old series expire", func() (bool, string) {
		tables := programs.Column(t, c.must("SHOW retired.TABLES"), "table_name")
		return slices.Equal(tables, []string{"manual"}), fmt.Sprint(tables)
	})
	check("after the expiry of other series", 3)
	c.collect(b, "retired", start, 0)
	c.must("DROP TABLE retired.manual")
	if got := c.results(b, "retired", start); !slices.Equal(got, want[0]) {
		t.Errorf("expired series have returned:\nmissing:\n%s\nunexpected:\n%s", without(want[0], got), without(got, want[0]))
	}
	c.compareDigests()
}

// collect sends one round of lines and of Prometheus samples. Rounds are a minute apart.
func (c *cluster) collect(h *programs.Process, database string, start time.Time, round int) {
	at := start.Add(time.Duration(round) * time.Minute)
	for _, line := range collectedLines {
		line = fmt.Sprintln(strings.ReplaceAll(line, "#", fmt.Sprint(round)), at.UnixNano())
		c.post(h, "/write?db="+database, line, http.StatusNoContent)
	}
	samples := load.RemoteSample(at, math.Float64bits(math.Inf(1)), "__name__", "limit")
	for i, name := range []string{"a.b", "a_b", "A_b", "job:rate"} {
		value := math.Float64bits(float64(10*i + round))
		samples += load.RemoteSample(at, value, "__name__", name, "pod", fmt.Sprint(round))
		samples += load.RemoteSample(at, value, "__name__", "up", name, "x,y=z")
	}
	c.post(h, "/prometheus/v1/remote_write/"+database, samples, http.StatusNoContent)
}

// results returns all that SQL and PromQL show of a database, as sorted lines.
func (c *cluster) results(h *programs.Process, database string, start time.Time) []string {
	on := programs.Dial(c.T, h)
	lines := programs.Column(c.T, programs.Query(c.T, on, "SHOW "+database+".TABLES"), "table_name")
	for _, stable := range programs.Column(c.T, programs.Query(c.T, on, "SHOW "+database+".STABLES"), "stable_name") {
		rows := programs.Query(c.T, on, "SELECT tbname, * FROM "+database+".`"+stable+"`")
		lines = append(lines, fmt.Sprint(stable, rows.Columns))
		for _, row := range rows.Data {
			lines = append(lines, fmt.Sprint(stable, row))
		}
	}
	period := fmt.Sprintf("start=%d&end=%d&step=60", start.Unix(), start.Add(5*time.Minute).Unix())
	for _, query := range []string{`{__name__=~".+"}`, `{"a.b"}`, `up{"a.b"="x,y=z"}`, `sum by (dev_name) (disk_io_read_bytes)`, `CPU_Usage{Host="A"}`} {
		path := "/prometheus/" + database + "/api/v1/query_range?" + period + "&query=" + url.QueryEscape(query)
		series := strings.Split(c.post(h, path, "", http.StatusOK), `{"metric":`)[1:]
		if len(series) == 0 {
			c.T.Fatalf("%s has no result", query)
		}
		for _, s := range series {
			lines = append(lines, query+": "+s)
		}
	}
	slices.Sort(lines)
	return lines
}

func without(lines, others []string) string {
	rest := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
	return strings.Join(rest, "\n")
}
