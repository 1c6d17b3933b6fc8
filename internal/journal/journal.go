// Package journal provides a slog.Handler that writes to the systemd journal. Each record has a
// priority, and its attributes become journal fields (journalctl -o verbose, journalctl PEER=2).
//
// Logging never blocks. If the journal stalls, records are dropped.
package journal

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// maxQueued bounds the records that wait for the journal.
const maxQueued = 4096

// closeTimeout bounds Close.
const closeTimeout = time.Second

// Handler is a slog.Handler. Handlers derived with WithAttrs and WithGroup share its queue.
type Handler struct {
	level  slog.Leveler
	queue  *queue
	group  string      // prefix for subsequent keys
	common []slog.Attr // attributes of every record, with prefixed keys
}

// queue is shared by all handlers that derive from one call of Open.
type queue struct {
	records chan record
	lost    atomic.Int64  // records dropped because the queue was full
	done    chan struct{} // closed when run has returned
	closing chan struct{} // closed by Close
	send    func(message string, p journal.Priority, fields map[string]string) error
}

type record struct {
	message  string
	priority journal.Priority
	fields   map[string]string
}

// Open returns a Handler if standard error is connected to the journal, as it is for a systemd
// service. Otherwise it returns nil. The Handler's goroutine runs until Close.
func Open(level slog.Leveler) *Handler {
	if ok, err := journal.StderrIsJournalStream(); err != nil || !ok || !journal.Enabled() {
		return nil
	}
	return open(level, journal.Send)
}

func open(level slog.Leveler, send func(string, journal.Priority, map[string]string) error) *Handler {
	q := &queue{records: make(chan record, maxQueued), done: make(chan struct{}), closing: make(chan struct{}), send: send}
	go q.run()
	return &Handler{level: level, queue: q}
}

// Close waits at most a second for the queued records to be written. It must be called only once,
// before the process exits.
func (h *Handler) Close() {
	close(h.queue.closing)
	select {
	case <-h.queue.done:
	case <-time.After(closeTimeout):
	}
}

// Enabled reports whether records of a level are written.
func (h *Handler) Enabled(_ context.Context, level slog.Level) bool { return level >= h.level.Level() }

// WithAttrs returns a Handler that adds attrs to every record.
func (h *Handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := *h
	with.common = h.common[:len(h.common):len(h.common)]
	for _, a := range attrs {
		with.common = appendAttr(with.common, h.group, a)
	}
	return &with
}

// WithGroup returns a Handler whose keys begin with name.
func (h *Handler) WithGroup(name string) slog.Handler {
	with := *h
	with.group += name + "."
	return &with
}

// Handle queues a record. It never fails.
func (h *Handler) Handle(_ context.Context, r slog.Record) error {
	attrs := h.common[:len(h.common):len(h.common)]
	r.Attrs(func(a slog.Attr) bool {
		attrs = appendAttr(attrs, h.group, a)
		return true
	})
	// Repeat the fields in the message, because journalctl shows only the message by default.
	message := strings.Builder{}
	message.WriteString(r.Message)
	fields := make(map[string]string, len(attrs))
	for _, a := range attrs {
		value := a.Value.String()
		fields[fieldName(a.Key)] = value
		if value == "" || strings.ContainsAny(value, " \"\n") {
			value = `"` + strings.NewReplacer(`"`, `'`, "\n", "; ").Replace(value) + `"`
		}
		message.WriteString(" " + a.Key + "=" + value)
	}
	select {
	case h.queue.records <- record{printable.Escape(message.String()), priority(r.Level), fields}:
	default:
		h.queue.lost.Add(1)
	}
	return nil
}

func (q *queue) run() {
	defer close(q.done)
	for {
		select {
		case r := <-q.records:
			q.write(r)
		case <-q.closing:
			if len(q.records) == 0 {
				return
			}
		}
	}
}

func (q *queue) write(r record) {
	_ = q.send(r.message, r.priority, r.fields) // there is nowhere to report the error
	if n := q.lost.Swap(0); n > 0 {
		_ = q.send("log messages dropped: the journal was not accepting messages", journal.PriWarning, nil)
	}
}

// appendAttr appends a with a prefixed key, flattening groups.
func appendAttr(to []slog.Attr, prefix string, a slog.Attr) []slog.Attr {
	value := a.Value.Resolve()
	if value.Kind() != slog.KindGroup {
		return append(to, slog.Attr{Key: prefix + a.Key, Value: value})
	}
	if a.Key != "" {
		prefix += a.Key + "."
	}
	for _, inner := range value.Group() {
		to = appendAttr(to, prefix, inner)
	}
	return to
}

// fieldName converts key to a journal field name, which consists of upper-case letters, digits and
// underscores.
func fieldName(key string) string {
	return strings.TrimLeft(strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, key), "_")
}

func priority(l slog.Level) journal.Priority {
	switch {
	case l >= slog.LevelError:
		return journal.PriErr
	case l >= slog.LevelWarn:
		return journal.PriWarning
	case l >= slog.LevelInfo:
		return journal.PriInfo
	}
	return journal.PriDebug
}
