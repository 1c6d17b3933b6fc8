package logqueue

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeOutput is a destination that can block or be full.
type fakeOutput struct {
	mu        sync.Mutex
	text      bytes.Buffer
	blocked   chan struct{} // writes wait until it is closed; nil if writes do not block
	full      bool
	freeBytes int // bytes of each write that succeed while full is set
}

func (s *fakeOutput) Write(b []byte) (int, error) {
	s.mu.Lock()
	hangs := s.blocked
	s.mu.Unlock()
	if hangs != nil {
		<-hangs
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.full {
		n := min(s.freeBytes, len(b))
		s.text.Write(b[:n])
		return n, errors.New("no space left")
	}
	return s.text.Write(b)
}

// set calls change with the lock held.
func (s *fakeOutput) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func (s *fakeOutput) block() { s.set(func() { s.blocked = make(chan struct{}) }) }

func (s *fakeOutput) unblock() { s.set(func() { close(s.blocked); s.blocked = nil }) }

func (s *fakeOutput) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.String()
}

// withoutTime removes the timestamps that slog adds to the lines of text.
func withoutTime(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, "time="); ok {
			_, line, _ = strings.Cut(rest, " ")
		}
		b.WriteString(line)
	}
	return b.String()
}

func dropWarning(lines int, more string) string {
	return fmt.Sprintf("level=WARN msg=\"log messages dropped: they could not be written\" lines=%d%s\n", lines, more)
}

// A blocked destination never blocks Write. Lines that do not fit in the queue are counted. The
// output has the queued lines first, then that count, then any later lines.
func TestDestinationHangs(t *testing.T) {
	long := strings.Repeat("x", maxBytes/8-100) + "\n" // leaves enough space for the last small line
	for _, c := range []struct {
		name string
		line func(i int) string
		fit  int
	}{
		{"too many lines", func(i int) string { return fmt.Sprintf("line %d\n", i) }, maxLines},
		{"too many bytes", func(int) string { return long }, 8},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeOutput{}
				w := Start(s)
				s.block()
				fmt.Fprint(w, "first\n")
				want := "first\n"
				synctest.Wait() // the Writer is now blocked in the destination
				for i := range c.fit {
					fmt.Fprint(w, c.line(i))
					want += c.line(i)
				}
				for i := range 3 {
					fmt.Fprint(w, c.line(i))
				}
				fmt.Fprint(w, "small, and no longer in order\n")
				s.unblock()
				synctest.Wait()
				fmt.Fprint(w, "last\n")
				Close(w)
				want += dropWarning(4, "") + "last\n"
				if got := withoutTime(s.String()); got != want {
					t.Errorf("got %d bytes, want %d; the end is\n%s", len(got), len(want), got[max(0, len(got)-300):])
				}
			})
		})
	}
}

var tooLong = strings.Repeat("x", maxBytes) + "\n"

// A line that is larger than the queue is dropped and counted like any other.
func TestLineThatIsTooLong(t *testing.T) {
	s := &fakeOutput{}
	w := Start(s)
	fmt.Fprint(w, tooLong)
	Close(w)
	if got := withoutTime(s.String()); got != dropWarning(1, "") {
		t.Errorf("got %.300q", got)
	}
}

// Lines that a full disk rejects are counted, and the warning includes the error. A partly written
// line is terminated before the next one.
func TestDestinationFull(t *testing.T) {
	for _, c := range []struct {
		name  string
		takes int
		left  string
		lost  int
	}{
		{"nothing is written", 0, "", 3},
		{"part of a line is written", 2, "on\n", 3},
		{"a whole line is written", 4, "one\n", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &fakeOutput{full: true, freeBytes: c.takes}
				w := Start(s)
				fmt.Fprint(w, "one\ntwo\n")
				synctest.Wait()
				s.set(func() { s.freeBytes = 0 })
				fmt.Fprint(w, "three\n")
				synctest.Wait()
				s.set(func() { s.full = false })
				fmt.Fprint(w, "four\n")
				synctest.Wait()
				fmt.Fprint(w, tooLong) // dropped for another reason
				Close(w)
				want := c.left + dropWarning(c.lost, ` err="no space left"`) + "four\n" + dropWarning(1, "")
				if got := withoutTime(s.String()); got != want {
					t.Errorf("got\n%s\nwant\n%s", got, want)
				}
			})
		})
	}
}

// Close reports dropped lines if no later line has done so.
func TestCloseReportsDroppedLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeOutput{full: true}
		w := Start(s)
		fmt.Fprint(w, "line\n")
		synctest.Wait()
		s.set(func() { s.full = false })
		Close(w)
		if got, want := withoutTime(s.String()), dropWarning(1, ` err="no space left"`); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Close writes what is queued, and waits a second at most for all destinations
// together.
func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy, stuck, hangs := &fakeOutput{}, &fakeOutput{}, &fakeOutput{}
		a, b, c := Start(healthy), Start(stuck), Start(hangs)
		stuck.block()
		hangs.block()
		for _, w := range []io.Writer{a, b, c} {
			fmt.Fprint(w, "last\n")
		}
		began := time.Now()
		Close(b, a, c)
		if took := time.Since(began); took != closeTimeout {
			t.Errorf("Close took %v, want %v", took, closeTimeout)
		}
		for _, w := range []io.Writer{a, b, c} {
			fmt.Fprint(w, "after the end\n")
		}
		Close(a)
		if got := healthy.String(); got != "last\n" {
			t.Errorf("the healthy destination got %q", got)
		}
		stuck.unblock()
		hangs.unblock()
		Close(b, c)
		if stuck.String() != "last\n" || hangs.String() != "last\n" {
			t.Error("an unblocked destination did not receive its queued lines")
		}
	})
}

// The message is completely written when WriteFinal returns.
func TestWriteFinal(t *testing.T) {
	s := &fakeOutput{}
	WriteFinal(s, "tnode: no")
	if got := s.String(); got != "tnode: no\n" {
		t.Errorf("got %q", got)
	}
}

// Lines from concurrent loggers arrive intact, exactly once, and in order for each logger.
func TestManyWriters(t *testing.T) {
	s := &fakeOutput{}
	w := Start(s)
	log := slog.New(slog.NewTextHandler(w, nil))
	const loggers, lines = 8, 200
	var wg sync.WaitGroup
	for i := range loggers {
		wg.Go(func() {
			for j := range lines {
				log.Info("line", "logger", i, "n", j)
			}
		})
	}
	wg.Wait()
	Close(w)
	var next [loggers]int
	for line := range strings.Lines(withoutTime(s.String())) {
		var i, j int
		if _, err := fmt.Sscanf(line, "level=INFO msg=line logger=%d n=%d\n", &i, &j); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if next[i] != j {
			t.Fatalf("logger %d: line %d, want %d", i, j, next[i])
		}
		next[i]++
	}
	for i, n := range next {
		if n != lines {
			t.Errorf("logger %d: %d lines, want %d", i, n, lines)
		}
	}
}
