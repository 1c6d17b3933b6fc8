package api

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"math"
	"net/http"
	"net/url"
	"strconv"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file serves the checksum of a database, which the URL calls a summary. The handler only
// authenticates, decodes and encodes; node/data/backup checks the rights and does the work. The client
// carries the position from page to page, so the server keeps no state.

// ChecksumSource computes the checksums of a database. *backup.Service implements it.
type ChecksumSource interface {
	Checksum(ctx context.Context, s access.Session, r backup.ChecksumRequest) (backup.ChecksumPage, error)
}

// RegisterChecksums registers the checksum endpoint, which is used to compare two clusters:
//
//	GET /api/v1/summary?database=a&oldest=1700000000000&before=1800000000000&from=TOKEN
//
// oldest and before are optional, and select the rows with timestamps in [oldest, before).
// Each response is one page and, unless it is the last, has the token of the next page.
// The totals are the sums over all pages, modulo 2^64.
func RegisterChecksums(server *Server, auth *Authenticator, source ChecksumSource) {
	server.Handle("/api/v1/summary", auth.guard(http.MethodGet, func(w http.ResponseWriter, r *http.Request, s access.Session) error {
		request, err := checksumRequest(r.URL.Query())
		if err != nil {
			return &outcome.CodedError{
				Code: errcode.Unreadable,
				Text: "oldest and before must be numeric timestamps, and from must be the next token of the previous page: " + err.Error(),
			}
		}
		page, err := source.Checksum(r.Context(), s, request)
		if err != nil {
			return err
		}
		response := map[string]any{"code": 0, "tables": page.Tables, "definitions": page.Definitions, "rows": page.Rows, "sum": page.Sum}
		if page.Next.Group != 0 {
			next, err := json.Marshal(page.Next)
			if err != nil {
				return err
			}
			response["next"] = base64.RawURLEncoding.EncodeToString(next)
		}
		writeJSON(w, response)
		return nil
	}))
}

func checksumRequest(params url.Values) (r backup.ChecksumRequest, err error) {
	r.Database, r.Span.From, r.Span.To = params.Get("database"), math.MinInt64, math.MaxInt64
	if params.Has("oldest") {
		r.Span.From, err = strconv.ParseInt(params.Get("oldest"), 10, 64)
	}
	if err == nil && params.Has("before") {
		r.Span.To, err = strconv.ParseInt(params.Get("before"), 10, 64)
	}
	if err != nil || params.Get("from") == "" {
		return r, err
	}
	from, err := base64.RawURLEncoding.DecodeString(params.Get("from"))
	err = cmp.Or(err, json.Unmarshal(from, &r.From))
	return r, err
}
