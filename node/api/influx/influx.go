// Package influx serves the write endpoints of InfluxDB 1, 2 and 3, and the query endpoint of InfluxDB 1.
// It keeps no state. See line-protocol.md and influxql.md in docs/reference.
package influx

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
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
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// version is the release of InfluxDB that clients see: the last of 1.x, which has both write endpoints.
const version = "1.8.10"

const pathV3 = "/api/v3/write_lp"

var protocol = &schemaless.Protocol{Name: "influx", Item: "line", TimeColumn: "_ts", ParseSeries: parseSeries}

var precisions = map[string]time.Duration{
	"": time.Nanosecond, "n": time.Nanosecond, "ns": time.Nanosecond, "u": time.Microsecond, "us": time.Microsecond,
	"ms": time.Millisecond, "s": time.Second, "m": time.Minute, "h": time.Hour,
}

// precisionsV3 holds the further names of InfluxDB 3. Its default is to guess.
var precisionsV3 = map[string]time.Duration{
	"": guessedUnit, "auto": guessedUnit,
	"nanosecond": time.Nanosecond, "microsecond": time.Microsecond, "millisecond": time.Millisecond, "second": time.Second,
}

// guessedUnit stands for the result of guessUnit for each line.
const guessedUnit time.Duration = -1

// guessUnit returns the coarsest unit in which ts is within 5e9 seconds of 1970, or before June 2128, as InfluxDB 3 does.
func guessUnit(ts int64) time.Duration {
	unit := time.Second
	for bound := int64(5e9); unit > time.Nanosecond && (ts >= bound || ts <= -bound); bound *= 1000 {
		unit /= 1000
	}
	return unit
}

type handler struct {
	senders *api.Senders
	writer  *schemaless.Writer
	engine  *query.Engine
}

// Register adds the endpoints to server, at InfluxDB's paths and at TDengine's.
func Register(server *api.Server, senders *api.Senders, writer *schemaless.Writer, engine *query.Engine) {
	h := &handler{senders, writer, engine}
	for _, prefix := range []string{"", "/influxdb/v1"} {
		server.Handle(prefix+"/write", http.HandlerFunc(h.writeV1))
		server.Handle(prefix+"/api/v2/write", http.HandlerFunc(h.writeV2))
		server.Handle(prefix+"/buffer/write", http.HandlerFunc(h.reportBuffer))
		server.Handle(prefix+"/query", http.HandlerFunc(h.query))
		server.Handle(prefix+"/ping", http.HandlerFunc(ping))
		server.Handle(prefix+"/health", http.HandlerFunc(health))
	}
	server.Handle(pathV3, http.HandlerFunc(h.writeV3))
}

// ping and health need no account. The server answers them itself, with 503, while the host cannot serve.
func ping(w http.ResponseWriter, r *http.Request) {
	if verbose := r.URL.Query().Get("verbose"); verbose == "" || verbose == "0" || verbose == "false" {
		respond(w, r, nil, nil)
		return
	}
	respond(w, r, map[string]string{"version": version}, nil)
}

func health(w http.ResponseWriter, r *http.Request) {
	respond(w, r, map[string]any{
		"name":    "influxdb",
		"status":  "pass",
		"message": "ready for writes",
		"checks":  []any{},
		"version": version,
	}, nil)
}

// statusError is an error with its HTTP status.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

var errMethod = &statusError{http.StatusMethodNotAllowed, "send a POST"}

// errorCodes holds the error codes of InfluxDB 2.
var errorCodes = map[int]string{
	http.StatusBadRequest: "invalid", http.StatusUnauthorized: "unauthorized", http.StatusForbidden: "forbidden",
	http.StatusNotFound: "not found", http.StatusMethodNotAllowed: "method not allowed",
	http.StatusRequestEntityTooLarge: "request too large", http.StatusServiceUnavailable: "unavailable",
}

// respond sends result as JSON, or 204 if it is nil. An error has the members of both InfluxDB 1 and 2.
func respond(w http.ResponseWriter, r *http.Request, result any, err error) {
	w.Header().Set("X-Influxdb-Version", version)
	status := http.StatusOK
	if err != nil {
		status = statusOf(err)
		members := map[string]any{"error": err.Error(), "code": errorCodes[status], "message": err.Error()}
		rejected, isPartial := errors.AsType[*schemaless.RejectedError](err)
		if isPartial && rejected.All != nil {
			members["rejected"] = rejected.All
		}
		if isPartial && r.URL.Path == pathV3 {
			addLinesV3(members, rejected)
		}
		result = members
	} else if result == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	api.WriteSenderHeader(w, r, status)
	_ = json.NewEncoder(w).Encode(result) // fails only if the client has disconnected
}

func statusOf(err error) int {
	if e, ok := errors.AsType[*statusError](err); ok {
		return e.status
	}
	return api.SenderStatus(err)
}

func (h *handler) writeV1(w http.ResponseWriter, r *http.Request) {
	ctx, tally := rpc.WithTally(r.Context())
	r = r.WithContext(ctx)
	err := h.senders.ServeWrite(r, r.URL.Query().Get("db"), statusOf, func(s access.Session, body []byte) error {
		err := h.write(r, s, r.URL.Query().Get("rp"), nil, body)
		if errors.Is(err, &meta.Error{Code: errcode.NoDatabase}) { // on this text, Telegraf creates it and retries
			err = &statusError{http.StatusNotFound, fmt.Sprintf("database not found: %q", s.Database)}
		}
		return err
	})
	api.ReportChanges(w, tally) // for tnode import
	respond(w, r, nil, keepBatch(r, api.ApplyPreference(w, r, err)))
}

func (h *handler) writeV2(w http.ResponseWriter, r *http.Request) {
	database, policy, _ := strings.Cut(r.URL.Query().Get("bucket"), "/")
	err := h.senders.ServeWrite(r, database, statusOf, func(s access.Session, body []byte) error {
		return h.write(r, s, policy, nil, body)
	})
	respond(w, r, nil, api.ApplyPreference(w, r, err))
}

func (h *handler) writeV3(w http.ResponseWriter, r *http.Request) {
	err := h.senders.ServeWrite(r, r.URL.Query().Get("db"), statusOf, func(s access.Session, body []byte) error {
		s.Itemizes = true
		return h.write(r, s, "", precisionsV3, body)
	})
	respond(w, r, nil, api.ApplyPreference(w, r, err))
}

// addLinesV3 adds the members in which the clients of InfluxDB 3 look for the rejected lines.
func addLinesV3(members map[string]any, rejected *schemaless.RejectedError) {
	type line struct {
		Number  int    `json:"line_number"`
		Message string `json:"error_message"`
	}
	known := rejected.All
	if known == nil {
		known = []schemaless.Rejection{{Position: rejected.First, Reason: rejected.Reason}}
	}
	var lines []line
	for _, r := range known {
		lines = append(lines, line{r.Position, r.Reason})
	}
	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(a.Number, b.Number) })
	members["data"] = lines
	members["error"] = rejected.Error() + " (partial write of line protocol occurred)" // they require these words
}

// write stores a batch. ownPrecisions are those of its endpoint, and take precedence over precisions.
func (h *handler) write(r *http.Request, s access.Session, policy string, ownPrecisions map[string]time.Duration, body []byte) error {
	if r.Method != http.MethodPost {
		return errMethod
	}
	if err := sql.CheckDatabaseName(s.Database); err != nil {
		return &statusError{http.StatusBadRequest, "the parameter db or bucket must name a database: " + err.Error()}
	}
	if policy != "" && policy != cmp.Or(h.writer.DefaultPolicy(s.Database), influxql.DefaultPolicy) {
		return h.rejectPolicy(r.Context(), s, policy, body)
	}

	precision := r.URL.Query().Get("precision")
	rows, err := writeLines(r.Context(), h.writer, s, body, cmp.Or(ownPrecisions[precision], precisions[precision]))
	if ceiling := ceilingOf(r); ceiling > 0 {
		h.senders.Paced(s.Sender(s.Database), rows, ceiling)
		h.senders.Identified(s.Sender(s.Database), telegrafOf(r))
	}
	return err
}

// rejectPolicy rejects and counts all lines for another retention policy. In InfluxDB they would have
// their own rows, so they must not overwrite those of the database.
func (h *handler) rejectPolicy(ctx context.Context, s access.Session, policy string, lines []byte) error {
	reason := fmt.Errorf("retention policy not found: %.64q; "+
		"a database has only its default policy, so send these lines to the database %s, without a policy",
		policy, schemaless.PolicyDatabase(s.Database, printable.Truncate(policy, 64)))
	_, err := h.writer.Write(ctx, s, protocol, 0, func(b *schemaless.Batch) error {
		for p := (parser{rest: lines}); p.next(); {
			b.Reject(p.line, reason)
			_ = p.parseLine() // only skips the newlines within strings
		}
		return nil
	})
	return err
}

// WriteLines stores lines in s.Database, with the results of schemaless.Writer.Write. It modifies
// lines. precision is the unit of their timestamps, such as "ms"; the default is nanoseconds.
func WriteLines(ctx context.Context, w *schemaless.Writer, s access.Session, lines []byte, precision string) (int64, error) {
	return writeLines(ctx, w, s, lines, precisions[precision])
}

// writeLines is like WriteLines for a unit, which is zero for an unknown precision.
func writeLines(ctx context.Context, w *schemaless.Writer, s access.Session, lines []byte, unit time.Duration) (int64, error) {
	if unit == 0 {
		return 0, &statusError{http.StatusBadRequest, "precision must be ns, us, ms, s, m or h"}
	}
	convertLineEnds(lines)
	return w.Write(ctx, s, protocol, len(lines), func(b *schemaless.Batch) error {
		hasEscapes := bytes.IndexByte(lines, '\\') >= 0
		names := unescaper{batch: b}
		for p := (parser{rest: lines}); p.next(); {
			line := p.line
			syntaxErr := p.parseLine()
			if syntaxErr == nil && hasEscapes {
				if err := names.unescape(&p); err != nil {
					return err
				}
			}
			if syntaxErr != nil && !b.DescribesRejection() {
				b.Reject(line, syntaxErr)
				continue
			}
			b.SetSeries(p.key)
			if syntaxErr != nil {
				b.RejectCurrent(line, syntaxErr)
				continue
			}
			ts, lineUnit := p.timestamp(unit, b.Now())
			if err := b.Add(line, ts, lineUnit, p.fields); err != nil {
				return err
			}
		}
		return nil
	})
}

// timestamp returns the time of the last line and its unit, for a request with the given unit and time.
func (p *parser) timestamp(unit time.Duration, now time.Time) (int64, time.Duration) {
	switch {
	case !p.hasTime:
		unit = max(unit, time.Nanosecond)
		return now.UnixNano() / int64(unit), unit
	case unit == guessedUnit:
		return p.time * int64(guessUnit(p.time)), time.Nanosecond // a Batch needs one unit; every guess fits
	}
	return p.time, unit
}
