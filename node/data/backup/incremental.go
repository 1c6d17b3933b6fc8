package backup

import (
	"encoding/binary"
	"math"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// This file decides which days a backup must read. Each backup stores the versions of its days
// (catalog.DayVersions), and the client sends them back with the request for the next one. A day whose
// version is still the same keeps its digest unread. The host keeps no state, so any replica can serve
// the next backup. A client that sends a wrong base harms only its own backup.

// A dayPlan divides all time between the days to read and the days of the base that are unchanged.
type dayPlan struct {
	read      block.Ranges // whole days
	unchanged []format.Day // the client has their rows
	versions  []byte       // for Shard.DayVersions
}

// savedVersions is the content of Shard.DayVersions.
type savedVersions struct {
	versions catalog.DayVersions
	rotation int64 // the first day that the current round has verified
}

const savedVersionsFormat = 1

func (s savedVersions) encode() []byte {
	if len(s.versions) == 0 {
		return nil
	}
	return s.versions.Append(binary.AppendVarint([]byte{savedVersionsFormat}, s.rotation))
}

// decodeVersions returns unknown versions for any input that it cannot read.
func decodeVersions(b []byte) savedVersions {
	d := unpack.From(b)
	d.Fail(unpack.CheckVersion("versions of days", d.Byte(), savedVersionsFormat))
	s := savedVersions{rotation: d.Varint()}
	s.versions = catalog.DecodeDayVersions(&d, format.MaxDigests)
	if d.End() != nil {
		return savedVersions{}
	}
	return s
}

// planDays plans a backup of a replica whose days have the current versions.
func planDays(known format.Known, current catalog.DayVersions, keep catalog.Retention) (p dayPlan) {
	base := decodeVersions(known.Versions)
	for _, r := range current.Differences(base.versions) {
		p.read = p.read.Add(keep.Days(keep.DayOf(r.From), keep.DayOf(r.To-1)))
	}
	share := nextShare(known.Days, base.rotation)
	for _, d := range known.Days {
		span := keep.Days(d.Number, d.Number)
		inShare := share.From <= d.Number && d.Number < share.To
		if inShare || !known.Digests[d.Digest] || p.read.Overlaps(span) {
			p.read = p.read.Add(span)
		} else {
			p.unchanged = append(p.unchanged, d)
		}
	}
	p.versions = savedVersions{current, share.From}.encode()
	return p
}

// nextShare returns the numbers of the days to verify, if the round has covered those from end on.
func nextShare(days []format.Day, end int64) block.Range {
	if end == math.MinInt64 {
		end = math.MaxInt64
	}
	var stored block.Ranges
	for _, d := range days {
		stored = stored.Add(block.Range{From: d.Number, To: d.Number + 1})
	}
	first, _ := scan.Rotate(stored, end)
	return block.Range{From: first, To: end}
}
