package promapi

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file writes responses. Lists are streamed, so a response needs little memory beyond its data.

// maxErrorBytes bounds an error message, which may quote labels or the query.
const maxErrorBytes = 2048

func writeError(w http.ResponseWriter, r *http.Request, err error) {
	status, kind := api.SenderStatus(err), "bad_data"
	code, text := outcome.Describe(err)
	switch {
	case status != http.StatusServiceUnavailable: // credentials, rights or the body
	case errors.Is(err, errParameter):
		status = http.StatusBadRequest
	case errors.Is(err, errNoPath), code == uint16(errcode.NoDatabase):
		status, kind = http.StatusNotFound, "not_found"
	case errors.Is(err, context.DeadlineExceeded):
		kind = "timeout"
	case outcome.Of(err) != outcome.Refused, code == errcode.Busy, errors.Is(err, api.ErrOverloaded), errors.Is(err, api.ErrAuthFailed):
		kind = "unavailable"
	default:
		status, kind = http.StatusUnprocessableEntity, "execution"
	}
	api.WriteSenderHeader(w, r, status)
	body := map[string]string{"status": "error", "errorType": kind, "error": printable.Truncate(text, maxErrorBytes)}
	_ = json.NewEncoder(w).Encode(body) // the client has disconnected
}

// response is the content of a successful response.
type response struct {
	resultType      string // empty unless data is the value of an expression
	data            any
	warnings, infos []string
}

// send writes the response with at most limit items, if limit is positive. result holds its memory.
func (r response) send(w http.ResponseWriter, result *query.Result, limit int) {
	out, stop := api.NewResultWriter(w, result)
	defer stop()
	e := &encoder{out: out, limit: limit}
	e.text(`{"status":"success","data":`)
	if r.resultType != "" {
		fmt.Fprintf(e.out, `{"resultType":%q,"result":`, r.resultType)
		e.value(r.data)
		e.text("}")
	} else {
		e.value(r.data)
	}
	if e.truncated {
		r.warnings = append(r.warnings, "results truncated due to limit")
	}
	if len(r.warnings) > 0 {
		e.marshal(`,"warnings":`, r.warnings)
	}
	if len(r.infos) > 0 {
		e.marshal(`,"infos":`, r.infos)
	}
	e.text("}\n")
	_ = e.out.Flush() // it returns no errors
}

// encoder writes JSON to a writer that never fails.
type encoder struct {
	out       *bufio.Writer
	limit     int
	truncated bool // a list had more than limit items
}

func (e *encoder) text(s string) { _, _ = e.out.WriteString(s) }

func (e *encoder) marshal(prefix string, v any) {
	b, _ := json.Marshal(v) // v consists of strings
	e.text(prefix)
	_, _ = e.out.Write(b)
}

func (e *encoder) value(v any) {
	switch v := v.(type) {
	case []string:
		writeList(e, v, e.limit, func(s string) { e.marshal("", s) })
	case []labels.Labels:
		writeList(e, v, e.limit, func(set labels.Labels) { e.marshal("", set) })
	case promql.Vector:
		writeList(e, v, e.limit, func(s promql.Sample) {
			e.marshal(`{"metric":`, s.Metric)
			e.text(`,"value":`)
			e.point(promql.FPoint{T: s.T, F: s.F})
			e.text("}")
		})
	case promql.Matrix:
		writeList(e, v, e.limit, func(s promql.Series) {
			e.marshal(`{"metric":`, s.Metric)
			e.text(`,"values":`)
			writeList(e, s.Floats, 0, e.point)
			e.text("}")
		})
	default:
		e.marshal("", v)
	}
}

func writeList[T any](e *encoder, items []T, limit int, write func(T)) {
	if limit > 0 && len(items) > limit {
		items, e.truncated = items[:limit], true
	}
	e.text("[")
	for i, item := range items {
		if i > 0 {
			e.text(",")
		}
		write(item)
	}
	e.text("]")
}

// point writes [seconds,"value"]. Only very large and very small values have an exponent.
func (e *encoder) point(p promql.FPoint) {
	format := byte('f')
	if size := math.Abs(p.F); size >= 1e21 || size > 0 && size < 1e-6 {
		format = 'e'
	}
	b := append(e.out.AvailableBuffer(), '[')
	if p.T%1000 == 0 {
		b = strconv.AppendInt(b, p.T/1000, 10)
	} else {
		b = strconv.AppendFloat(b, float64(p.T)/1000, 'f', -1, 64)
	}
	b = strconv.AppendFloat(append(b, `,"`...), p.F, format, -1, 64)
	_, _ = e.out.Write(append(b, `"]`...))
}
