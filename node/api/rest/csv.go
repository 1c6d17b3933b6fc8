package rest

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file serves /rest/csv, which returns the result of a SELECT to a spreadsheet. It uses GET, because
// Excel's Power Query sends credentials with no other method.
//
// Invariant: a response that has status 200 and ends regularly has all rows.

// csvParams are the query parameters of /rest/csv.
type csvParams struct {
	statement string
	zone      timeZone // conn_tz, or nil for the host's zone
	format    csvformat.Format
}

// parseCSVParams parses a query string that a person may have typed. It refuses unknown names, because
// an unescaped & would otherwise cut the statement short.
func parseCSVParams(raw string) (p csvParams, _ error) {
	for pair := range strings.SplitSeq(raw, "&") {
		// A browser escapes typed spaces, but leaves a typed plus, which would turn a+b into a AS b.
		if strings.HasPrefix(pair, "q=") && strings.Contains(pair, "+") && strings.Contains(pair, "%20") {
			return p, errors.New("q has both %20 and +, which also means a space: write a plus sign as %2B")
		}
	}
	values, err := url.ParseQuery(strings.ReplaceAll(raw, ";", "%3B"))
	if err != nil {
		return p, fmt.Errorf("%w: write a percent sign as %%25", err)
	}

	p.format.Delimiter = ','
	for name, list := range values {
		switch name {
		case "q":
			p.statement = strings.TrimSpace(list[0])
		case "conn_tz":
			p.zone, err = zoneOf(list[0])
		case "delimiter":
			p.format.Delimiter, err = csvformat.ParseDelimiter(list[0])
		case "decimal_comma":
			p.format.DecimalComma, err = parseSwitch(list[0])
		case "raw_text":
			p.format.RawText, err = parseSwitch(list[0])
		default:
			err = errors.New("is unknown: use q, conn_tz, delimiter, decimal_comma or raw_text, and write & in a statement as %26")
		}
		if err == nil && len(list) > 1 {
			err = errors.New("is repeated")
		}
		if err != nil {
			return p, fmt.Errorf("parameter %.40q: %w", name, err)
		}
	}
	if p.statement == "" {
		return p, errors.New("expected a SELECT in the parameter q")
	}
	return p, nil
}

// parseSwitch parses a boolean parameter. Its name alone means true.
func parseSwitch(value string) (bool, error) {
	on, err := strconv.ParseBool(cmp.Or(value, "true"))
	if err != nil {
		return false, errors.New("must be true or false")
	}
	return on, nil
}

// serveCSV serves GET /rest/csv, /rest/csv/ and /rest/csv/{db}.
func (h *Handler) serveCSV(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	// Over plain HTTP, a browser does not say which site has caused a request. These headers hide the response from it.
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
	w.Header().Set("X-Content-Type-Options", "nosniff")

	database := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/rest/csv"), "/")
	p, err := parseCSVParams(r.URL.RawQuery)
	switch {
	case r.Method != http.MethodGet:
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "send a GET, with the statement in the parameter q", http.StatusMethodNotAllowed)
	case isCrossSite(r):
		http.Error(w, "request from another web site refused: paste the address into the browser", http.StatusForbidden)
	case strings.Contains(database, "/"):
		http.Error(w, "no such path: "+r.URL.Path, http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusBadRequest)
	default:
		if err := h.runCSV(w, r, database, p); err != nil {
			failCSV(w, err)
		}
	}
}

// isCrossSite reports whether a page of another site has caused r, which may then carry a password that the
// browser has cached. The server applies the same check to all requests, but exempts GET.
func isCrossSite(r *http.Request) bool {
	post := *r
	post.Method = http.MethodPost
	return new(http.CrossOriginProtection).Check(&post) != nil
}

// runCSV runs the statement and sends its result. It returns an error only before the response has begun.
func (h *Handler) runCSV(w http.ResponseWriter, r *http.Request, database string, p csvParams) error {
	session, err := h.auth.Authenticate(r)
	if err != nil {
		h.auth.RecordFailure(r, session.User, err)
		return err
	}

	// Browsers and proxies repeat a GET at will, so it must change nothing.
	parsed, err := sql.Parse(p.statement)
	if err != nil {
		return err
	}
	if _, isSelect := parsed.(*sql.Select); !isSelect {
		return &sql.Error{Code: errcode.NotSupported, Text: "/rest/csv runs no statement other than SELECT: post it to /rest/sql"}
	}

	session.Database, session.Zone = database, p.zone
	r = api.AcceptStale(r)
	result, err := h.runner.Run(r.Context(), session, []byte(p.statement))
	api.ReportStale(w, r)
	if err != nil {
		return err
	}
	defer result.Close()

	out, stop := api.NewResultWriter(w, result)
	defer stop()
	response := csvResponse{to: w, request: r, out: out, csv: csvformat.Writer{Format: p.format}}
	return response.send(result, cmp.Or(p.zone, h.config.Zone))
}

// failCSV sends err as text. The status is never 200, because a spreadsheet would load that text as its data.
func failCSV(w http.ResponseWriter, err error) {
	f := api.Describe(err)
	status := f.Status
	switch _, isInvalid := errors.AsType[*sql.Error](err); {
	case status == http.StatusUnauthorized, f.Code == errcode.AuthFailure:
		status = http.StatusUnauthorized
		api.SetChallenge(w)
	case f.Code == errcode.Denied:
		status = http.StatusForbidden
	case f.Code == errcode.NoDatabase, f.Code == errcode.NoTable:
		status = http.StatusNotFound
	case errors.Is(err, errNeedsChunks):
		status = http.StatusHTTPVersionNotSupported
	case f.Code == errcode.NoMemory, f.Code == errcode.QueryTimeout, f.Code == errcode.Killed: // the statement is valid
		status = http.StatusServiceUnavailable
	case isInvalid:
		status = http.StatusBadRequest
	case status == http.StatusOK:
		status = http.StatusServiceUnavailable
	}
	http.Error(w, f.Text, status)
}

var errNeedsChunks = errors.New("over HTTP/1.0, an interrupted transfer of this long result would look complete: " +
	"use HTTP/1.1; nginx needs proxy_http_version 1.1")

// A csvResponse sends one result. It holds back the first chunk, so that an early failure still gets its status.
type csvResponse struct {
	to      http.ResponseWriter
	request *http.Request
	out     *bufio.Writer // writes to the field to, and aborts the handler if that fails
	csv     csvformat.Writer
	begun   bool // the status 200 has been sent
}

// send writes result with its times in zone. It returns an error only if nothing was sent.
func (c *csvResponse) send(result *query.Result, zone timeZone) error {
	err := WriteCSV(c.request.Context(), &c.csv, result, zone, func() error {
		if len(c.csv.Bytes) < chunkBytes {
			return nil
		}
		if !c.request.ProtoAtLeast(1, 1) {
			return errNeedsChunks
		}
		c.flush()
		return nil
	})

	switch {
	case err != nil && !c.begun:
		return err
	case err != nil:
		c.csv.MarkIncomplete()
		c.flush()
		_ = http.NewResponseController(c.to).Flush() // the connection is aborted anyway
		panic(http.ErrAbortHandler)
	case !c.begun:
		c.to.Header().Set("Content-Length", strconv.Itoa(len(c.csv.Bytes)))
	}
	c.flush()
	return nil
}

func (c *csvResponse) flush() {
	if !c.begun {
		c.begun = true
		c.to.Header().Set("Content-Type", "text/csv; charset=utf-8")
		c.to.Header().Set("Content-Disposition", `attachment; filename="result.csv"`)
	}
	_, _ = c.out.Write(c.csv.Bytes) // see the field
	_ = c.out.Flush()
	c.csv.Bytes = c.csv.Bytes[:0]
}

// WriteCSV appends a header and all rows of result to w, with the times in zone. It calls afterCell after each value,
// which may empty w.Bytes, or end the work with an error.
func WriteCSV(ctx context.Context, w *csvformat.Writer, result *query.Result, zone *time.Location, afterCell func() error) (err error) {
	w.Bytes = append(w.Bytes, textfile.Mark...) // without the byte order mark, Excel assumes the code page of Windows
	kinds := make([]csvformat.Kind, len(result.Columns))
	for i := range result.Columns {
		column := &result.Columns[i].Column
		kinds[i] = csvformat.KindOf(typeName(column), true)
		w.Text(column.Name)
	}
	w.EndRecord()

	times := timeFormatter{zone: zone, precision: result.Precision}
	var cell []byte
	for more := true; more && err == nil; more, err = result.Next(ctx) {
		for row := range result.Rows {
			for i, kind := range kinds {
				cell = writeCell(w, cell[:0], kind, &result.Columns[i], row, &times)
				if err := afterCell(); err != nil {
					return err
				}
			}
			w.EndRecord()
		}
	}
	return err
}

// writeCell writes one value. It returns scratch, which it may have grown.
func writeCell(w *csvformat.Writer, scratch []byte, kind csvformat.Kind, v *col.Values, row int, times *timeFormatter) []byte {
	if kind == csvformat.Text && v.Type.Storage() == col.StoreBytes && !v.Nulls.Get(row) {
		w.Text(string(v.Bytes(row)))
		return scratch
	}

	// All other values have the digits that they have in JSON.
	scratch = appendCell(scratch, v, row, times)
	if value := string(scratch); value == "null" {
		w.Null()
	} else {
		w.Value(kind, strings.Trim(value, `"`))
	}
	return scratch
}
