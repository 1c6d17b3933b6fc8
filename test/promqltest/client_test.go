package promqltest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file implements the suite's storage and engine as HTTP clients. The embedded interfaces are
// nil, and stand for the methods that the suite does not call.

type database struct {
	storage.Storage
	cluster *programs.Cluster
	name    string
	pending prompb.WriteRequest
}

func (d *database) url(path string) string {
	return "http://root:taosdata@" + d.cluster.Hosts[0].HTTP + "/prometheus/" + path
}

func (d *database) Close() error {
	_, err := d.cluster.Client.Exec(context.Background(), "DROP DATABASE "+d.name+" PURGE")
	return err
}

func (d *database) AppenderV2(context.Context) storage.AppenderV2 { return d }

func (d *database) Rollback() error { return nil }

func (d *database) Append(_ storage.SeriesRef, set labels.Labels, _, t int64, v float64, h *histogram.Histogram, fh *histogram.FloatHistogram, _ storage.AppendV2Options) (storage.SeriesRef, error) {
	if h == nil && fh == nil { // native histograms are not stored
		d.pending.Timeseries = append(d.pending.Timeseries, prompb.TimeSeries{Labels: prompb.FromLabels(set, nil), Samples: []prompb.Sample{{Timestamp: t, Value: v}}})
	}
	return 0, nil
}

func (d *database) Commit() error {
	defer d.pending.Reset()
	body, err := d.pending.Marshal()
	if err != nil {
		return err
	}
	req, err := http.NewRequest(http.MethodPost, d.url("v1/remote_write/"+d.name), bytes.NewReader(snappy.Encode(nil, body)))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Encoding", "snappy")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("remote write: %s", resp.Status)
	}
	return nil
}

type engine struct{}

func (engine) NewInstantQuery(_ context.Context, q storage.Queryable, _ promql.QueryOpts, text string, at time.Time) (promql.Query, error) {
	return query{database: q.(*database), endpoint: "query", form: url.Values{"query": {text}, "time": {at.Format(time.RFC3339Nano)}}}, nil
}

func (engine) NewRangeQuery(_ context.Context, q storage.Queryable, _ promql.QueryOpts, text string, start, end time.Time, step time.Duration) (promql.Query, error) {
	return query{database: q.(*database), endpoint: "query_range", form: url.Values{
		"query": {text}, "start": {start.Format(time.RFC3339Nano)}, "end": {end.Format(time.RFC3339Nano)}, "step": {fmt.Sprint(step.Seconds())},
	}}, nil
}

type query struct {
	promql.Query
	database *database
	endpoint string
	form     url.Values
}

func (query) Close() {}

func (q query) Exec(context.Context) *promql.Result {
	resp, err := http.PostForm(q.database.url(q.database.name+"/api/v1/"+q.endpoint), q.form)
	if err != nil {
		return &promql.Result{Err: err}
	}
	defer resp.Body.Close()
	var answer struct {
		Error           string
		Warnings, Infos []string
		Data            struct {
			ResultType parser.ValueType
			Result     json.RawMessage
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return &promql.Result{Err: err}
	}
	if answer.Error != "" {
		return &promql.Result{Err: errors.New(strings.TrimPrefix(answer.Error, "invalid parameter: "))}
	}
	var r promql.Result
	for kind, texts := range map[error][]string{annotations.PromQLWarning: answer.Warnings, annotations.PromQLInfo: answer.Infos} {
		for _, text := range texts {
			r.Warnings.Add(fmt.Errorf("%w%s", kind, strings.TrimPrefix(text, kind.Error())))
		}
	}
	r.Value, r.Err = decodeValue(answer.Data.ResultType, answer.Data.Result)
	return &r
}

func decodeValue(kind parser.ValueType, raw []byte) (parser.Value, error) {
	switch kind {
	case parser.ValueTypeScalar:
		var s model.Scalar
		err := json.Unmarshal(raw, &s)
		return promql.Scalar{T: int64(s.Timestamp), V: float64(s.Value)}, err
	case parser.ValueTypeString:
		var s model.String
		err := json.Unmarshal(raw, &s)
		return promql.String{T: int64(s.Timestamp), V: s.Value}, err
	}
	var list []struct {
		Metric labels.Labels
		Value  model.SamplePair
		Values []model.SamplePair
	}
	err := json.Unmarshal(raw, &list)
	vector, matrix := make(promql.Vector, len(list)), make(promql.Matrix, len(list))
	for i, s := range list {
		vector[i] = promql.Sample{Metric: s.Metric, T: int64(s.Value.Timestamp), F: float64(s.Value.Value)}
		matrix[i].Metric = s.Metric
		for _, p := range s.Values {
			matrix[i].Floats = append(matrix[i].Floats, promql.FPoint{T: int64(p.Timestamp), F: float64(p.Value)})
		}
	}
	if kind == parser.ValueTypeVector {
		return vector, err
	}
	return matrix, err
}
