package tsbs

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tarbitrator/tarbitrator/test/support/resultset"
)

// A metric is the encoded labels of a series, and its values at regular times.
type metric struct {
	labels []byte
	values []float64
}

// newMetric takes the labels as alternating names and values.
func newMetric(name string, values []float64, pairs ...string) metric {
	m := metric{values: values}
	labels.FromStrings(append(pairs, "__name__", name)...).Range(func(l labels.Label) {
		label := appendField(nil, 1, []byte(l.Name))
		label = appendField(label, 2, []byte(l.Value))
		m.labels = appendField(m.labels, 1, label)
	})
	return m
}

func appendField(b []byte, number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), content)
}

// remoteRequest encodes the values [from, to) of each metric for remote write 1.0. Value i has the
// time start + i*step.
func remoteRequest(metrics []metric, from, to, start, step int) []byte {
	var request, series, sample []byte
	for _, m := range metrics {
		series = append(series[:0], m.labels...)
		for i := from; i < to; i++ {
			sample = protowire.AppendTag(sample[:0], 1, protowire.Fixed64Type)
			sample = protowire.AppendFixed64(sample, math.Float64bits(m.values[i]))
			sample = protowire.AppendTag(sample, 2, protowire.VarintType)
			sample = protowire.AppendVarint(sample, uint64(start+i*step))
			series = appendField(series, 2, sample)
		}
		request = appendField(request, 1, series)
	}
	return snappy.Encode(nil, request)
}

func chart(text string, from, to, step int) query {
	return query{promQL: fmt.Sprintf("/api/v1/query_range?nocache=1&query=%s&start=%d&end=%d&step=%d",
		url.QueryEscape(text), from/second, to/second, step/second)}
}

// promSummary runs a query, and returns one row: the number of values or names, and the sum of the values.
func (s *system) promSummary(q query) [][]any {
	c := conn{address: s.address}
	defer c.close()
	_, err := s.send(&c, q)
	s.must(err)
	if strings.Contains(q.promQL, "/label/") {
		var response struct{ Data []string }
		s.must(json.Unmarshal(c.body.Bytes(), &response))
		return summary(make([]float64, len(response.Data)))
	}
	var response struct{ Data struct{ Result []promSeries } }
	s.must(json.Unmarshal(c.body.Bytes(), &response))
	var values []float64
	for _, series := range response.Data.Result {
		if series.Values == nil {
			series.Values = append(series.Values, series.Value)
		}
		for _, sample := range series.Values {
			v, _ := sample[1].Float64() // Unmarshal has validated it
			values = append(values, v)
		}
	}
	return summary(values)
}

func summary(values []float64) [][]any { return [][]any{{float64(len(values)), sum(values)}} }

// machineMetrics returns 200 series for each host, like those of Prometheus's node exporter.
func machineMetrics(hosts, points int) (metrics []metric) {
	random := rand.New(rand.NewPCG(1, 2))
	counters, gauges := make([][]float64, 37), make([][]float64, 23)
	for k := range counters {
		total := 0.0
		for range points {
			total += random.Float64() * float64(k+1)
			counters[k] = append(counters[k], round(total, 2))
		}
	}
	for k := range gauges {
		gauges[k] = walk(random, points, 4e9, 1e6, -3)
	}
	anyOf := func(list [][]float64) []float64 { return list[random.IntN(len(list))] }
	for h := range hosts {
		add := func(name string, values []float64, pairs ...string) {
			pairs = append(pairs, "instance", fmt.Sprintf("box%d:9100", h), "job", "machines", "site", fmt.Sprint("hall", h%4))
			metrics = append(metrics, newMetric(name, values, pairs...))
		}
		for cpu := range 8 {
			for mode := range strings.FieldsSeq("idle user system iowait irq softirq nice steal") {
				add("cpu_seconds_total", anyOf(counters), "cpu", strconv.Itoa(cpu), "mode", mode)
			}
		}
		for device := range strings.FieldsSeq("lo eth0 eth1 veth7") {
			add("net_bytes_total", anyOf(counters), "device", device)
		}
		add("mem_free_bytes", anyOf(gauges))
		add("mem_total_bytes", anyOf(gauges))
		for i := range 80 {
			add(fmt.Sprint("other_", i), anyOf(gauges))
		}
		for pump := range 5 {
			for i, le := range strings.Fields("0.01 0.02 0.05 0.1 0.2 0.5 1 2 5 +Inf") {
				add("poll_seconds_bucket", counters[4*i], "pump", strconv.Itoa(pump), "le", le)
			}
		}
	}
	return metrics
}

func dashboardPanels(end int) []queryType {
	recent := func(text string) query { return chart(text, end-hour, end, 15*second) }
	long := func(text string) query { return chart(text, end-5*hour, end, minute) }
	instant := func(text string) query {
		return query{promQL: fmt.Sprintf("/api/v1/query?nocache=1&query=%s&time=%d", url.QueryEscape(text), end/second)}
	}
	span := fmt.Sprintf("start=%d&end=%d", (end-hour)/second, end/second)
	return []queryType{
		fixed("one gauge, 1 h", recent(`mem_free_bytes{instance="box0:9100",job="machines"}`)),
		fixed("one host's CPU by mode, 5 h", long(`sum by (mode) (rate(cpu_seconds_total{instance="box0:9100"}[5m]))`)),
		fixed("idle CPU of each host, 5 h", long(`avg by (instance) (rate(cpu_seconds_total{mode="idle"}[5m]))`)),
		fixed("all CPU by mode, 5 h", long(`sum by (mode) (rate(cpu_seconds_total[5m]))`)),
		fixed("ratio of two gauges, 5 h", long(`mem_free_bytes / mem_total_bytes`)),
		fixed("top 5 with a regex, 5 h", long(`topk(5, rate(net_bytes_total{device!~"lo|veth.*"}[5m]))`)),
		fixed("histogram p99, 1 h", recent(`histogram_quantile(0.99, sum by (le, pump) (rate(poll_seconds_bucket[5m])))`)),
		fixed("alert rule, instant", instant(`sum by (instance) (rate(cpu_seconds_total{mode!="idle"}[5m])) > 1`)),
		fixed("metric name by regex, instant", instant(`sum({__name__=~"mem_.*"})`)),
		fixed("list of metric names", query{promQL: "/api/v1/label/__name__/values?" + span}),
		fixed("values of a label", query{promQL: "/api/v1/label/instance/values?match%5B%5D=cpu_seconds_total&" + span}),
	}
}

func measureDashboard(t *testing.T, r *report, sizes []int) {
	const points, step, batchPoints, batchSeries = 1440, 15 * second, 120, 1000
	const offset = 1234 // no sample is on the edge of a window, where Prometheus 2 and 3 differ
	metrics := machineMetrics(sizes[0], points)
	var bodies [][]byte
	for from := 0; from < points; from += batchPoints {
		for batch := range slices.Chunk(metrics, batchSeries) {
			bodies = append(bodies, remoteRequest(batch, from, from+batchPoints, plantEpoch+offset, step))
		}
	}
	systems := append(startSystems(t, defaultVgroups), startPrometheus(t)...)
	for _, s := range systems {
		s.writeRemote(bodies, 1) // Prometheus needs them in order
		s.settle()
	}
	for _, panel := range dashboardPanels(plantEpoch + points*step) {
		if !isSelected(panel.name) {
			continue
		}
		q := panel.generate(nil)
		ours := systems[0].promSummary(q)
		for _, s := range systems {
			theirs := s.promSummary(q)
			if theirs[0][0] == 0.0 {
				t.Errorf("%s is empty on %s", panel.name, s.name)
			}
			if s.name == victoriaName {
				continue // it defines rate differently
			}
			if err := resultset.Diff(ours, theirs); err != nil {
				t.Errorf("%s: number and sum of the values differ from %s: %v", panel.name, s.name, err)
			}
		}
		timeQueries(r, systems, panel, nil)
	}
}
