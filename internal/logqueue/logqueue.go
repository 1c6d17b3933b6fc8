// Package logqueue provides a non-blocking io.Writer for log output. A hung disk, a full pipe or a
// closed reader loses log lines, but cannot stall the process and cause an election.
//
// It does no formatting or filtering. It is meant as the destination of a slog.Handler.
package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Limits for the queue while the destination is blocked. A batch of the same size may be in flight.
// A healthy host logs a few lines per hour, and a failing one some tens, so the queue holds the
// start of a long incident, which shows its cause.
const (
	maxBytes = 1 << 20
	maxLines = 4096
)

// maxReusedBytes is the capacity of the largest buffer that is reused.
const maxReusedBytes = 64 << 10

// closeTimeout bounds Close. If the destination blocks for longer, the program exits without its
// last messages.
const closeTimeout = time.Second

// A Writer queues lines and writes them to one destination from its own goroutine, without delay
// if it is idle. Write never blocks or fails. When the queue is full, new lines are dropped until
// the queue has been drained, and a warning with their number is written in their place.
//
// If the process is killed, the queued lines are lost. Unless the destination hangs, those are at
// most the lines of the last moment.
type Writer struct {
	dst  io.Writer
	wake loop.Waker    // signals queued lines or Close
	done chan struct{} // closed once the goroutine has returned

	mu struct {
		sync.Mutex
		queue  []byte // complete lines
		lines  int    // number of lines in queue
		lost   int    // lines dropped since the last take
		closed bool
	}

	// ---- owned by run ----
	lost int   // lost lines that have not been reported yet
	err  error // the last write error; nil if the queue was full
	torn bool  // the last write ended in the middle of a line
}

// Start returns a Writer whose goroutine runs until Close. The Writer must be the only user of
// dst, which therefore needs no lock.
func Start(dst io.Writer) *Writer {
	w := &Writer{dst: dst, wake: loop.NewWaker(), done: make(chan struct{})}
	go w.run()
	return w
}

// Write queues one or more newline-terminated lines. It does not retain line. After Close it does
// nothing.
func (w *Writer) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch n := countLines(line); {
	case w.mu.closed:
	case w.mu.lost > 0 || len(w.mu.queue)+len(line) > maxBytes || w.mu.lines+n > maxLines:
		w.mu.lost += n
	default:
		w.mu.queue = append(w.mu.queue, line...)
		w.mu.lines += n
	}
	w.wake.Wake()
	return len(line), nil
}

// Close closes writers, and waits at most a second in total for their queues to be written. It
// abandons a Writer whose destination is still blocked. Close is idempotent and safe for concurrent
// use.
func Close(writers ...*Writer) {
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	for _, w := range writers {
		w.mu.Lock()
		w.mu.closed = true
		w.mu.Unlock()
		w.wake.Wake()
	}
	for _, w := range writers {
		select {
		case <-w.done:
		case <-timeout.C:
			return
		}
	}
}

// WriteFinal writes a program's final message to dst. Like Close, it waits at most a second.
func WriteFinal(dst io.Writer, message string) {
	w := Start(dst)
	fmt.Fprintln(w, printable.Escape(message)) // an error may quote a server
	Close(w)
}

// run writes the queued lines. It alternates between two buffers: one is written while the other
// is filled.
func (w *Writer) run() {
	defer close(w.done)
	var batch []byte
	for {
		var lost int
		var closed bool
		batch, lost, closed = w.take(batch)
		if len(batch) == 0 && lost == 0 {
			if closed {
				w.reportLost()
				return
			}
			<-w.wake
			continue
		}
		w.reportLost()
		w.write(batch)
		if lost > 0 { // they were dropped after the lines in batch
			w.lost += lost
			w.reportLost()
		}
	}
}

// take returns the queued lines, and reuses empty as the new queue.
func (w *Writer) take(empty []byte) (batch []byte, lost int, closed bool) {
	if cap(empty) > maxReusedBytes {
		empty = nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	batch, lost = w.mu.queue, w.mu.lost
	w.mu.queue, w.mu.lines, w.mu.lost = empty[:0], 0, 0
	return batch, lost, w.mu.closed
}

// write writes lines to the destination, and reports whether it succeeded. Lines that could not be
// written are counted as lost.
func (w *Writer) write(lines []byte) bool {
	if len(lines) == 0 {
		return true
	}
	if w.torn { // terminate the partial line
		if _, err := w.dst.Write([]byte("\n")); err != nil {
			w.lost, w.err = w.lost+countLines(lines), err
			return false
		}
		w.torn = false
	}
	n, err := w.dst.Write(lines)
	if err == nil {
		return true
	}
	w.torn = n > 0 && lines[n-1] != '\n'
	w.lost, w.err = w.lost+countLines(lines[n:]), err
	return false
}

// reportLost writes a warning with the number of lost lines, if there are any.
func (w *Writer) reportLost() {
	if w.lost == 0 {
		return
	}
	lost := w.lost
	args := []any{"lines", lost}
	if w.err != nil {
		args = append(args, "err", w.err)
	}
	var line bytes.Buffer
	slog.New(slog.NewTextHandler(&line, nil)).Warn("log messages dropped: they could not be written", args...)
	if w.write(line.Bytes()) {
		w.lost, w.err = 0, nil
	} else {
		w.lost = lost // do not count the warning itself as lost
	}
}

func countLines(b []byte) int { return bytes.Count(b, []byte("\n")) }
