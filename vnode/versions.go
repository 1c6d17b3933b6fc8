package vnode

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// version identifies the write that a value comes from. If two values have the same table,
// timestamp and column, the larger version wins. So a row does not depend on the order in which
// its writes arrive or are merged.
type version struct {
	stamp  hlc.Stamp
	origin id.Cluster
}

// absent is the version of a value that was never written. It reads as NULL, and hides nothing.
var absent version

func (v version) above(o version) bool {
	return v.stamp > o.stamp || v.stamp == o.stamp && v.origin > o.origin
}

// max returns the newer version.
func (v version) max(o version) version {
	if o.above(v) {
		return o
	}
	return v
}

// versionOf returns the newest version in a block. It applies to every row, unless the block
// stores a version for each row.
func versionOf(b *store.Block) version { return version{b.Stamp, b.Origin} }

// rowStamps holds the versions of a batch of rows. A row has the version of its newest write.
type rowStamps struct {
	all     version // the version of every row, if stamps is empty
	stamps  []int64 // hlc.Stamp
	origins []int64 // id.Cluster
	// cells[j] holds the version of each value of column j. It is empty or missing if every
	// value of the column has the version of its row.
	cells [][]version
}

func (s *rowStamps) reset() {
	s.stamps, s.origins, s.cells = s.stamps[:0], s.origins[:0], s.cells[:0]
}

// at returns the version of a row.
func (s *rowStamps) at(row int) version {
	if len(s.stamps) == 0 {
		return s.all
	}
	return version{stamp: hlc.Stamp(s.stamps[row]), origin: id.Cluster(s.origins[row])}
}

// column returns cells[j], or nil if it is missing.
func (s *rowStamps) column(j int) []version {
	if j < len(s.cells) {
		return s.cells[j]
	}
	return nil
}

// cell returns the version of a value.
func (s *rowStamps) cell(j, row int) version {
	if own := s.column(j); len(own) > 0 {
		return own[row]
	}
	return s.at(row)
}

// complete reports whether a row was last written as a whole.
func (s *rowStamps) complete(row int) bool {
	for _, own := range s.cells {
		if len(own) > 0 && own[row] != s.at(row) {
			return false
		}
	}
	return true
}

// own extends cells[j] to the given number of rows and returns it. Each new element gets the
// version of its row.
func (s *rowStamps) own(j, rows int) []version {
	for len(s.cells) <= j {
		s.cells = slices.Grow(s.cells, 1)[:len(s.cells)+1]
		s.cells[len(s.cells)-1] = s.cells[len(s.cells)-1][:0] // reuse its memory
	}
	for row := len(s.cells[j]); row < rows; row++ {
		s.cells[j] = append(s.cells[j], s.at(row))
	}
	return s.cells[j]
}

// add appends a row that was written as a whole.
func (s *rowStamps) add(v version) {
	s.stamps, s.origins = append(s.stamps, int64(v.stamp)), append(s.origins, int64(v.origin))
	for j, own := range s.cells {
		if len(own) > 0 {
			s.cells[j] = append(own, v)
		}
	}
}

// append appends rows [lo, hi) of src.
func (s *rowStamps) append(src *rowStamps, lo, hi int) {
	at := len(s.stamps)
	if len(src.stamps) > 0 && len(s.cells) == 0 {
		s.stamps, s.origins = append(s.stamps, src.stamps[lo:hi]...), append(s.origins, src.origins[lo:hi]...)
	} else {
		for row := lo; row < hi; row++ {
			s.add(src.at(row))
		}
	}
	for j, own := range src.cells {
		if len(own) > 0 {
			copy(s.own(j, len(s.stamps))[at:], own[lo:hi])
		}
	}
}

// slice returns the versions of rows [lo, hi) in their most compact form. part.all is the newest
// of them, and no value has a stamp below oldest.
func (s *rowStamps) slice(lo, hi int) (part rowStamps, oldest hlc.Stamp) {
	part.all, oldest = s.at(lo), s.at(lo).stamp
	for row := lo + 1; row < hi; row++ {
		if v := s.at(row); v != part.all {
			part.stamps, part.origins, oldest = s.stamps[lo:hi], s.origins[lo:hi], min(oldest, v.stamp)
			part.all = part.all.max(v)
		}
	}
	for j, own := range s.cells {
		for row := lo; row < min(hi, len(own)); row++ {
			if own[row] == s.at(row) {
				continue
			}
			if part.cells == nil {
				part.cells = make([][]version, len(s.cells))
			}
			if part.cells[j] = own[lo:hi]; own[row] != absent {
				oldest = min(oldest, own[row].stamp)
			}
		}
	}
	return part, oldest
}

// appendCells encodes the version of each value of a column as a delta from the version of its
// row. See docs/format/block.md.
func (e *encoder) appendCells(dst []byte, s *rowStamps, j int) []byte {
	own := s.column(j)
	e.ints = resize(e.ints, 3*len(own))
	clear(e.ints)
	ages, counts, origins := thirds(e.ints)
	for row, v := range own {
		if of := s.at(row); v != absent {
			ages[row] = 1 + int64(of.stamp>>stampShift-v.stamp>>stampShift)
			counts[row] = int64((v.stamp ^ of.stamp) & (1<<stampShift - 1))
			origins[row] = int64(v.origin ^ of.origin)
		}
	}
	return appendInts(appendInts(appendInts(dst, ages), counts), origins)
}

// cells decodes the output of appendCells. It replaces the row versions in own with those of the values.
func (b *blockDecoder) cells(d *decoder, own []version) {
	b.ints = resize(b.ints, 3*len(own))
	ages, counts, origins := thirds(b.ints)
	d.ints(ages)
	d.ints(counts)
	d.ints(origins)
	for row, of := range own {
		if own[row] = absent; ages[row] != 0 {
			stamp := of.stamp - hlc.Stamp(ages[row]-1)<<stampShift
			own[row] = version{stamp ^ hlc.Stamp(counts[row]), of.origin ^ id.Cluster(origins[row])}
		}
	}
}

func thirds(s []int64) (a, b, c []int64) {
	n := len(s) / 3
	return s[:n], s[n : 2*n], s[2*n:]
}
