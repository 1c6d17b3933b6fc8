package influx

import (
	"math"
	"net/http"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file has what is particular to Telegraf, and to the file that package cli/collector writes for it.

// unannouncedCeiling is the rate, in lines a second, of Telegraf's output for InfluxDB 2 with its default batch while one
// host of two is frozen. It does not send a failed batch to the other host, and waits for its next flush instead.
const unannouncedCeiling = 300

// ceilingOf returns the lines a second that the sender of r can write while a host is dead, or 0 if that is unknown.
func ceilingOf(r *http.Request) int64 {
	if announced, ok := api.Preference(r.Header, "ceiling"); ok {
		if ceiling, err := strconv.ParseInt(announced, 10, 64); err == nil && ceiling > 0 {
			return ceiling
		}
		return 0 // RFC 7240 lets a server ignore a preference
	}

	// The header "Prefer: handling" marks an output that names all hosts, as tnode collector add has always written it.
	_, generated := api.Preference(r.Header, "handling")
	if generated && api.IsTelegraf(r) && strings.HasSuffix(r.URL.Path, "/api/v2/write") {
		return unannouncedCeiling
	}
	return 0
}

// telegrafOf returns what a request with a ceiling says about its Telegraf. The User-Agent is like "Telegraf/1.41.0 Go/1.27".
func telegrafOf(r *http.Request) (t senders.Telegraf) {
	if product, found := strings.CutPrefix(r.UserAgent(), "Telegraf/"); found {
		t.Version, _, _ = strings.Cut(product, " ")
		t.MQTTFor, _ = api.Preference(r.Header, "mqtt")
	}
	return t
}

// keepBatch returns the error to send for a request to /write that has ended with err. Telegraf's output for that
// endpoint drops its batch after any 4xx, so a refused login becomes 503: an operator can still correct it.
func keepBatch(r *http.Request, err error) error {
	if err == nil || !api.IsTelegraf(r) || schemaless.IsRejection(err) {
		return err
	}
	if status := statusOf(err); status == http.StatusUnauthorized || status == http.StatusForbidden {
		return &statusError{http.StatusServiceUnavailable, http.StatusText(status) + ": " + err.Error()}
	}
	return err
}

// reportBuffer receives the metrics of Telegraf's inputs.internal about a buffer that is nearly full. It stores
// no row, so a report cannot hide silent sensors.
func (h *handler) reportBuffer(w http.ResponseWriter, r *http.Request) {
	const maxReportBytes = 1 << 20
	err := h.senders.Serve(r, maxReportBytes, func(s access.Session, body []byte) error {
		if r.Method != http.MethodPost {
			return errMethod
		}
		dropped, err := mostDropped(body)
		if err == nil {
			h.senders.BufferFull(s.Sender(r.URL.Query().Get("db")), dropped)
		}
		return err
	})
	respond(w, r, nil, keepBatch(r, err))
}

var errReport = &statusError{http.StatusBadRequest, "expected lines with the integer field metrics_dropped; send rows to /write"}

// mostDropped returns the highest value of the field metrics_dropped in lines.
func mostDropped(lines []byte) (dropped int64, _ error) {
	found := false
	for p := (parser{rest: lines}); p.next(); found = true {
		if p.parseLine() != nil || len(p.fields) != 1 {
			return 0, errReport
		}
		field := p.fields[0]
		if string(field.Key) != "metrics_dropped" || field.Type != col.TypeBigInt || field.Bits > math.MaxInt64 {
			return 0, errReport
		}
		dropped = max(dropped, int64(field.Bits))
	}
	if !found {
		return 0, errReport
	}
	return dropped, nil
}
