package notify

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file handles status 429 of a webhook. One fault may raise many alarms at once, and chat services accept only a few
// messages a second. A short wait is therefore no failure of the target.

const (
	// defaultRateWait applies without Retry-After. ntfy sends none, and admits one message every five seconds.
	defaultRateWait = 5 * time.Second
	// maxRateWait keeps a wrong header from silencing a target for longer than a failure does.
	maxRateWait = 5 * time.Minute
	// toleratedRateLimit is how long a rate limit may hold all messages back before it counts as a failure.
	// The usual limits renew within a minute.
	toleratedRateLimit = 2 * time.Minute
)

// A rateLimit is the response of a receiver that wants the next message after wait.
type rateLimit struct {
	error
	wait time.Duration
}

// errHeld means that a message was not delivered, and that it must be sent again once the courier's hold ends.
var errHeld = errors.New("held by a rate limit")

// retryAfter returns the wait that the header of a 429 from the webhook at path asks for.
func retryAfter(path string, h http.Header) time.Duration {
	text := h.Get("Retry-After")
	seconds, err := strconv.ParseFloat(text, 64)
	if until, dateErr := http.ParseTime(text); dateErr == nil {
		seconds, err = time.Until(until).Seconds(), nil
	}
	if isValid := err == nil && seconds >= 0; !isValid {
		return defaultRateWait
	}

	// Discord's URLs name no version of its API, and before version 8 the header counts milliseconds.
	isDiscord := strings.HasPrefix(path, "/api/webhooks/") && h.Get("X-RateLimit-Reset-After") != ""
	if isDiscord && seconds > time.Minute.Seconds() {
		seconds /= 1000
	}
	return time.Duration(min(max(seconds, 1), maxRateWait.Seconds()) * float64(time.Second))
}

// A hold is a period in which a receiver has answered only with rate limits. The courier sends nothing before its end.
type hold struct{ since, until time.Time }

func (h hold) isActive() bool { return time.Now().Before(h.until) }

// update records the outcome of a message. It reports whether that is a rate limit within toleratedRateLimit.
func (h *hold) update(err error) (tolerated bool) {
	limit, isLimit := errors.AsType[rateLimit](err)
	if !isLimit {
		*h = hold{}
		return false
	}

	now := time.Now()
	if now.Sub(h.until) > toleratedRateLimit { // no message has waited since the last hold
		h.since = now
	}
	h.until = now.Add(limit.wait)
	return h.until.Sub(h.since) <= toleratedRateLimit
}

// sendWaiting is like send, but waits for rate limits until ctx ends.
func (t Target) sendWaiting(ctx context.Context, m message) (output string, err error) {
	for {
		output, err = t.send(ctx, m)
		limit, isLimit := errors.AsType[rateLimit](err)
		if !isLimit || loop.Pause(ctx, limit.wait) != nil {
			return output, err
		}
	}
}
