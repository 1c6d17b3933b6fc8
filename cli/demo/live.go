package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file runs the live view of the default scenario. One goroutine polls the cluster and another
// redraws the terminal; live.mu guards the results that they share. view.go renders the frames.

const (
	drawInterval       = 100 * time.Millisecond
	statusPollInterval = 250 * time.Millisecond
	// rateWindow is the window over which traffic is averaged. It matches the arbitrator's heartbeat
	// interval of 5 seconds.
	rateWindow = 5 * time.Second
)

// Terminal escape sequences. They enter and leave the alternate screen with a hidden cursor, move
// to the top left corner, and clear the rest of the line or screen.
const (
	enterView  = "\x1b[?1049h\x1b[?25l"
	leaveView  = "\x1b[?25h\x1b[?1049l"
	topLeft    = "\x1b[H"
	clearLine  = "\x1b[K"
	clearBelow = "\x1b[J"
)

// live displays a running demo on a terminal. It does not affect the cluster.
type live struct {
	*scenario // provides rig, client and journal
	out       *os.File

	mu struct {
		sync.Mutex
		status  *client.Status  // nil if no host responds
		traffic []counterSample // samples of the arbitrator's traffic, oldest first
	}
}

// counterSample is a sample of a byte counter.
type counterSample struct {
	at    time.Time
	bytes uint64
}

// startLiveView starts the live view if the output is a terminal. The returned function stops the
// view and prints the event lines.
func (s *scenario) startLiveView(ctx context.Context) (stop func()) {
	out, ok := terminal(s.config.Out)
	if !ok {
		return func() {}
	}
	l := &live{scenario: s, out: out}
	s.journal.beginLive()
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	work.Go(func() { l.poll(ctx) })
	work.Go(func() { l.draw(ctx) })
	return func() {
		cancel()
		work.Wait()
		s.journal.endLive()
	}
}

// draw redraws the view until ctx ends.
func (l *live) draw(ctx context.Context) {
	paint := screen.PaintFor(l.out)
	io.WriteString(l.out, enterView)       //nolint:errcheck // the terminal is gone if this fails
	defer io.WriteString(l.out, leaveView) //nolint:errcheck // likewise
	for range loop.NowAndEvery(ctx, drawInterval) {
		width, height, err := term.GetSize(int(l.out.Fd())) // the terminal may have been resized
		if err != nil {
			width, height = screen.Width, 24
		}
		lines := frame(l.view(width), width, height, paint)
		io.WriteString(l.out, topLeft+strings.Join(lines, clearLine+"\n")+clearLine+clearBelow) //nolint:errcheck // likewise
	}
}

// poll polls the status of the hosts and the arbitrator until ctx ends.
func (l *live) poll(ctx context.Context) {
	for range loop.NowAndEvery(ctx, statusPollInterval) {
		var status *client.Status
		for _, h := range l.rig.hosts {
			if s, err := l.client.Status(ctx, h.http); err == nil {
				status = s
				break
			}
		}
		bytes, err := l.rig.arbitrator.traffic(ctx)
		l.recordPoll(status, bytes, err == nil)
	}
}

// recordPoll stores the result of a poll. responded is true if the arbitrator responded.
func (l *live) recordPoll(status *client.Status, bytes uint64, responded bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.status = status
	now, kept := time.Now(), l.mu.traffic
	if n := len(kept); !responded || n > 0 && bytes < kept[n-1].bytes {
		kept = nil // a restart or reconnect resets the counters
	}
	if responded {
		kept = append(kept, counterSample{now, bytes})
	}
	for len(kept) > 2 && now.Sub(kept[0].at) > rateWindow {
		kept = kept[1:]
	}
	l.mu.traffic = kept
}

// view returns a snapshot of the state to display.
func (l *live) view(width int) *view {
	l.mu.Lock()
	status, traffic := l.mu.status, l.mu.traffic
	l.mu.Unlock()

	j := l.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	v := &view{
		now:            now,
		elapsed:        now.Sub(j.start),
		arbBytes:       -1,
		stallSinceKill: -1,
		processEvents:  j.mu.processEvents,
		events:         j.mu.events,
	}
	if n := len(traffic); n > 1 {
		v.arbBytes = float64(traffic[n-1].bytes-traffic[0].bytes) / traffic[n-1].at.Sub(traffic[0].at).Seconds()
	}

	if status != nil {
		v.service, v.mode = status.Service, status.Mode
		for _, d := range status.Databases {
			if d.Name == database {
				v.arbitratorState = d.Arbitrator
			}
		}
	}
	for _, p := range []*process{l.rig.hosts[0], l.rig.hosts[1], l.rig.arbitrator} {
		v.processes = append(v.processes, shownProcess{p.name, p.listen, j.mu.pids[p.name], roleOf(status, p)})
	}

	if j.mu.load != nil {
		_, v.rows, _ = j.mu.load.counts()
		v.columns = j.mu.load.columns(now, columnSpan, min(width, int(v.elapsed/columnSpan)+1))
		v.stall = j.mu.load.stall(j.start, now)
		for _, e := range j.mu.processEvents {
			if e.isKill {
				v.stallSinceKill = j.mu.load.stall(e.at, now)
			}
		}
	}
	return v
}

// roleOf returns the role of p in the cluster, or its state if it is not ready.
func roleOf(s *client.Status, p *process) string {
	if s == nil {
		return ""
	}
	for _, m := range s.Machines {
		switch {
		case m.EndPoint != p.listen:
		case m.State != "ready":
			return m.State
		case m.Name == "arbitrator":
			return "votes"
		case m.Leads > 0:
			return "master"
		default:
			return "slave"
		}
	}
	return ""
}

// traffic returns the bytes that the arbitrator has sent and received on its open connections.
func (p *process) traffic(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	body, err := p.get(ctx, "/status")
	if err != nil {
		return 0, err
	}
	var st struct {
		Sent     uint64 `json:"bytes_sent"`
		Received uint64 `json:"bytes_received"`
	}
	if err := json.Unmarshal(body, &st); err != nil {
		return 0, fmt.Errorf("read the status of %s: %w", p.name, err)
	}
	return st.Sent + st.Received, nil
}

// terminal returns out as a file and reports whether it is a terminal that supports redrawing.
func terminal(out io.Writer) (*os.File, bool) {
	f, ok := out.(*os.File)
	return f, ok && os.Getenv("TERM") != "dumb" && os.Getenv("TERM") != "" && term.IsTerminal(int(f.Fd()))
}
