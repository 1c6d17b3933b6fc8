package main

import "time"

// timeline is the only clock of a run: a heap of timers. Timers with equal times fire in the order
// in which they were scheduled, so a run depends only on its seed.
type timeline struct {
	now  time.Duration
	seq  uint64 // number of timers scheduled
	heap []timer
}

type timer struct {
	at          time.Duration
	seq         uint64
	do          func()
	owner       *box   // the process that it belongs to, or nil
	incarnation uint64 // of owner when the timer was scheduled
}

func (m *timer) before(o *timer) bool {
	return m.at < o.at || m.at == o.at && m.seq < o.seq
}

// cancelled reports whether the process that owns m has died since m was scheduled.
func (m *timer) cancelled() bool {
	return m.owner != nil && (m.owner.incarnation != m.incarnation || !m.owner.up)
}

// after calls do after d.
func (t *timeline) after(d time.Duration, do func()) { t.schedule(d, timer{do: do}) }

// schedule adds m to the heap, to fire after d.
func (t *timeline) schedule(d time.Duration, m timer) {
	t.seq++
	m.at, m.seq = t.now+max(d, 0), t.seq
	t.heap = append(t.heap, m)
	h, hole := t.heap, len(t.heap)-1
	for hole > 0 {
		parent := (hole - 1) / 4
		if !m.before(&h[parent]) {
			break
		}
		h[hole] = h[parent]
		hole = parent
	}
	h[hole] = m
}

// next removes the earliest timer at or before end and advances the clock to it. If there is none,
// it advances the clock to end and returns false.
func (t *timeline) next(end time.Duration) (m timer, ok bool) {
	if len(t.heap) == 0 || t.heap[0].at > end {
		t.now = end
		return timer{}, false
	}
	h, last := t.heap, len(t.heap)-1
	first, moved := h[0], h[last]
	h[last] = timer{}
	h = h[:last]
	t.heap = h
	for hole := 0; last > 0; {
		least := &moved
		at := hole
		for c := 4*hole + 1; c <= 4*hole+4 && c < last; c++ {
			if h[c].before(least) {
				least, at = &h[c], c
			}
		}
		h[hole] = *least
		if at == hole {
			break
		}
		hole = at
	}
	t.now = first.at
	return first, true
}
