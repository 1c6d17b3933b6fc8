package block

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

func TestVersionOrder(t *testing.T) {
	ascending := []Version{Absent, Oldest, {1, 2}, {2, 1}}
	for i, a := range ascending {
		for j, b := range ascending {
			if a.NewerThan(b) != (i > j) || a.Max(b) != ascending[max(i, j)] {
				t.Errorf("%v and %v are not ordered like %d and %d", a, b, i, j)
			}
		}
	}
}

func TestRowVersions(t *testing.T) {
	var rv RowVersions
	for _, written := range []hlc.Timestamp{20, 20, 30, 30} {
		rv.Add(Version{written, 1})
	}
	cells := rv.EnsureCells(1, 4)
	cells[2], cells[3] = Absent, Version{10, 1}
	for row, oldest := range []hlc.Timestamp{20, 20, 30, 10} {
		if !rv.AllNewerThan(row, oldest-1) || rv.AllNewerThan(row, oldest) || rv.Complete(row) != (row < 2) {
			t.Errorf("row %d: its oldest value is not from %d, or it is wrongly complete or incomplete", row, oldest)
		}
	}
	for _, c := range []struct {
		lo, hi         int
		newest, oldest hlc.Timestamp
		perRow, cells  bool
	}{{0, 2, 20, 20, false, false}, {1, 3, 30, 20, true, true}, {2, 4, 30, 10, false, true}} {
		part, oldest := rv.Slice(c.lo, c.hi)
		if part.All.HLCTime != c.newest || oldest != c.oldest || (part.hlcTimes != nil) != c.perRow || (part.Cells != nil) != c.cells {
			t.Errorf("%+v: got %+v and %d", c, part, oldest)
		}
	}
}
