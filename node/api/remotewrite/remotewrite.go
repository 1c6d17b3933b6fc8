// Package remotewrite receives samples by version 1.0 of the Prometheus remote write protocol. It
// keeps no state. All series of a database are children of one super table:
//
//	metrics (ts TIMESTAMP, v DOUBLE, bits BIGINT UNSIGNED) TAGS (labels JSON)
//
// A DOUBLE is always finite. For NaN, infinities and stale markers, v is NULL and bits holds the
// IEEE 754 encoding. Otherwise bits is NULL.
package remotewrite

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

const path = "/prometheus/v1/remote_write/" // followed by the database

var protocol = &schemaless.Protocol{Name: "remote_write", Item: "series", TimeColumn: "ts", JSONTag: true, ParseSeries: parseSeries}

var errPath = errors.New("the path must end with the name of a database")

type handler struct {
	senders *api.Senders
	writer  *schemaless.Writer
}

// Register adds the endpoint to server.
func Register(server *api.Server, senders *api.Senders, writer *schemaless.Writer) {
	server.Handle(path, &handler{senders, writer})
}

// ServeHTTP stores the samples of one request.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		http.Error(w, "send a POST", http.StatusMethodNotAllowed)
		return
	}
	err := api.ApplyPreference(w, r, h.write(r))
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	api.WriteSenderHeader(w, r, statusOf(err))
	fmt.Fprintln(w, err)
}

var errVersion = errors.New("only remote write 1.0 is supported: set protobuf_message to prometheus.WriteRequest")

func statusOf(err error) int {
	if errors.Is(err, errVersion) {
		return http.StatusUnsupportedMediaType
	}
	if errors.Is(err, errPath) {
		return http.StatusBadRequest
	}
	return api.SenderStatus(err)
}

func (h *handler) write(r *http.Request) error {
	database := h.writer.DatabaseName(strings.TrimPrefix(r.URL.Path, path))
	return h.senders.ServeWrite(r, database, statusOf, func(s access.Session, body []byte) error {
		// Version 2.0 uses other field numbers, so its requests would appear to be empty.
		if strings.Contains(r.Header.Get("Content-Type"), "io.prometheus.write.") {
			return errVersion
		}
		if err := sql.CheckDatabaseName(s.Database); err != nil {
			return fmt.Errorf("%w: %w", errPath, err)
		}
		_, err := h.writer.Write(r.Context(), s, protocol, len(body), func(b *schemaless.Batch) error { return decodeRequest(body, b) })
		return err
	})
}
