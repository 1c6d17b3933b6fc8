package rest

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/timezone"
)

// This file parses the URL parameters of /rest/sql, whose names come from TDengine.

// params are the query parameters of a request. Unknown ones are ignored.
type params struct {
	outputZone  timeZone // for returned timestamps: conn_tz, else tz, else UTC
	literalZone timeZone // for time literals without a zone: conn_tz, else nil for the host's zone
	asMaps      bool     // row_with_meta: rows are JSON objects instead of arrays
	timing      bool     // the response includes the elapsed time
}

func parseParams(r *http.Request) (p params, err error) {
	if r.URL.RawQuery == "" {
		return p, nil
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return p, fmt.Errorf("illegal param, %w", err)
	}

	if p.outputZone, err = zoneOf(values.Get("tz")); err != nil {
		return p, err
	}
	if p.literalZone, err = zoneOf(values.Get("conn_tz")); err != nil {
		return p, err
	}
	if p.literalZone != nil {
		p.outputZone = p.literalZone
	}

	if s := values.Get("req_id"); s != "" {
		if _, err = strconv.ParseInt(s, 10, 64); err != nil {
			return p, errors.New("illegal param, req_id must be numeric " + strconv.Quote(s))
		}
	}
	if s := values.Get("row_with_meta"); s != "" {
		if p.asMaps, err = strconv.ParseBool(s); err != nil {
			return p, errors.New("illegal param, row_with_meta must be boolean " + strconv.Quote(s))
		}
	}
	p.timing = values.Get("timing") == "true"
	return p, nil
}

// zoneOf returns the time zone with an IANA name, or nil if name is empty.
func zoneOf(name string) (timeZone, error) {
	if name == "" {
		return nil, nil
	}
	zone, err := timezone.Load(name)
	if err != nil || name == "Local" {
		return nil, fmt.Errorf("illegal param, unknown time zone %q", name)
	}
	return zone, nil
}
