package api

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// Preference returns the value of a preference in the header Prefer (RFC 7240), and whether it is present.
func Preference(h http.Header, name string) (value string, ok bool) {
	for preference := range strings.SplitSeq(strings.Join(h.Values("Prefer"), ","), ",") {
		preference, _, _ = strings.Cut(preference, ";") // its parameters
		key, value, _ := strings.Cut(preference, "=")
		if strings.EqualFold(strings.TrimSpace(key), name) {
			return strings.Trim(value, " \t\""), true
		}
	}
	return "", false
}

// AcceptStale returns r with a context that applies the header "Prefer: stale" to the queries that run in it.
// The caller must pass the result to ReportStale before it begins the response.
func AcceptStale(r *http.Request) *http.Request {
	_, accepted := Preference(r.Header, "stale")
	return r.WithContext(rpc.WithStaleRead(r.Context(), &rpc.StaleRead{Accepted: accepted, Began: time.Now()}))
}

// ReportStale sets the header Complete-Until if a replica without a master has answered r. It then returns
// a warning for protocols that have them, and otherwise "".
func ReportStale(w http.ResponseWriter, r *http.Request) (warning string) {
	until := rpc.StaleReadOf(r.Context()).Report()
	if until.IsZero() {
		return ""
	}
	text := until.UTC().Format("2006-01-02T15:04:05.000Z") // rounds down
	w.Header().Set("Complete-Until", text)
	return "Not live: complete until " + text + ", because this host has no master"
}

// ReportChanges sets the header Changed-Values if the writes of a request have replaced stored values.
func ReportChanges(w http.ResponseWriter, tally *rpc.Tally) {
	if c := tally.Sum(); c.Values > 0 {
		w.Header().Set("Changed-Values", fmt.Sprintf("count=%d, first=%d, last=%d", c.Values, c.First, c.Last))
	}
}
