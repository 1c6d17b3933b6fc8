package model

import (
	"fmt"
	"slices"
	"sync"
)

// This file is the oracle for the collector: a sample that got 204 is stored under its own name and
// time until a statement removes it, and nothing else is stored.
//
// The collector runs concurrently with the steps, so a removal may or may not take the samples that are
// in flight. It must not lose them, however: once it is undone, all of them must be present.

// A sample is one value, with the names that SQL must show for it. No two samples share a cell.
type sample struct {
	stable, table, tags, column string
	ts                          int64
	value                       string
}

type presence int

const (
	absent presence = iota
	uncertain
	present
)

// An expectation has the presence of the first samples of a ledger. Later ones are uncertain.
type expectation []presence

// A removal identifies a statement that has removed samples.
type removal int

// rejection is the removal for the samples of a batch that was partly rejected.
const rejection removal = 0

// A ledger records all samples in the order of sending. It is safe for use by one collector and one run.
type ledger struct {
	mu       sync.Mutex
	entries  []entry
	answered int // the entries from this index on are in flight
	removals removal
}

type entry struct {
	sample
	removedBy map[removal]presence // absent or uncertain
}

func (e entry) presence() presence {
	least := present
	for _, p := range e.removedBy {
		least = min(least, p)
	}
	return least
}

// mayHaveReturned makes an absent sample uncertain.
func (e entry) mayHaveReturned() {
	for id := range e.removedBy {
		e.removedBy[id] = uncertain
	}
}

// sending records a batch before its first attempt.
func (l *ledger) sending(batch []sample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range batch {
		l.entries = append(l.entries, entry{s, map[removal]presence{}})
	}
}

// finish records the final response to the batch in flight.
func (l *ledger) finish(stored bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !stored {
		for _, e := range l.entries[l.answered:] {
			e.removedBy[rejection] = uncertain
		}
	}
	l.answered = len(l.entries)
}

// expect returns what a query or a backup that begins now must find.
func (l *ledger) expect() (want expectation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries[:l.answered] {
		want = append(want, e.presence())
	}
	return want
}

func (want expectation) of(index int) presence {
	if index < len(want) {
		return want[index]
	}
	return uncertain
}

// stored returns the samples that must be present.
func (l *ledger) stored() (list []sample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries[:l.answered] {
		if e.presence() == present {
			list = append(list, e.sample)
		}
	}
	return list
}

// includes reports whether an expectation requires some matching sample.
func (l *ledger) includes(want expectation, matches func(sample) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, p := range want {
		if p == present && matches(l.entries[i].sample) {
			return true
		}
	}
	return false
}

// remove runs a statement that removes the matching samples.
func (l *ledger) remove(matches func(sample) bool, statement func()) removal {
	before := l.expect()
	statement()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removals++
	for i, e := range l.entries {
		switch {
		case !matches(e.sample), before.of(i) == absent:
		case i < len(before):
			e.removedBy[l.removals] = absent
		default:
			e.removedBy[l.removals] = uncertain
		}
	}
	return l.removals
}

// undo records that the samples which a removal has taken are back.
func (l *ledger) undo(id removal) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if _, ok := e.removedBy[id]; ok {
			delete(e.removedBy, id)
			e.mayHaveReturned()
		}
	}
}

// merge records that the matching samples of a backup were restored.
func (l *ledger) merge(backup expectation, matches func(sample) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, e := range l.entries {
		switch {
		case !matches(e.sample):
		case backup.of(i) == present:
			clear(e.removedBy)
		case backup.of(i) == uncertain:
			e.mayHaveReturned()
		}
	}
}

// compare reports whether got meets an expectation, and describes any difference.
func (l *ledger) compare(got []sample, want expectation) (equal bool, difference string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	surplus := map[sample]int{}
	for _, s := range got {
		surplus[s]++
	}
	var missing []sample
	for i, e := range l.entries {
		if want.of(i) == present && surplus[e.sample] == 0 {
			missing = append(missing, e.sample)
		}
		if want.of(i) != absent {
			surplus[e.sample]--
		}
	}
	unexpected := slices.DeleteFunc(got, func(s sample) bool { return surplus[s] <= 0 })
	return len(missing)+len(unexpected) == 0, fmt.Sprintf("\nmissing: %v\nunexpected: %v", missing, unexpected)
}
