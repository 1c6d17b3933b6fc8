package rest

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// This file streams a result to the client, with pooled buffers and optional gzip. It runs in the
// request's goroutine. The status 200 is sent before the last page is fetched, so a response that
// fails later must never look complete (see appendTruncationError).

// buffers pools response buffers with a capacity of up to maxPooledBytes.
var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 4<<10); return &b }}

const maxPooledBytes = 2 * chunkBytes

// write sends a result. It stops silently if a write to the connection fails. If a later
// page cannot be fetched, it appends the error and aborts the connection.
func (e *encoder) write(w http.ResponseWriter, r *http.Request, result *query.Result, timing bool, start time.Time) {
	w.Header()["Content-Type"] = jsonType
	pooled := buffers.Get().(*[]byte)
	b := (*pooled)[:0]
	defer func() {
		if cap(b) <= maxPooledBytes {
			*pooled = b
			buffers.Put(pooled)
		}
	}()

	if result.IsRowCount() {
		b = e.appendAffected(b, result.Affected)
		b = appendTail(b, -1, timing, time.Since(start))
		w.Write(b) //nolint:errcheck // the client has disconnected
		return
	}

	control := http.NewResponseController(w)
	// If the query is aborted to free memory, a deadline in the past interrupts a blocked write.
	// Ignore the error: connections without deadlines, as in tests, have no slow clients.
	stopOnEnd := result.OnEnd(func() { _ = control.SetWriteDeadline(time.Unix(1, 0)) })
	defer stopOnEnd()

	// to is w, or a gzip writer around it. finish ends the compressed stream.
	to, finish, release := maybeCompress(w, r, result)
	defer release()
	flush := func(chunk []byte) ([]byte, error) {
		result.MarkProgress()
		_, err := to.Write(chunk)
		return chunk[:0], err
	}

	b = appendHead(b, result.Columns)
	b, rows, err := e.appendAll(r.Context(), b, result, func(chunk []byte) ([]byte, error) {
		defer result.Yield()
		return flush(chunk)
	})

	// The status 200 may have been sent already. An aborted connection signals to the client that the result is
	// incomplete.
	if truncated, ok := errors.AsType[*truncatedError](err); ok {
		stopOnEnd()
		_ = control.SetWriteDeadline(time.Time{})
		b = appendTruncationError(b, truncated.err)
		if _, err := flush(b); err == nil {
			finish()
			_ = control.Flush() // the connection is aborted anyway
		}
		panic(http.ErrAbortHandler)
	}
	if err != nil {
		return
	}

	b = appendTail(b, rows, timing, time.Since(start))
	if b, err = flush(b); err == nil {
		finish()
	}
}

// appendTail appends the end of a response. A negative rows means that the row count has
// already been written.
func appendTail(b []byte, rows int, timing bool, took time.Duration) []byte {
	if rows >= 0 {
		b = append(b, `],"rows":`...)
		b = strconv.AppendInt(b, int64(rows), 10)
	}
	if timing {
		b = append(b, `,"timing":`...)
		b = strconv.AppendInt(b, took.Nanoseconds(), 10)
	}
	return append(b, '}')
}

// truncatedError reports that a later page of a result could not be fetched.
type truncatedError struct{ err error }

func (e *truncatedError) Error() string { return "the response is incomplete: " + e.err.Error() }

// appendTruncationError terminates a response that has been partly sent with status 200. To keep
// clients from treating it as complete, the body is left as invalid JSON and the caller aborts
// the connection. The last line holds the error, for users and for the Go client.
func appendTruncationError(b []byte, err error) []byte {
	e := api.Describe(err)
	return append(appendError(append(b, '\n'), e.Code, e.Text), '}')
}

// minCompressedCells is the number of cells below which a response is sent uncompressed.
const minCompressedCells = 100

var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return z
}}

// gzipSlots has an element for each response that is being compressed. A gzip writer takes about
// 1 MiB until its client has read the response, so further responses are sent uncompressed.
var gzipSlots = make(chan struct{}, 32)

// maybeCompress returns the writer for a response. finish completes the response. release must be
// called in any case, once the writer is no longer used.
func maybeCompress(w http.ResponseWriter, r *http.Request, result *query.Result) (to io.Writer, finish, release func()) {
	if result.Rows*len(result.Columns) < minCompressedCells || !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		return w, func() {}, func() {}
	}
	select {
	case gzipSlots <- struct{}{}:
	default:
		return w, func() {}, func() {}
	}
	w.Header().Set("Content-Encoding", "gzip")
	w.Header().Add("Vary", "Accept-Encoding")
	z := gzipWriters.Get().(*gzip.Writer)
	z.Reset(w)
	finish = func() { z.Close() } //nolint:errcheck // the client has disconnected
	return z, finish, func() {
		gzipWriters.Put(z)
		<-gzipSlots
	}
}
