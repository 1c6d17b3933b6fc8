package influx

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/influxql"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file serves /query. It computes all results before it sends the first, so the status is reliable.

const (
	maxFormBytes     = 4 * influxql.MaxQueryBytes // URL encoding triples a byte
	maxParameters    = 256
	maxErrorBytes    = 2048 // an error may quote the query
	defaultChunkRows = 10_000
)

func (h *handler) query(w http.ResponseWriter, r *http.Request) {
	reading := api.AcceptStale(r)
	err := h.senders.Serve(reading, maxFormBytes, func(s access.Session, body []byte) error {
		form, err := parseForm(string(body) + "&" + r.URL.RawQuery)
		if err != nil {
			return badRequest(err)
		}
		switch name, err := parseCreate(form.Get("q")); {
		case err != nil:
			return badRequest(err)
		case name != "":
			return h.create(w, r, s, name)
		}
		return h.read(w, reading, s, form)
	})
	if err != nil {
		respond(w, r, nil, err)
	}
}

func parseForm(encoded string) (url.Values, error) {
	if strings.Count(encoded, "&") > maxParameters {
		return nil, fmt.Errorf("at most %d parameters are allowed", maxParameters)
	}
	// curl -d does not escape the semicolon between statements.
	return url.ParseQuery(strings.ReplaceAll(encoded, ";", "%3B"))
}

func badRequest(err error) error { return &statusError{http.StatusBadRequest, errorText(err)} }

func errorText(err error) string {
	_, text := outcome.Describe(err)
	return printable.Truncate(text, maxErrorBytes)
}

// createDatabase is recognized without the parser, so that a collector never waits for the memory of queries.
var createDatabase = regexp.MustCompile(`(?i)^\s*CREATE\s+DATABASE\s+("[^"\\]+"|\w+)(?:\s+WITH\s+NAME\s+("[^"\\]+"|\w+))?[\s;]*$`)

// parseCreate returns the database that text creates, or "" if it is another statement.
func parseCreate(text string) (string, error) {
	match := createDatabase.FindStringSubmatch(text)
	if match == nil {
		return "", nil
	}
	if policy := strings.Trim(match[2], `"`); policy != "" && policy != influxql.DefaultPolicy {
		return "", fmt.Errorf("retention policy %.64q cannot be created: give it a database of its own, as tnode migrate does", policy)
	}
	name := strings.Trim(match[1], `"`)
	return name, cmp.Or(sql.CheckDatabaseName(name), meta.CheckDatabaseName(name))
}

func (h *handler) create(w http.ResponseWriter, r *http.Request, s access.Session, name string) error {
	if r.Method != http.MethodPost {
		return errMethod
	}
	if err := h.writer.CreateDatabase(r.Context(), s, name); err != nil {
		return err
	}
	respond(w, r, json.RawMessage(`{"results":[{"statement_id":0}]}`), nil)
	return nil
}

// read sends the results of SELECT and SHOW statements, or returns an error before it has sent anything.
func (h *handler) read(w http.ResponseWriter, r *http.Request, s access.Session, form url.Values) error {
	e, err := newEncoder(r, form)
	if err != nil {
		return badRequest(err)
	}

	s.Database = printable.Truncate(form.Get("db"), sql.MaxName)
	request := influxql.Request{
		Text: form.Get("q"), Params: form.Get("params"), Database: s.Database, Policy: form.Get("rp"),
		PolicyOf: h.writer.DefaultPolicy,
	}
	var results []influxql.Result
	held, err := h.engine.RunUnboundTask(r.Context(), s, request.Description(), func(ctx context.Context, t *query.Task) (err error) {
		results, err = influxql.Run(ctx, t, request)
		return err
	})
	if err != nil {
		if isFaultOfQuery(err) {
			return badRequest(err)
		}
		return err
	}
	defer held.Close()

	// An error that a retry or another account may avoid needs an HTTP status, and not a place in the results.
	if err := results[len(results)-1].Err; err != nil && !isFaultOfQuery(err) {
		return err
	}

	e.warning = api.ReportStale(w, r)
	w.Header().Set("X-Influxdb-Version", version)
	w.Header().Set("Content-Type", "application/json")
	out, stop := api.NewResultWriter(w, held)
	defer stop()
	e.out = out
	e.results(results)
	return out.Flush()
}

// isFaultOfQuery reports whether neither a retry nor another account would avoid err.
func isFaultOfQuery(err error) bool {
	code, _ := outcome.Describe(err)
	denied := api.SenderStatus(err) != http.StatusServiceUnavailable
	return outcome.Of(err) == outcome.Refused && code != errcode.Busy && !denied
}

// An encoder writes InfluxDB's JSON to a writer that never fails.
type encoder struct {
	out       *bufio.Writer
	epoch     time.Duration // the unit of times; zero selects RFC 3339
	chunkRows int           // zero selects a single JSON object
	warning   string        // for every result; may be empty
}

func newEncoder(r *http.Request, form url.Values) (*encoder, error) {
	if strings.HasSuffix(r.Header.Get("Accept"), "/csv") {
		return nil, sql.UnsupportedUse("a response in CSV", "use influx -format csv, or tnode export")
	}
	e := &encoder{}
	if name := form.Get("epoch"); name != "" && name != "rfc3339" {
		e.epoch = precisions[name]
		if e.epoch == 0 {
			return nil, errors.New("epoch must be ns, u, ms, s, m or h")
		}
	}
	if form.Get("chunked") == "true" {
		e.chunkRows = defaultChunkRows
		if n, err := strconv.Atoi(form.Get("chunk_size")); err == nil && n > 0 {
			e.chunkRows = n
		}
	}
	return e, nil
}

func (e *encoder) text(s string)   { _, _ = e.out.WriteString(s) }
func (e *encoder) bytes(b []byte)  { _, _ = e.out.Write(b) }
func (e *encoder) quoted(s string) { e.bytes(api.AppendJSONString(e.out.AvailableBuffer(), s)) }

// list writes n items, separated by commas.
func (e *encoder) list(start string, n int, item func(i int), end string) {
	e.text(start)
	for i := range n {
		if i > 0 {
			e.text(",")
		}
		item(i)
	}
	e.text(end)
}

// partial says which parts of a chunk the next chunk continues.
type partial struct{ series, result bool }

func (e *encoder) results(all []influxql.Result) {
	if e.chunkRows == 0 {
		e.list(`{"results":[`, len(all), func(id int) { e.result(id, all[id], partial{}) }, "]}\n")
		return
	}
	for id, r := range all {
		if len(r.Series) == 0 {
			e.chunk(id, r, partial{})
		}
		for i, s := range r.Series {
			part := *s
			chunk := influxql.Result{Series: []*influxql.Series{&part}, Columns: r.Columns, TagKeys: r.TagKeys, Zone: r.Zone}
			rest := s.Rows
			for ; len(rest) > e.chunkRows; rest = rest[e.chunkRows:] {
				part.Rows = rest[:e.chunkRows]
				e.chunk(id, chunk, partial{series: true, result: true})
			}
			part.Rows = rest
			e.chunk(id, chunk, partial{result: i+1 < len(r.Series)})
		}
	}
}

func (e *encoder) chunk(id int, r influxql.Result, more partial) {
	e.text(`{"results":[`)
	e.result(id, r, more)
	e.text("]}\n")
}

func (e *encoder) result(id int, r influxql.Result, more partial) {
	fmt.Fprintf(e.out, `{"statement_id":%d`, id)
	if r.Err != nil {
		e.text(`,"error":`)
		e.quoted(errorText(r.Err))
	}
	if len(r.Series) > 0 {
		e.list(`,"series":[`, len(r.Series), func(i int) { e.series(r, r.Series[i], more.series) }, "]")
	}
	if e.warning != "" {
		e.text(`,"messages":[{"level":"warning","text":`)
		e.quoted(e.warning)
		e.text("}]")
	}
	e.endObject(more.result)
}

func (e *encoder) endObject(isPartial bool) {
	if isPartial {
		e.text(`,"partial":true`)
	}
	e.text("}")
}

// series writes the members in InfluxDB's order, on which streaming parsers depend.
func (e *encoder) series(r influxql.Result, s *influxql.Series, isPartial bool) {
	e.text("{")
	if s.Name != "" {
		e.text(`"name":`)
		e.quoted(s.Name)
		e.text(",")
	}
	if len(s.Tags) > 0 {
		e.list(`"tags":{`, len(s.Tags), func(i int) {
			e.quoted(r.TagKeys[i])
			e.text(":")
			e.quoted(s.Tags[i])
		}, "},")
	}
	e.list(`"columns":[`, len(r.Columns), func(i int) { e.quoted(r.Columns[i]) }, "]")
	if len(s.Rows) > 0 {
		e.list(`,"values":[`, len(s.Rows), func(i int) { e.row(s.Rows[i], r.Zone) }, "]")
	}
	e.endObject(isPartial)
}

func (e *encoder) row(row influxql.Row, zone *time.Location) {
	b := append(e.out.AvailableBuffer(), '[')
	switch {
	case zone == nil:
	case e.epoch > 0:
		b = strconv.AppendInt(b, row.Time/int64(e.epoch), 10)
		b = append(b, ',')
	default:
		b = time.Unix(0, row.Time).In(zone).AppendFormat(append(b, '"'), time.RFC3339Nano)
		b = append(b, `",`...)
	}
	e.bytes(b)
	e.list("", len(row.Values), func(i int) { e.bytes(appendValue(e.out.AvailableBuffer(), row.Values[i])) }, "]")
}

func appendValue(b []byte, value any) []byte {
	switch v := value.(type) {
	case float64:
		return api.AppendJSONFloat(b, v, 64)
	case int64:
		return strconv.AppendInt(b, v, 10)
	case uint64:
		return strconv.AppendUint(b, v, 10)
	case bool:
		return strconv.AppendBool(b, v)
	case string:
		return api.AppendJSONString(b, v)
	}
	return append(b, "null"...)
}
