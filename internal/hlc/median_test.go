package hlc

import (
	"testing"
	"time"
)

// The correct offset is zero. Samples are 30 s apart, and each lists the local clock first.
func TestMedian(t *testing.T) {
	const year, ms = 365 * 24 * time.Hour, time.Millisecond
	for name, c := range map[string]struct {
		samples   [][]Offset
		own, want Offset
	}{
		"a clock that agrees is left alone":      {[][]Offset{{300 * ms, 0, 0}}, 300 * ms, 300 * ms},
		"a jump between two samples":             {[][]Offset{{0, 0}}, year, 0},
		"ahead at start":                         {[][]Offset{{year, 0, 0}}, year, 0},
		"behind at start":                        {[][]Offset{{-year, 0, 0}}, -year, 0},
		"the other host is wrong":                {[][]Offset{{0, -year, 0}}, 0, 0},
		"of two at start, the local one wins":    {[][]Offset{{0, -year}, {0, -year}}, 0, 0},
		"a third clock breaks the tie":           {[][]Offset{{year, 0}, {year, 0, 0}, {year, 0}}, year, 0},
		"corrected while the other is wrong":     {[][]Offset{{-2 * year, -year}, {0, -year}}, 0, 0},
		"of two, the one without a jump wins":    {[][]Offset{{0, 0}, {0, -year}}, 0, 0},
		"a lasting jump does not outvote a peer": {[][]Offset{{0, 0}, {year, 0}, {year, 0}, {year, 0}, {year, 0}}, year, 0},
		"all clocks are corrected":               {[][]Offset{{-year, -year}, {0, 0}}, 0, 0},
		"alone, a jump is distrusted":            {[][]Offset{{0}, {year}, {year}}, year, 0},
		"alone, brief jumps do not add up":       {[][]Offset{{0}, {year}, {year}, {0}, {year}}, year, 0},
		"alone, trusted after a minute":          {[][]Offset{{-year}, {0}, {0}, {0}}, 0, 0},
		"alone, a jump back is trusted at once":  {[][]Offset{{year}, {0}}, 0, 0},
	} {
		var m Median
		for _, sample := range c.samples {
			var others []Reading
			for _, s := range sample[1:] {
				others = append(others, Reading{s, s})
			}
			m = m.Step(sample[0], others, 30*time.Second)
		}
		if got := c.own + m.Correction(c.own); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
	if slow := []Reading{{-time.Minute, ms}, {-time.Minute, ms}}; (Median{}).Step(0, slow, 0).Correction(0) != 0 || !Confirmed(0, slow) {
		t.Error("slow responses were mistaken for clock skew")
	}
}
