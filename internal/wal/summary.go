package wal

import (
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Every segment starts with a summary: the complete state of every group, including the segment
// that holds each of its entries. The newest segment therefore determines the content of the log.
// Older segments are read only for their entries, and any segment without live entries can be
// freed, regardless of its position in the sequence.
//
// A summary is a sequence of records: entries copied forward, the list of needed segments, one
// record per group, and a ready mark. This file encodes summaries, and the commit marks that end
// batches. It keeps no state: tail.go writes these records, and recover.go reads them.

// segmentEnd identifies an older segment that is still needed, and the end of its valid data.
type segmentEnd struct {
	number uint64
	end    int64
}

// runRange identifies the segment that holds a group's entries lo to hi, inclusive.
type runRange struct {
	segment uint64
	lo, hi  id.Index
}

// groupSummary is the summary of one group.
type groupSummary struct {
	state GroupState
	runs  []runRange
}

// readyMark ends a summary.
type readyMark struct {
	first  uint64 // number of the batch that the segment begins with
	groups uint64
}

// commitMark ends a batch, the records that are written to the file together. It is unrelated to
// Raft's commit index. Recovery uses durable to distinguish a torn write from corruption: an unreadable
// batch is corrupt if a later mark shows that it had been synced.
type commitMark struct {
	seq     uint64 // number of the batch
	durable uint64 // batches up to here were durable when this one was written
	first   uint64 // as in readyMark
}

const (
	// Sizes in bytes. Each field of a mark takes 8.
	readyBody  = 16
	commitBody = 24
	commitSize = recordHeader + commitBody
)

// segmentsSize returns the encoded size of n segmentEnd values, each of two 8-byte fields.
func segmentsSize(n int) int { return 16 * n }

func appendSegments(b []byte, list []segmentEnd) []byte {
	for _, s := range list {
		b = appendUint64(appendUint64(b, s.number), uint64(s.end))
	}
	return b
}

func parseSegments(body []byte) ([]segmentEnd, error) {
	if len(body)%16 != 0 {
		return nil, fmt.Errorf("segment list has the wrong length %d", len(body))
	}

	r := reader{unpack.From(body)}
	list := make([]segmentEnd, len(body)/16)
	for i := range list {
		list[i] = segmentEnd{number: r.Uint64(), end: int64(r.Uint64())}
		outOfOrder := i > 0 && list[i].number <= list[i-1].number
		if list[i].end < headerBytes || outOfOrder {
			return nil, fmt.Errorf("segment list is invalid at segment %d", list[i].number)
		}
	}
	return list, nil
}

const groupFixed = 24 + 16 + 16 + 8 + 4 // hard state, start, last, checkpoint, number of runs

// groupSize returns the number of bytes that appendGroup adds. A runRange has three 8-byte fields.
func groupSize(runs int, meta []byte) int { return groupFixed + 24*runs + len(meta) }

// appendGroup encodes the summary of g: the fixed fields, a runRange for each run of consecutive
// entries in one segment, and the metadata, which takes the rest of the record.
func appendGroup(b []byte, g *group) []byte {
	b = appendHard(b, g.hard)
	b = appendPosition(b, g.start)
	b = appendPosition(b, g.last)
	b = appendUint64(b, uint64(g.checkpoint))
	b = appendUint32(b, uint32(len(g.index.runs)))
	for i := range g.index.runs {
		r := &g.index.runs[i]
		b = appendUint64(b, r.seg.number)
		b = appendUint64(appendUint64(b, uint64(r.first())), uint64(r.end()-1))
	}
	return append(b, g.meta...)
}

// parseGroup decodes the summary of one group. Its runs must cover the entries after Start up to
// Last without a gap. Meta aliases body.
func parseGroup(group id.Group, body []byte) (groupSummary, error) {
	r := reader{unpack.From(body)}
	c := groupSummary{state: GroupState{Group: group, Hard: r.hard(), Start: r.position(), Last: r.position()}}
	c.state.Checkpoint = id.Index(r.Uint64())
	n := r.Uint32()
	if max(c.state.Start.Index, c.state.Last.Index) > maxIndex {
		return c, fmt.Errorf("summary of group %d has an index out of range", group)
	}
	// Check n against the length of the record before allocating n runs.
	if r.Err() != nil || uint64(n)*24 > uint64(len(r.Rest())) {
		return c, fmt.Errorf("summary of group %d is too short for %d runs", group, n)
	}

	c.runs = make([]runRange, n)
	next := c.state.Start.Index + 1
	for i := range c.runs {
		run := runRange{segment: r.Uint64(), lo: id.Index(r.Uint64()), hi: id.Index(r.Uint64())}
		if run.lo != next || run.hi < run.lo || run.hi > maxIndex || run.hi-run.lo >= math.MaxUint32 {
			return c, fmt.Errorf("summary of group %d has entries %d to %d, expected a range starting at %d", group, run.lo, run.hi, next)
		}
		c.runs[i] = run
		next = run.hi + 1
	}
	if next != c.state.Last.Index+1 {
		return c, fmt.Errorf("summary of group %d ends at entry %d, not at %d", group, next-1, c.state.Last.Index)
	}

	if len(r.Rest()) > MaxMeta {
		return c, fmt.Errorf("metadata of group %d has %d bytes, the limit is %d", group, len(r.Rest()), MaxMeta)
	}
	if len(r.Rest()) > 0 {
		c.state.Meta = r.Rest()
	}
	return c, nil
}

func appendReady(b []byte, m readyMark) []byte {
	return appendUint64(appendUint64(b, m.first), m.groups)
}

func parseReady(body []byte) (readyMark, error) {
	if len(body) != readyBody {
		return readyMark{}, fmt.Errorf("end-of-summary record has the wrong length %d", len(body))
	}
	r := reader{unpack.From(body)}
	return readyMark{first: r.Uint64(), groups: r.Uint64()}, nil
}

func appendCommit(b []byte, m commitMark) []byte {
	return appendUint64(appendUint64(appendUint64(b, m.seq), m.durable), m.first)
}

func parseCommit(body []byte) (commitMark, error) {
	if len(body) != commitBody {
		return commitMark{}, fmt.Errorf("end-of-batch record has the wrong length %d", len(body))
	}
	r := reader{unpack.From(body)}
	return commitMark{seq: r.Uint64(), durable: r.Uint64(), first: r.Uint64()}, nil
}

// summary is the parsed summary of a segment.
type summary struct {
	segments []segmentEnd
	groups   []groupSummary
	ready    readyMark
	end      int64        // offset of the first record after the summary
	copied   segmentIndex // entries copied into the segment before the summary
}

// readSummary reads the summary at the start of a segment. It leaves sc after the last valid record.
func readSummary(sc *scanner) (*summary, error) {
	s := &summary{}
	for {
		rec, p, err := sc.next()
		if err != nil {
			return nil, err
		}
		if err := s.addRecord(rec, p); err != nil {
			sc.off = p.off
			return nil, err
		}
		if rec.kind == kindReady {
			s.end = sc.off
			return s, nil
		}
	}
}

// addRecord adds one record to the summary that is being read.
func (s *summary) addRecord(rec record, p location) (err error) {
	switch rec.kind {
	case kindSegments:
		s.segments, err = parseSegments(rec.body)
	case kindGroup:
		var g groupSummary
		g, err = parseGroup(rec.group, rec.body)
		// Meta aliases the buffer that the scanner reuses.
		g.state.Meta = slices.Clone(g.state.Meta)
		s.groups = append(s.groups, g)
	case kindReady:
		s.ready, err = parseReady(rec.body)
		if err == nil && s.ready.groups != uint64(len(s.groups)) {
			err = fmt.Errorf("summary declares %d groups, found %d", s.ready.groups, len(s.groups))
		}
	case kindCopied:
		err = s.copied.replay(rec, p)
	default:
		err = fmt.Errorf("record of kind %d within a summary", rec.kind)
	}
	return err
}
