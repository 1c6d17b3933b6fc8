package tsbs

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
)

// A queryType generates queries with random parameters.
type queryType struct {
	name     string
	generate func(*rand.Rand) query
}

type query struct {
	sql     string
	want    func() [][]any // computes the result from the data set
	ordered bool           // the SQL result must have the order of want

	influxQL string // path and parameters; if set, it replaces the other languages
	questSQL string // the statement for QuestDB, with the columns of want

	promQL string // path and parameters for VictoriaMetrics; empty if it has no such query
	// promRow converts the values that VictoriaMetrics returns for a time and host to a row of want.
	promRow func(time int, host string, values map[string]float64) []any
}

// A selection is the part of the cpu data that a query reads.
type selection struct {
	*dataset
	fieldCount int
	hosts      []int
	allHosts   bool
	from, to   int // [from, to); from is 0 if there is no lower bound
	window     int
}

// devopsQueries returns the 15 devops queries of TSBS. Time ranges start at a window boundary, so
// that they mean the same in SQL and PromQL.
func devopsQueries(d *dataset) []queryType {
	const all = 0
	define := func(name string, build func(selection) query, fields, hosts, hours, window int) queryType {
		return queryType{name, func(r *rand.Rand) query {
			span := min(hours*hour, d.end()-epoch)
			from := epoch + window*r.IntN((d.end()-epoch-span)/window+1)
			s := selection{d, fields, r.Perm(d.tables), hosts == all, from, from + span, window}
			if !s.allHosts {
				s.hosts = s.hosts[:min(hosts, d.tables)]
			}
			return build(s)
		}}
	}
	return []queryType{
		define("single-groupby-1-1-1", selection.maximums, 1, 1, 1, minute),
		define("single-groupby-1-1-12", selection.maximums, 1, 1, 12, minute),
		define("single-groupby-1-8-1", selection.maximums, 1, 8, 1, minute),
		define("single-groupby-5-1-1", selection.maximums, 5, 1, 1, minute),
		define("single-groupby-5-1-12", selection.maximums, 5, 1, 12, minute),
		define("single-groupby-5-8-1", selection.maximums, 5, 8, 1, minute),
		define("cpu-max-all-1", selection.maximums, 10, 1, 8, hour),
		define("cpu-max-all-8", selection.maximums, 10, 8, 8, hour),
		define("double-groupby-1", selection.hostAverages, 1, all, 12, hour),
		define("double-groupby-5", selection.hostAverages, 5, all, 12, hour),
		define("double-groupby-all", selection.hostAverages, 10, all, 12, hour),
		define("high-cpu-1", selection.highCPU, 10, 1, 12, minute),
		define("high-cpu-all", selection.highCPU, 10, all, 12, minute),
		define("lastpoint", selection.lastPoint, 10, all, 1, minute),
		define("groupby-orderby-limit", selection.firstWindows, 1, all, 1, minute),
	}
}

func (s selection) maximums() query {
	return query{
		sql:      fmt.Sprintf("SELECT _wstart AS ts, %s %s INTERVAL(%s)", s.fieldList("max(%s)", ", "), s.fromWhere(), s.interval()),
		want:     func() [][]any { return s.windows(s.hosts, slices.Max) },
		ordered:  true,
		questSQL: fmt.Sprintf("SELECT timestamp, %s %s SAMPLE BY %s", s.fieldList("max(%s)", ", "), s.questDBFromWhere(), s.interval()),
		promQL:   s.rangeQuery("max", "__name__"),
		promRow:  func(end int, _ string, v map[string]float64) []any { return s.appendFields(v, float64(end-s.window)) },
	}
}

// firstWindows returns the first five windows of the data, which is what TSBS asks of TDengine.
func (s selection) firstWindows() query {
	first := s
	s.from, first.from, first.to = 0, epoch, epoch+5*s.window
	unlimited := s.maximums()
	return query{sql: unlimited.sql + " LIMIT 5", questSQL: unlimited.questSQL + " LIMIT 5", want: first.maximums().want, ordered: true}
}

func (s selection) hostAverages() query {
	return query{
		sql: fmt.Sprintf("SELECT _wstart AS ts, tbname, %s %s PARTITION BY tbname INTERVAL(%s) ORDER BY tbname, ts ASC",
			s.fieldList("avg(%s)", ", "), s.fromWhere(), s.interval()),
		want: func() (rows [][]any) {
			slices.SortFunc(s.hosts, func(a, b int) int { return strings.Compare(s.table(a), s.table(b)) })
			for _, h := range s.hosts {
				for _, row := range s.windows([]int{h}, mean) {
					rows = append(rows, slices.Insert(row, 1, any(s.table(h))))
				}
			}
			return rows
		},
		ordered: true,
		questSQL: fmt.Sprintf("SELECT timestamp, hostname, %s %s SAMPLE BY %s",
			s.fieldList("avg(%s)", ", "), s.questDBFromWhere(), s.interval()),
		promQL: s.rangeQuery("avg", "__name__, hostname"),
		promRow: func(end int, host string, v map[string]float64) []any {
			return s.appendFields(v, float64(end-s.window), host)
		},
	}
}

func (s selection) highCPU() query {
	return query{
		sql:      fmt.Sprintf("SELECT ts, %s %s AND usage_user > 90.0", s.fieldList("%s", ", "), s.fromWhere()),
		questSQL: fmt.Sprintf("SELECT timestamp, %s %s AND usage_user > 90", s.fieldList("%s", ", "), s.questDBFromWhere()),
		want: func() (rows [][]any) {
			for _, h := range s.hosts {
				for p := s.pointAt(s.from); p < s.pointAt(s.to); p++ {
					if s.value(h, p, 0) > 90 {
						rows = append(rows, s.row(h, p, s.fieldCount))
					}
				}
			}
			return rows
		},
	}
}

func (s selection) lastPoint() query {
	text := fmt.Sprintf("max(last_over_time({%s}[1h])) by (__name__, hostname)", s.series())
	return query{
		sql:      "SELECT last_row(*), tbname FROM cpu GROUP BY tbname",
		questSQL: fmt.Sprintf("SELECT timestamp, %s, hostname FROM cpu LATEST ON timestamp PARTITION BY hostname", s.fieldList("%s", ", ")),
		want: func() (rows [][]any) {
			for _, h := range s.hosts {
				rows = append(rows, append(s.row(h, s.points-1, s.fieldCount), s.table(h)))
			}
			return rows
		},
		promQL: fmt.Sprintf("/api/v1/query?nocache=1&query=%s&time=%d", url.QueryEscape(text), s.end()/second),
		promRow: func(end int, host string, v map[string]float64) []any {
			return append(s.appendFields(v, float64(end-s.step)), host)
		},
	}
}

// byTag finds one host by its tag. d must have one point and one field. It is not a TSBS query.
func byTag(d *dataset, host int) query {
	q := selection{dataset: d, fieldCount: 1, hosts: []int{host}}.lastPoint()
	q.sql = fmt.Sprintf("SELECT ts, usage_user, hostname FROM cpu WHERE hostname = '%s'", d.table(host))
	return q
}

// windows returns the start of each window, and one aggregate over the hosts for each field.
func (s selection) windows(hosts []int, aggregate func([]float64) float64) (rows [][]any) {
	var values []float64
	for start := s.from; start < s.to; start += s.window {
		row := []any{float64(start)}
		for f := range s.fieldCount {
			values = values[:0]
			for p, end := s.pointAt(start), s.pointAt(start+s.window); p < end; p++ {
				for _, h := range hosts {
					values = append(values, s.value(h, p, f))
				}
			}
			row = append(row, aggregate(values))
		}
		rows = append(rows, row)
	}
	return rows
}

func (s selection) interval() string { return map[int]string{minute: "1m", hour: "1h"}[s.window] }

func (s selection) fieldList(format, separator string) string {
	return join(s.fields[:s.fieldCount], separator, func(c column) string { return fmt.Sprintf(format, c.name) })
}

func (s selection) fromWhere() string {
	times := fmt.Sprint("ts < ", s.to)
	if s.from > 0 {
		times = fmt.Sprintf("ts >= %d AND %s", s.from, times)
	}
	switch {
	case s.allHosts:
		return "FROM cpu WHERE " + times
	case len(s.hosts) == 1:
		return "FROM " + s.table(s.hosts[0]) + " WHERE " + times
	}
	return "FROM cpu WHERE tbname IN ('" + join(s.hosts, "','", s.table) + "') AND " + times
}

// series returns the PromQL label matchers. It uses regular expressions only where they are needed.
func (s selection) series() string {
	name := `__name__="cpu_usage_user"`
	if s.fieldCount > 1 {
		name = fmt.Sprintf(`__name__=~"cpu_(%s)"`, s.fieldList("%s", "|"))
	}
	switch {
	case s.allHosts:
		return name
	case len(s.hosts) == 1:
		return fmt.Sprintf("%s,hostname=%q", name, s.table(s.hosts[0]))
	}
	return fmt.Sprintf("%s,hostname=~%q", name, join(s.hosts, "|", s.table))
}

// rangeQuery evaluates each window a millisecond early, because a PromQL window includes its end.
func (s selection) rangeQuery(function, by string) string {
	text := fmt.Sprintf("%s(%[1]s_over_time({%s}[%s])) by (%s)", function, s.series(), s.interval(), by)
	return fmt.Sprintf("/api/v1/query_range?nocache=1&query=%s&start=%d.999&end=%d.999&step=%s",
		url.QueryEscape(text), (s.from+s.window)/second-1, s.to/second-1, s.interval())
}

func (s selection) appendFields(byMetric map[string]float64, row ...any) []any {
	for _, f := range s.fields {
		if v, ok := byMetric["cpu_"+f.name]; ok {
			row = append(row, v)
		}
	}
	return row
}
