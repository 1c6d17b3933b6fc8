package influxdb

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the data and the queries with which the answers to InfluxQL are compared.

var firstTime = time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)

const hourRange = "time >= '2026-06-01T00:13:20Z' AND time <= '2026-06-01T01:13:20Z'"

// Lines returns the points of the default policy. The measurement m has jitter, gaps, missing fields and
// a missing tag. The series of aligned share their timestamps. year has points around the clock changes.
func Lines() string {
	var b strings.Builder
	add := func(at time.Time, format string, args ...any) {
		fmt.Fprintln(&b, fmt.Sprintf(format, args...), at.UnixNano())
	}
	r := rand.New(rand.NewPCG(1, 2))
	for i, tags := range []string{"host=a,dc=x", "host=b,dc=X", "host=c"} {
		for step := range 120 {
			at := firstTime.Add(time.Duration(step) * 45 * time.Second)
			add(at, "aligned,%s v=%v", tags, r.Float64())
			if step/15 == 3-i {
				continue
			}
			optional := []string{
				fmt.Sprint("f=", 10*r.NormFloat64()), fmt.Sprintf("n=%di", r.IntN(12)-3),
				fmt.Sprint("b=", r.IntN(3) == 0), fmt.Sprintf("s=%q", []string{"on", "on", "off", ""}[r.IntN(4)]),
			}
			fields := slices.DeleteFunc(optional, func(string) bool { return r.IntN(8) == 0 })
			if i == 1 && step%9 == 0 {
				fields = append(fields, fmt.Sprint("rare=", step))
			}
			fields = append(fields, fmt.Sprint("g=", 1+r.Float64()))
			add(at.Add(time.Duration(r.Int64N(1e10))), "m,%s %s", tags, strings.Join(fields, ","))
		}
	}
	for _, month := range []time.Month{time.March, time.October} {
		for step := range 600 {
			add(time.Date(2026, month, 22, 0, 37*step, 0, 0, time.UTC), "year v=%v", r.Float64())
		}
	}
	for i := range 1100 {
		add(firstTime, "many,id=%d v=1", i)
	}
	for i, line := range []string{
		"wide,k=1 " + apitest.FormatList(3000, "a#=#"), "wide,k=2 " + apitest.FormatList(3000, "b#=#"),
		`hall.meter,unit.id=it's Line2.Temp=1,a"b=2`, `hall.meter,unit.id=C:\x Line2_Temp=3`, `hall.meter,unit.id=/dev/sda kW/h=4`,
		`Hall.Meter V=1,v=2`, `°C,entity_id=Küche value=21.5`, `a\ b\,c,k\=1=v\ \,2 text="<\"x\">"`, `select,from=where limit=9007199254740993i`,
		`metrics v=1e-9`, `% value=1e30`, `clash,x=t x=1,_ts=2,tbname=3`, "back`quote,t`=v a`b=1,a_dot_b=2",
	} {
		add(firstTime.Add(time.Duration(i)), "%s", line)
	}
	return b.String()
}

// PolicyLines returns the points of the retention policy one-year.
func PolicyLines() string { return fmt.Sprint("aligned,host=a,dc=x v=7 ", firstTime.UnixNano()) }

// Load stores Lines and PolicyLines in a cluster, as the database d and its policy.
func Load(c *programs.Cluster) {
	c.T.Helper()
	load := func(database, lines string) {
		programs.Query(c.T, c.Client, "CREATE DATABASE "+database+" PRECISION 'ns' KEEP 36500 VGROUPS 2")
		apitest.CheckPost(c.T, c.Hosts[0], "/write?db="+database, lines, http.StatusNoContent, "")
	}
	load("d", Lines())
	load("d_one_year", PolicyLines())
}

// Cases returns the lines of a file, once for each combination of their {a|b}.
func Cases(t testing.TB, file string) (cases []string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var expand func(line string)
	expand = func(line string) {
		before, rest, found := strings.Cut(line, "{")
		if !found {
			cases = append(cases, line)
			return
		}
		choices, after, _ := strings.Cut(rest, "}")
		for choice := range strings.SplitSeq(choices, "|") {
			expand(before + choice + after)
		}
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if line != "" && line[0] != '#' {
			expand(line)
		}
	}
	return cases
}

// Form encodes a query as the parameter q, after it has replaced $range.
func Form(text string) string {
	return "q=" + url.QueryEscape(strings.ReplaceAll(text, "$range", hourRange))
}

// A Query is a request to the database d.
type Query struct{ Text, Params string }

// Path returns the path and the parameters of q.
func (q Query) Path() string { return "/query?db=d&" + q.Params + "&" + Form(q.Text) }

// Queries returns the Cases of a file, and the queries that need parameters or are too long for it.
func Queries(t testing.TB, file string) (all []Query) {
	for _, text := range Cases(t, file) {
		all = append(all, Query{Text: text})
	}
	for _, params := range []string{"epoch=ns", "epoch=u", "epoch=ms", "epoch=s", "epoch=m", "epoch=h", "chunked=true", "chunked=true&chunk_size=2", "chunked=true&chunk_size=3"} {
		all = append(all, Query{"SELECT f FROM m GROUP BY host LIMIT 4; SELECT f FROM missing; SELECT mean(f) FROM m", params})
	}
	anyOf := func(count int, format string) string {
		return strings.ReplaceAll(apitest.FormatList(count, format), ",", "|")
	}
	bound := "params=" + url.QueryEscape(`{"h":"a","n":2,"f":0.5,"b":true,"t":"2026-06-01T00:30:00Z"}`)
	return append(all,
		Query{"SELECT * FROM aligned", "rp=one-year"},
		Query{"SELECT f * $n FROM m WHERE host = $h AND f > $f AND b = $b AND time > $t", bound},
		Query{Text: "SELECT count(f) FROM m WHERE host =~ /^(" + anyOf(500, `host\.#`) + "|b)$/"},
		Query{Text: "SELECT count(s) FROM m WHERE s =~ /^(" + anyOf(50, `state\.#`) + "|off)$/"},
		Query{Text: "SELECT count(s) FROM m WHERE s !~ /^(" + anyOf(50, `state\.#`) + "|off)$/"},
	)
}
