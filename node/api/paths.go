package api

import (
	"net/http"
	"slices"
	"strings"
)

// This file recognizes the protocol of a request that reaches no handler, because the server refuses it or lacks its path.

// influxEndpoint returns the path of r without the prefix under which TDengine serves InfluxDB's paths.
func influxEndpoint(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/influxdb/v1") }

func isLineProtocol(r *http.Request) bool {
	return slices.Contains([]string{"/write", "/api/v2/write", "/api/v3/write_lp"}, influxEndpoint(r))
}

func isInfluxQL(r *http.Request) bool { return influxEndpoint(r) == "/query" }

func isPromQL(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, "/prometheus/") && strings.Contains(r.URL.Path, "/api/v1/")
}

// RecordUnknownPath lists the sender of r, which gets status 404, if r seems to be a batch and has a valid login.
// Collectors drop their batch after that status, and only their own log would show it.
func (s *Server) RecordUnknownPath(r *http.Request) {
	if s.misdirected != nil && r.Method == http.MethodPost && strings.Contains(r.URL.Path, "write") {
		s.misdirected(r)
	}
}

func (s *Senders) recordMisdirected(r *http.Request) {
	if session, err := s.auth.authenticateSender(r); err == nil {
		reason := "no such path: " + r.URL.Path + "; see tnode help reference/line-protocol#endpoints"
		s.table.Refused(session.Sender(writtenDatabase(r)), reason)
	}
}
