package main

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestJournalVerify(t *testing.T) {
	set := func(value int64, second time.Duration) change {
		return change{table: "t", to: 1, value: value, sent: second * time.Second, acked: (second + 1) * time.Second}
	}
	unanswered := func(c change) change { c.acked = openEnd; return c }
	otherRows := func(c change) change { c.from, c.to = 1, 9; return c }
	drop := func(second time.Duration) change { c := set(0, second); c.to = math.MaxInt64; return c }
	west := func(c change) change { c.side = 1; return c }
	for name, c := range map[string]struct {
		changes []change
		may     []int64
	}{
		"never written":           {nil, []int64{0}},
		"written":                 {[]change{set(1, 0)}, []int64{1}},
		"perhaps written":         {[]change{unanswered(set(1, 0))}, []int64{0, 1}},
		"replaced":                {[]change{set(1, 0), set(2, 5)}, []int64{2}},
		"written twice at once":   {[]change{set(1, 0), set(2, 0)}, []int64{1, 2}},
		"the first may come late": {[]change{unanswered(set(1, 0)), set(2, 5)}, []int64{1, 2}},
		"deleted":                 {[]change{set(1, 0), set(0, 5)}, []int64{0}},
		"perhaps deleted":         {[]change{set(1, 0), unanswered(set(0, 5))}, []int64{0, 1}},
		"other rows deleted":      {[]change{set(1, 0), otherRows(set(0, 5))}, []int64{1}},
		"written after a DELETE":  {[]change{set(0, 0), set(1, 5)}, []int64{1}},

		"written after the other side's DELETE": {[]change{west(set(0, 0)), set(1, 5)}, []int64{1}},
		"dropped by the other side":             {[]change{set(1, 0), west(drop(5))}, []int64{0}},
		"written after a DROP":                  {[]change{drop(0), set(1, 5)}, []int64{1}},
		"written after the other side's DROP":   {[]change{west(drop(0)), set(1, 5)}, []int64{0, 1}},
		"written to both generations":           {[]change{drop(0), set(1, 5), west(set(2, 10))}, []int64{1, 2}},
		"both sides drop the old generation":    {[]change{drop(0), set(1, 5), west(drop(10))}, []int64{0, 1}},
	} {
		j := &journal{}
		j.mu.changes = c.changes
		for value, found := range []map[cell]int64{{}, {{"t", 0}: 1}, {{"t", 0}: 2}} {
			if err := j.verify(found); (err == nil) != slices.Contains(c.may, int64(value)) {
				t.Errorf("%s, and found as %d: got %v, want only %v to pass", name, value, err, c.may)
			}
		}
	}
}
