// Package promapi serves the HTTP query API of Prometheus at /prometheus/{db}/api/v1/.
//
// Each request is a query.Task, which provides grants, failover and memory. Prometheus's own engine
// evaluates PromQL (eval.go). The leaders of the vgroups first reduce each series to the points that the
// engine needs (hints.go, read.go). table.go maps tables to series, and lists.go lists their labels.
// The engine does not account for its memory, so a request reserves an estimate in advance (cost.go).
// Parts of it cannot be cancelled, and are replaced (pattern.go, calls.go).
package promapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/query/samples"
)

// Limits of a request.
const (
	maxFormBytes  = 64 << 10
	maxParameters = 256
	maxSeconds    = samples.MaxMillis / 1000 // of times and durations, which the engine holds as nanoseconds
)

// engineVersion is the Prometheus release in go.mod. Grafana selects features by it.
const engineVersion = "3.17.1"

var (
	errParameter = errors.New("invalid parameter")
	errNoPath    = errors.New("no such path: the URL of the data source must end in /prometheus/DATABASE, " +
		"and that of remote write in /prometheus/v1/remote_write/DATABASE")
)

// Register adds the API to server. Other paths below /prometheus/ must be registered before it.
func Register(server *api.Server, auth *api.Authenticator, engine *query.Engine) {
	h := &handler{server, auth, engine}
	server.Handle("/prometheus/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := h.serve(w, r); err != nil {
			writeError(w, r, err)
		}
	}))
}

type handler struct {
	server *api.Server
	auth   *api.Authenticator
	engine *query.Engine
}

// serve writes a successful response, or returns an error before it has written anything.
func (h *handler) serve(w http.ResponseWriter, r *http.Request) error {
	session, err := h.auth.Authenticate(r)
	if err != nil {
		return err
	}

	database, endpoint, ok := strings.Cut(strings.TrimPrefix(r.URL.Path, "/prometheus/"), "/api/v1/")
	if !ok || endpoint == "write" {
		h.server.RecordUnknownPath(r)
		return errNoPath
	}

	body, err := h.server.ReadBodyUpTo(r, session.User, maxFormBytes)
	if err != nil {
		return err
	}
	defer body.Release()
	p, err := parseParams(string(body.Bytes()) + "&" + r.URL.RawQuery)
	if err != nil {
		return err
	}

	r = api.AcceptStale(r)
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(p.timeout, math.MaxInt64))
	defer cancel()
	session.Database = database
	answer, result, err := h.answer(ctx, session, endpoint, p)
	if err != nil {
		return err
	}
	defer result.Close()
	if warning := api.ReportStale(w, r); warning != "" {
		answer.warnings = append(answer.warnings, warning)
	}
	answer.send(w, result, p.limit)
	return nil
}

// answer computes a response. The result holds its memory until the caller closes it.
func (h *handler) answer(
	ctx context.Context, s access.Session, endpoint string, p params,
) (answer response, result *query.Result, err error) {
	result, err = h.engine.RunTask(ctx, s, "PromQL: "+cmp.Or(p.query, endpoint), func(ctx context.Context, t *query.Task) (err error) {
		q := &request{params: p, task: t, kept: counter{t.Memory}, tables: map[string][]*table{}}
		answer, err = q.dispatch(ctx, endpoint)
		return err
	})
	return answer, result, err
}

// params holds the parameters of all endpoints. A missing one is zero.
type params struct {
	query                   string
	selectors               []string
	time, start, end        time.Time
	step, timeout, lookback time.Duration
	limit                   int
}

func parseParams(encoded string) (params, error) {
	if strings.Count(encoded, "&") > maxParameters {
		return params{}, fmt.Errorf("%w: at most %d parameters are allowed", errParameter, maxParameters)
	}
	form, err := url.ParseQuery(encoded)
	if err != nil {
		return params{}, fmt.Errorf("%w: %w", errParameter, err)
	}
	p := params{query: form.Get("query"), selectors: form["match[]"]}
	err = cmp.Or(
		optional(form, "time", &p.time, parseTime),
		optional(form, "start", &p.start, parseTime),
		optional(form, "end", &p.end, parseTime),
		optional(form, "step", &p.step, parseDuration),
		optional(form, "timeout", &p.timeout, parseDuration),
		optional(form, "lookback_delta", &p.lookback, parseDuration),
		optional(form, "limit", &p.limit, strconv.Atoi),
	)
	return p, err
}

// optional parses a parameter into value if it is present.
func optional[T any](form url.Values, name string, value *T, parse func(string) (T, error)) (err error) {
	if text := form.Get(name); text != "" {
		if *value, err = parse(text); err != nil {
			return fmt.Errorf("%w %q: cannot parse %.64q", errParameter, name, text)
		}
	}
	return nil
}

// parseTime parses Unix seconds or RFC 3339, and clamps the time to maxSeconds around 1970.
func parseTime(text string) (time.Time, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(seconds) {
		t, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return t, err
		}
		seconds = float64(t.UnixMilli()) / 1000
	}
	return time.UnixMilli(int64(math.Round(1000 * min(max(seconds, -maxSeconds), maxSeconds)))), nil
}

// parseDuration parses seconds, or a duration such as 1h30m.
func parseDuration(text string) (time.Duration, error) {
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds <= maxSeconds {
		return time.Duration(math.Round(1000*seconds)) * time.Millisecond, nil
	}
	d, err := model.ParseDuration(text)
	return time.Duration(d), err
}

// request is the state of one request. Its goroutine owns it.
type request struct {
	params
	task   *query.Task
	kept   counter             // memory that is in use until the response has been sent
	tables map[string][]*table // the super tables that have been looked up

	patterns patterns
}

func (r *request) dispatch(ctx context.Context, endpoint string) (response, error) {
	switch endpoint {
	case "query", "query_range":
		return r.evaluate(ctx, endpoint == "query_range")
	case "series":
		return r.listSeries(ctx)
	case "labels":
		return r.listNames(ctx)
	case "status/buildinfo":
		return response{data: map[string]string{"version": engineVersion}}, nil
	case "metadata": // Grafana asks for this and the next two, which are not stored
		return response{data: struct{}{}}, nil
	case "query_exemplars":
		return response{data: []string{}}, nil
	case "rules":
		return response{data: map[string][]string{"groups": {}}}, nil
	}
	name, hasPrefix := strings.CutPrefix(endpoint, "label/")
	name, hasSuffix := strings.CutSuffix(name, "/values")
	if !hasPrefix || !hasSuffix {
		return response{}, errNoPath
	}
	return r.listValues(ctx, model.UnescapeName(name, model.ValueEncodingEscaping))
}
