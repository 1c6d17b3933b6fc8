package consensus

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

const (
	// paceLeast is what copies get however slow writes are, in bytes per second,
	// so that every copy ends: a terabyte within six days.
	paceLeast = 2e6
	// paceWindow is how often the pace is set anew. Most writes take far less.
	paceWindow = 500 * time.Millisecond
	// paceSlower is what a bad window leaves.
	paceSlower = 0.7
	// paceCalmAfter is how long after the last of a copy writes count as those of
	// calm times again: what it wrote is on its way to a disk.
	paceCalmAfter = 10 * time.Second
	// paceCredit is how far a reader may fall behind between two of its requests, as
	// the way to it and back takes time, and make up for it.
	paceCredit = 20 * time.Millisecond
	// paceMemory is how many windows make calm times: what a cluster does in the
	// last 20 s tells best what it does next.
	paceMemory = 40
)

// gait is how hard a copy may press on writes.
type gait struct {
	begin, faster float64 // what it begins with, and what a good window adds, as parts of the most
	tolerance     float64 // how many times as long as in calm times a write may take
}

var (
	// brisk is for rows that lack a replica: from the least to the most in some ten seconds.
	brisk = gait{begin: 0.25, faster: 0.05, tolerance: 1.5}
	// gentle is for a move, during which nothing is at risk. It has to keep p99 within 1.5 times that
	// of calm times, and p99 rises sooner than what pace compares (docs/benchmarks).
	gentle = gait{faster: 0.02, tolerance: 1.25}
)

// pace spreads what is sent as copies evenly over time, and less of it while
// writes take longer than they do without a copy. It does not ask why they do: a
// copy takes part of the wire, of two disks and of two processors, and any of
// them may be what a write waits for.
//
// What is compared is how long somebody waits who comes while a write is under
// way: half the sum of the squares of what each write took, over the sum. So one
// stall counts as much as the writes that wait behind it, and it makes no
// difference how many writes there are.
//
// Between the least and the most the pace grows by steps and falls by parts, so
// that it comes back to what is good for the writes again and again.
type pace struct {
	bytesPerSecond uint64 // the most

	mu struct {
		sync.Mutex
		next    time.Time // when the next byte may go
		rate    float64   // bytes per second; zero: no copy yet
		gait    gait      // of the copy that is most in a hurry
		hurried time.Time // when a brisk one last asked
		sent    time.Time // when the last byte went
		window  struct {
			since        time.Time
			sum, squares float64 // of what writes took, in seconds
		}
		calm struct {
			waits   [paceMemory]float64 // seconds, of the last windows
			windows int                 // so far
		}
	}
}

// take says in how long n more bytes may go, which then count as gone; zero or
// less: now.
func (p *pace) take(n int, g gait) time.Duration {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.turnLocked(now)
	if g == brisk {
		p.mu.hurried = now
	}
	if g == brisk || now.Sub(p.mu.hurried) >= paceCalmAfter {
		p.mu.gait = g
	}
	at := p.mu.next
	if least := now.Add(-paceCredit); at.Before(least) {
		at = least
	}
	if p.mu.rate == 0 {
		p.mu.rate, at = p.begin(p.mu.gait), now
	}
	p.mu.next = at.Add(time.Duration(float64(n) / p.mu.rate * float64(time.Second)))
	p.mu.sent = at
	return at.Sub(now)
}

// gaitOf is that of a copy of a group that this host leads: gentle if two or more voters have its
// rows, and none lacks any.
func gaitOf(s Status) gait {
	voters := 0
	for _, m := range s.Members {
		if m.Witness || m.Learner {
			continue
		}
		if voters++; m.Role != RoleMaster && m.Role != RoleSlave {
			return brisk
		}
	}
	if voters < 2 {
		return brisk
	}
	return gentle
}

// Pace waits until so many bytes may be read for something that writes must not feel:
// it shares with the copies that this host sends what is left to them.
func (h *Host) Pace(ctx context.Context, bytes int) error {
	return loop.Pause(ctx, h.pace.take(bytes, brisk))
}

// wrote says how long a write took that this host led, from its proposal until it
// was applied.
func (p *pace) wrote(took time.Duration) {
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.turnLocked(now)
	p.mu.window.sum += took.Seconds()
	p.mu.window.squares += took.Seconds() * took.Seconds()
}

// turnLocked ends the window, if it is over.
func (p *pace) turnLocked(now time.Time) {
	w, calm := &p.mu.window, &p.mu.calm
	if w.since.IsZero() {
		w.since = now
	}
	if now.Sub(w.since) < paceWindow {
		return
	}
	var wait float64
	if w.sum > 0 {
		wait = w.squares / 2 / w.sum
	}
	w.since, w.sum, w.squares = now, 0, 0
	switch {
	case now.Sub(p.mu.sent) >= paceCalmAfter:
		p.mu.rate = 0
		if wait > 0 {
			calm.waits[calm.windows%paceMemory] = wait
			calm.windows++
		}
	case p.mu.rate == 0: // the next copy begins
	case wait == 0: // there is nobody to give way to
		p.mu.rate = min(p.mu.rate+brisk.faster*p.most(), p.most())
	case calm.windows == 0: // nobody knows what writes take here
		p.mu.rate = p.begin(brisk)
	case wait > p.mu.gait.tolerance*p.calmLocked():
		p.mu.rate = max(p.mu.rate*paceSlower, p.least())
	default:
		p.mu.rate = min(p.mu.rate+p.mu.gait.faster*p.most(), p.most())
	}
}

// calmLocked is the wait of calm times: the median, for a single stall must not
// hide what a copy does for as long as it is remembered.
func (p *pace) calmLocked() float64 {
	waits := p.mu.calm.waits // sorted beside
	n := min(p.mu.calm.windows, paceMemory)
	slices.Sort(waits[:n])
	return waits[n/2]
}

func (p *pace) most() float64        { return float64(p.bytesPerSecond) }
func (p *pace) least() float64       { return min(paceLeast, p.most()) }
func (p *pace) begin(g gait) float64 { return max(g.begin*p.most(), p.least()) }

// progresses is how far the copies are that this host receives or serves.
type progresses struct {
	mu struct {
		sync.Mutex
		list []*progress
	}
}

// progress is how far the copy of a group is to directory to.
type progress struct {
	of    *progresses
	group id.Group
	to    id.UUID
	total uint64 // about
	done  atomic.Uint64
}

func (ps *progresses) begin(g id.Group, to id.UUID, total uint64) *progress {
	p := &progress{of: ps, group: g, to: to, total: total}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.mu.list = append(ps.mu.list, p)
	return p
}

func (p *progress) add(n int) { p.done.Add(uint64(n)) }

func (p *progress) end() {
	p.of.mu.Lock()
	defer p.of.mu.Unlock()
	p.of.mu.list = slices.DeleteFunc(p.of.mu.list, func(q *progress) bool { return q == p })
}

// addTo notes in the statuses, which are ordered by group, who is being copied to.
func (ps *progresses) addTo(statuses []Status) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ps.mu.list {
		for i := range statuses {
			if statuses[i].Group != p.group {
				continue
			}
			for j := range statuses[i].Members {
				if m := &statuses[i].Members[j]; m.UUID == p.to && !m.Witness {
					m.CopyDone, m.CopyBytes = min(p.done.Load(), p.total), p.total
				}
			}
		}
	}
}
