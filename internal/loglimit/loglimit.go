// Package loglimit limits the rate of log records that an unauthenticated peer can
// cause, so that it can neither fill the disk nor push other records out of the log.
package loglimit

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// Each message may be logged burst times at once, and then once per interval.
const (
	burst    = 100
	interval = 10 * time.Second
)

// New returns a logger that passes records to log at a limited rate. Each message has
// its own limit, so messages must be constants. The first record after a gap has the
// attribute "skipped", which counts the dropped records. Loggers derived from the
// result share its limits.
func New(log *slog.Logger) *slog.Logger {
	return slog.New(handler{log.Handler(), &limits{byMessage: map[string]*limit{}}})
}

type handler struct {
	slog.Handler
	limits *limits
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	skipped, ok := h.limits.allow(r.Message, r.Time)
	if !ok {
		return nil
	}
	if skipped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("skipped", skipped))
	}
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.limits}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.limits}
}

type limits struct {
	mu        sync.Mutex
	byMessage map[string]*limit
}

// limit is the state of one message.
type limit struct {
	bucket  rate.Bucket // measures tokens in time: each record costs one interval
	skipped int         // records dropped since the last one that passed
}

// allow takes a token for message. If there is one, it also returns the number of
// records that were dropped before this one.
func (ls *limits) allow(message string, now time.Time) (skipped int, ok bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.byMessage[message]
	if l == nil {
		l = &limit{}
		ls.byMessage[message] = l
	}
	if l.bucket.Debt(now)+interval > burst*interval {
		l.skipped++
		return 0, false
	}
	l.bucket.Take(now, interval)
	skipped, l.skipped = l.skipped, 0
	return skipped, true
}
