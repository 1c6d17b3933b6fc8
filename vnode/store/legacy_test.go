package store

import "testing"

// A DELETE must be able to close the gap of a block that was taken over.
func TestGapOfAnUnknownStamp(t *testing.T) {
	p := (&Block{Series: 1, Stamp: UnknownStamp}).part()
	if gaps := p.appendGaps(nil, []Series{1}, 7); len(gaps) != 1 || gaps[0].Stamp != 7 {
		t.Errorf("got %+v, want one with stamp 7", gaps)
	}
}
