package core

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// A backlog records when entries became durable on a leader, until a data quorum has them too. It
// measures the lag of the followers as a time, which heartbeats cannot fake. The oldest range is first.
//
// Invariant: it has at most maxBacklog ranges, however long a follower is away. Merging ranges can
// overstate an age, by at most 1/backlogPrecision or backlogResolution, but never understates it.
type backlog []backlogRange

// backlogRange describes the entries above index after, up to last.
type backlogRange struct {
	after, last id.Index
	since       time.Duration // when the first of them became durable
	bytes       uint64        // their approximate size; zero for entries of earlier terms
}

const (
	backlogPrecision  = 8
	backlogResolution = 10 * time.Millisecond
	maxBacklog        = 512 // ten years need fewer than 400 ranges at this precision
)

// add records that the entries of r have just become durable.
func (b *backlog) add(r backlogRange) {
	if len(*b) >= maxBacklog {
		b.merge(r.since)
	}
	*b = append(*b, r)
}

// merge joins neighbouring ranges of similar age.
func (b *backlog) merge(now time.Duration) {
	ranges := *b
	merged := ranges[:1]
	for i := 1; i < len(ranges); i++ {
		end := now
		if i+1 < len(ranges) {
			end = ranges[i+1].since
		}
		previous := &merged[len(merged)-1]
		if end-previous.since <= max(backlogResolution, (now-end)/backlogPrecision) {
			previous.last = ranges[i].last
			previous.bytes += ranges[i].bytes
		} else {
			merged = append(merged, ranges[i])
		}
	}
	*b = merged
}

// after returns the ranges that have entries above index i.
func (b backlog) after(i id.Index) backlog {
	for len(b) > 0 && b[0].last <= i {
		b = b[1:]
	}
	return b
}

// age returns how long the oldest entry has been durable, or zero if b is empty.
func (b backlog) age(now time.Duration) time.Duration {
	if len(b) == 0 {
		return 0
	}
	return now - b[0].since
}

// bytesAfter estimates the size of the entries above index i.
func (b backlog) bytesAfter(i id.Index) (total uint64) {
	for _, r := range b.after(i) {
		share := float64(r.last-max(i, r.after)) / float64(r.last-r.after)
		total += uint64(share * float64(r.bytes))
	}
	return total
}

// oneCopy returns Status.OneCopyAge and OneCopyBytes for a group that this host leads.
func (m *Machine) oneCopy(g *group) (age time.Duration, bytes uint64) {
	if len(g.feeders) == 0 || g.engagement.state == ArbitratorIdle {
		return 0, 0
	}

	var copied id.Index
	for _, r := range g.conf.dataVoters() {
		end := g.match(r)
		if m.twoCopies(g, func(other id.Replica) bool { return g.match(other) >= end }) {
			copied = max(copied, end)
		}
	}

	if copied >= g.commit() {
		return 0, 0
	}
	return g.backlog.after(copied).age(m.now), g.backlog.bytesAfter(copied)
}
