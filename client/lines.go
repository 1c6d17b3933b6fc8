package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"time"
)

// A Rejection describes the lines of a batch that can never be stored. It is zero if there are none.
type Rejection struct {
	Count  int
	Line   int    // the number of one rejected line, from 1; it need not be the lowest
	Reason string // why that line was rejected

	reasons *map[int]string // a pointer keeps Rejection comparable
}

// Reasons returns the reason for each rejected line, by its number. A host names all of them only to a
// client with Config.Import or Copy, and not always. The result is then nil.
func (r Rejection) Reasons() map[int]string {
	if r.reasons == nil {
		return nil
	}
	return *r.reasons
}

// WriteLines stores a batch of InfluxDB's line protocol in database, whose case matters. precision is
// the unit of the timestamps: ns, us, ms, s, m or h. If the error is nil, all lines are durable except
// those that the Rejection counts. After an error, any of the lines may be stored.
//
// WriteLines fails over and retries as Query does for an INSERT. Every line should therefore have a
// timestamp. A line without one gets a new time at each attempt, and may be stored more than once.
func (c *Client) WriteLines(ctx context.Context, database, precision string, lines []byte) (Rejection, error) {
	limited, cancel := context.WithTimeout(ctx, c.config.statementTimeout())
	defer cancel()
	path := "/write?" + url.Values{"db": {database}, "precision": {precision}}.Encode()
	var rejection Rejection
	err := c.failOver(limited, ctx, "INSERT", func(host string, retry *retryState) (err error) {
		rejection, err = c.postLines(limited, host, path, lines, retry.attemptTimeout())
		return err
	})
	return rejection, err
}

// partialWrite matches the response to a batch with rejected lines. The protocol has only this text.
var partialWrite = regexp.MustCompile(`(?s)^partial write: line (\d{1,9}): (.*) dropped=([1-9]\d{0,8})$`)

// lineErrorCodes maps the statuses of the line protocol to error codes. Other statuses have no code.
var lineErrorCodes = map[int]int{
	http.StatusUnauthorized:       CodeAuthFailure,
	http.StatusForbidden:          CodeDenied,
	http.StatusServiceUnavailable: CodeOutOfService,
}

// postLines makes one attempt of WriteLines.
func (c *Client) postLines(ctx context.Context, host, path string, lines []byte, idleTimeout time.Duration) (Rejection, error) {
	// net/http may still read a body after an early response, when the caller already reuses lines.
	r, err := c.do(ctx, http.MethodPost, host, path, bytes.NewReader(bytes.Clone(lines)), idleTimeout)
	if err != nil {
		return Rejection{}, err
	}
	body, err := r.readAll()
	if err != nil || r.status == http.StatusNoContent {
		return Rejection{}, r.translateError(err)
	}
	return parseLinesError(host, r.status, body)
}

// parseLinesError returns either the Rejection or the error of a response other than 204.
func parseLinesError(host string, status int, body []byte) (Rejection, error) {
	var response struct {
		Error    string
		Rejected []struct {
			Line   int
			Reason string
		}
	}
	if json.Unmarshal(body, &response) != nil || response.Error == "" {
		response.Error = fmt.Sprintf("%s responded with status %d: %.200q", host, status, body)
	}
	match := partialWrite.FindStringSubmatch(response.Error)
	if status != http.StatusBadRequest || match == nil {
		return Rejection{}, &Error{Code: lineErrorCodes[status], Text: response.Error}
	}
	line, _ := strconv.Atoi(match[1]) // nine digits always fit
	count, _ := strconv.Atoi(match[3])
	rejection := Rejection{Count: count, Line: line, Reason: match[2]}

	reasons := map[int]string{}
	for _, l := range response.Rejected {
		reasons[l.Line] = l.Reason
	}
	if len(reasons) == count {
		rejection.reasons = &reasons
	}
	return rejection, nil
}
