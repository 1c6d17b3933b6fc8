package console

import (
	"encoding/csv"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func awaitStreams(t *testing.T, c *programs.Cluster) {
	t.Helper()
	programs.AwaitAfter(t, 2*time.Minute, "the streams are ready", func() (bool, string) {
		return programs.ColumnHasOnly(t, c.Client, "SHOW STREAMS", "status", "ready"), fmt.Sprint(programs.Query(t, c.Client, "SHOW STREAMS").Data)
	})
}

// A report asks for the figures of ten days of one pump, whose values are sent on change.
type report struct {
	t          *testing.T
	cluster    *programs.Cluster
	start, end time.Time
}

const reportHours = 240

// figures are running hours, the energy from a power, and the consumption of a meter.
type figures [3]float64

// write sends the values that change, and returns the true figures. The meter has false zeros, of which
// one is the last reading of its hour.
func (r report) write() (truth figures) {
	signals := func(minute int) (running bool, kw float64) {
		if ofDay := (minute + 1440) % 1440; ofDay >= 360 && ofDay < 960 {
			kw = float64(40 + ofDay/5%11)
		}
		return (minute+50)%50 < 4, kw
	}
	var lines strings.Builder
	for minute := -15; minute < 60*reportHours; minute++ {
		send := func(field string, value any) {
			fmt.Fprintf(&lines, "pumps,pump=1 %s=%v %d\n", field, value, r.start.Add(time.Duration(minute)*time.Minute).UnixMilli())
		}
		running, kw := signals(minute)
		wasRunning, previousKW := signals(minute - 1)
		if minute == -15 || running != wasRunning {
			send("running", running)
		}
		if minute == -15 || kw != previousKW {
			send("kw", kw)
		}
		if minute == 3045 || minute == 12015 {
			send("kwh", 0)
		} else if minute%15 == 0 {
			send("kwh", 500_000+float64(minute)/6)
		}
		if minute >= 0 && running {
			truth[0] += 1.0 / 60
		}
		if minute >= 0 {
			truth[1] += kw / 60
			truth[2] += 1.0 / 6
		}
	}
	writeLines(r.t, r.cluster, "plant", lines.String())
	return truth
}

func (r report) parse(text string) float64 {
	r.t.Helper()
	x, err := strconv.ParseFloat(text, 64)
	must(r.t, err)
	return x
}

func (r report) during(column string) string {
	return fmt.Sprintf(" WHERE %[1]s >= '%[2]s' AND %[1]s < '%[3]s'", column, r.start.Format(time.RFC3339), r.end.Format(time.RFC3339))
}

func (r report) sql(means, meter string) figures {
	rows := programs.Query(r.t, r.cluster.Client, means+r.during("_rowts")+" PARTITION BY tbname")
	used := programs.Query(r.t, r.cluster.Client, "SELECT SUM(step) FROM (SELECT _rowts AS ts, "+meter+" PARTITION BY tbname)"+r.during("ts"))
	return figures{r.parse(rows.Text(0, 0)), r.parse(rows.Text(0, 1)), r.parse(used.Text(0, 0))}
}

// ask sends each query to an HTTP interface, and takes the last number of its response.
func (r report) ask(path string, queries ...string) (f figures) {
	for i, q := range queries {
		request, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, "http://root:taosdata@"+r.cluster.Hosts[0].HTTP+path+url.QueryEscape(q), nil)
		must(r.t, err)
		_, response := testhost.Do(r.t, request)
		number := regexp.MustCompile(`,"?([\d.]+)"?\]\]?\}\]`).FindStringSubmatch(response)
		if number == nil {
			r.t.Fatalf("%s: %s", q, response)
		}
		f[i] = r.parse(number[1])
	}
	return f
}

// trends reads the CSV file of each chart.
func (r report) trends(p tab) (f figures) {
	p.follow()
	p.followRange(r.start, r.end.Sub(r.start), "table", "pumps", "field", "running", "field", "kw", "field", "kwh", "daily", "kwh")
	p.expectLines("pump=1", "pump=1", "pump=1")
	for i, field := range []string{"running", "kw", "kwh"} {
		rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(p.csv(field), "\ufeff"))).ReadAll()
		must(r.t, err)
		for end := r.end; len(rows) > 1; rows = rows[:len(rows)-1] {
			row := rows[len(rows)-1]
			start, err := time.Parse(time.RFC3339, row[0])
			must(r.t, err)
			hours := end.Sub(start).Hours()
			if field == "kwh" { // an increase, and not a mean
				hours = 1
			}
			f[i] += r.parse(row[1]) * hours
			end = start
		}
	}
	return f
}

func TestReportBeforeAndAfterExpiry(t *testing.T) {
	t.Parallel()
	end := time.Now().UTC().Truncate(day).Add(-day)
	r := report{t, startWith(t, "CREATE DATABASE plant PRECISION 'ns' VGROUPS 1"), end.Add(-reportHours * time.Hour), end}
	truth := r.write()
	guide := docs.Read(t, "guides/data/rollups.md")
	stream := regexp.MustCompile(`(?s)CREATE STREAM hourly.*?;`).FindString(guide)
	forChanges := regexp.MustCompile("send only changes.*`(HELD_AVG.*?)`").FindStringSubmatch(guide)[1]
	programs.Query(t, r.cluster.Client, regexp.MustCompile(`HELD_AVG\(.*?\)`).ReplaceAllString(stream, forChanges))
	awaitStreams(t, r.cluster)
	p := open(t, r.cluster.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")
	check := func(way string, got figures) {
		t.Helper()
		for i := range got {
			if math.Abs(got[i]/truth[i]-1) > 0.01 {
				t.Errorf("%s: got %.1f, want %.1f", way, got, truth)
				return
			}
		}
	}
	check("SQL on raw rows", r.sql("SELECT 240 * HELD_AVG(running, 2d), 240 * HELD_AVG(kw, 2d) FROM plant.pumps", "DIFF(kwh, 1) AS step FROM plant.pumps WHERE kwh > 0"))
	for _, keep := range []string{"3650d", "6d", "2d"} {
		programs.Query(t, r.cluster.Client, "ALTER DATABASE plant KEEP "+keep)
		check("SQL with KEEP "+keep, r.sql("SELECT SUM(running__avg), SUM(kw) FROM history.pumps", "DIFF(kwh__last, 1) AS step FROM history.pumps WHERE kwh__last > 0"))
		check("InfluxQL with KEEP "+keep, r.ask("/query?db=history&q=",
			"SELECT 240 * mean(running__avg) FROM pumps"+r.during("time"), "SELECT 240 * mean(kw) FROM pumps"+r.during("time"),
			"SELECT sum(step) FROM (SELECT non_negative_difference(kwh__last) AS step FROM pumps"+r.during("time")+" AND kwh__last > 0)"))
		check("PromQL with KEEP "+keep, r.ask(fmt.Sprintf("/prometheus/history/api/v1/query?time=%d&query=", end.Unix()-1),
			"240 * avg_over_time(pumps_running__avg[10d])", "240 * avg_over_time(pumps_kw[10d])", "increase(pumps_kwh[10d])"))
		check("Trends with KEEP "+keep, r.trends(p))
	}
}
