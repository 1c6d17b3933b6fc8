package clients

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/influxdb"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// This file sends generated lines to InfluxDB 1 and to a pair, and compares what they store. The names
// differ, so the comparison does not use them. Instead, every generated value is unique, and both systems
// must have the same values, grouped into the same tables, rows and columns.

// similarNames are escaped for a line. Each serves as a measurement, a tag key and a field key.
var similarNames = []string{
	"a.b", "a_b", "a_dot_b", "A_b", `a\ b`, `a\,b`, "a`b", "a-b", "a'b", "ä.b", "x", "x_field", "x_tag", "x__field", "x__tag",
	"tbname", "tbname_", "TBNAME", "_ts", "_c0", "_rowts", "_wstart", "_tag_null", "__name__", "select", "metrics", "1",
	strings.Repeat("k", 64), strings.Repeat("k", 200) + "1", strings.Repeat("k", 200) + "2",
	"t_9dd4e461268c8034f5c8564e155c67a6", // the child table of x
}

var invalidLines = []string{"x", "x v=", "x,k v=1", "x,k= v=1", "x,k=1,k=2 v=1", "x v=NaN", "x v=1e999", "x v=1 now", ",k=1 v=1", "x v=9223372036854775808i"}

type lineGenerator struct {
	*rand.Rand
	start  int64 // in seconds
	values int
	series []string
	types  map[string]int // by field key
}

func (g *lineGenerator) pick(list []string) string { return list[g.IntN(len(list))] }

// key returns a similar name, or one of many others.
func (g *lineGenerator) key() string {
	if g.IntN(2) == 0 {
		return g.pick(similarNames)
	}
	return fmt.Sprint("key", g.IntN(400))
}

func (g *lineGenerator) unique() int {
	g.values++
	return g.values
}

// newSeries gives half of all series to one measurement, whose schema becomes wide.
func (g *lineGenerator) newSeries() string {
	series := g.pick([]string{"x", g.pick(similarNames)})
	seen := map[string]bool{}
	for range g.IntN(6) {
		if key := g.key(); !seen[key] {
			seen[key] = true
			series += fmt.Sprintf(",%s=t%d%s", key, g.unique(), g.pick([]string{"", `\ \,\=é`, strings.Repeat("t", 300)}))
		}
	}
	return series
}

func (g *lineGenerator) line() string {
	if g.IntN(300) == 0 {
		return g.pick(invalidLines)
	}
	if len(g.series) == 0 || g.IntN(2) == 0 {
		g.series = append(g.series, g.newSeries())
	}
	fields := make([]string, 1+g.IntN(5))
	for i := range fields {
		key := g.key()
		if _, ok := g.types[key]; !ok {
			g.types[key] = g.IntN(3)
		}
		text := g.pick([]string{"", ` ,=\"\\é`, strings.Repeat("s", 5000)})
		formats := []string{"%d.5", "-%di", `"s%d` + text + `"`}
		fields[i] = key + "=" + fmt.Sprintf(formats[g.types[key]], g.unique())
	}
	return fmt.Sprintf("%s %s %d", g.pick(g.series), strings.Join(fields, ","), g.start+g.Int64N(3))
}

// postInflux sends a request, and repeats it while the server is unavailable.
func postInflux(t testing.TB, address, path, body string) (status int, answer []byte) {
	t.Helper()
	programs.AwaitAfter(t, maxClientDelay, address+" answers", func() (bool, string) {
		response, err := http.Post("http://"+address+path+"&db=d&u=root&p=taosdata", "", strings.NewReader(body))
		if err != nil {
			return false, err.Error()
		}
		defer response.Body.Close()
		status = response.StatusCode
		answer, err = io.ReadAll(response.Body)
		return err == nil && status != http.StatusServiceUnavailable, string(answer)
	})
	return status, answer
}

// groups holds the values of each table, row and column, under a key that starts with that word.
type groups map[string][]string

func (g groups) add(table, row, column, value string) {
	for _, key := range []string{"table " + table, "row " + table + " " + row, "column " + table + " " + column} {
		g[key] = append(g[key], value)
	}
}

// byContents maps the kind and the values of each group to its key.
func (g groups) byContents() map[string]string {
	keys := map[string]string{}
	for key, values := range g {
		slices.Sort(values)
		keys[fmt.Sprintf("%s %q", strings.Fields(key)[0], values)] = key
	}
	return keys
}

func readInfluxDB(t testing.TB, address string) groups {
	_, answer := postInflux(t, address, "/query?epoch=s&q="+url.QueryEscape("SELECT *::field FROM /.*/ GROUP BY *"), "")
	var response struct {
		Results []struct {
			Series []struct {
				Name    string
				Tags    map[string]string
				Columns []string
				Values  [][]any
			}
		}
	}
	if err := json.Unmarshal(answer, &response); err != nil || len(response.Results) != 1 {
		t.Fatalf("%.300s: %v", answer, err)
	}
	g := groups{}
	for i, s := range response.Results[0].Series {
		maps.DeleteFunc(s.Tags, func(_, value string) bool { return value == "" })
		for _, values := range s.Values {
			row := fmt.Sprint(i, values[0])
			g.add(s.Name, row, "time", fmt.Sprintf("%.0f", values[0]))
			for key, value := range s.Tags {
				g.add(s.Name, row, "tag "+key, value)
			}
			for column, value := range values {
				if column > 0 && value != nil {
					g.add(s.Name, row, "field "+s.Columns[column], fmt.Sprint(value))
				}
			}
		}
	}
	return g
}

func (p pair) readGroups() groups {
	g := groups{}
	for _, stable := range programs.Query(p.T, p.Client, "SHOW d.STABLES").Data {
		name := client.Text(stable[0])
		rows := programs.Query(p.T, p.Client, "SELECT * FROM d.`"+name+"`")
		for row, values := range rows.Data {
			at, err := time.Parse(time.RFC3339, client.Text(values[0]))
			if err != nil {
				p.T.Fatal(err)
			}
			values[0] = fmt.Sprint(at.Unix())
			for column, value := range values {
				if value != nil {
					g.add(name, fmt.Sprint(row), rows.Columns[column].Name, client.Text(value))
				}
			}
		}
	}
	return g
}

func TestAgainstInfluxDB(t *testing.T) {
	t.Parallel()
	p := startPair(t, "CREATE DATABASE d REPLICA 2 PRECISION 'ns'")
	influx := influxdb.Start(t, "root", "taosdata")
	defer influx.Stop()
	postInflux(t, influx.HTTP, "/query?q=CREATE+DATABASE+d", "")

	g := lineGenerator{Rand: rand.New(rand.NewPCG(seeds.For(t), 0)), start: time.Now().Unix() - 3600, types: map[string]int{}}
	for batch := range 40 {
		var lines strings.Builder
		for range 1 + g.IntN(60) {
			lines.WriteString(g.line() + "\n")
		}
		path := "/write?precision=s&rp=" + g.pick([]string{"", "", "", "", "autogen", "hourly"})
		want, theirs := postInflux(t, influx.HTTP, path, lines.String())
		got, ours := postInflux(t, p.Hosts[batch%2].HTTP, path, lines.String())
		if (got == http.StatusNoContent) != (want == http.StatusNoContent) {
			t.Fatalf("batch %d: got %d %.300s, InfluxDB answers %d %.300s", batch, got, ours, want, theirs)
		}
	}

	want, got := readInfluxDB(t, influx.HTTP).byContents(), p.readGroups().byContents()
	for contents, key := range want {
		if got[contents] == "" {
			t.Errorf("InfluxDB's %.100s has no counterpart: %.200s", key, contents)
		}
	}
	if len(got) != len(want) || len(want) < 1000 {
		t.Errorf("got %d tables, rows and columns; InfluxDB has %d", len(got), len(want))
	}
}
