package store

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// firstTimestamps returns the first timestamp of each block of series 1 that r finds in span.
func firstTimestamps(t *testing.T, r *Reader, span Span) (list []int64) {
	t.Helper()
	r.Begin(1, span)
	for {
		b, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if b == nil {
			return list
		}
		list = append(list, b.First)
	}
}

func blockAt(first, rows int64) *Block {
	return &Block{Series: 1, First: first, Last: first + rows - 1, Rows: int(rows), Size: 1, Data: []byte{0}}
}

// The searches in a head agree with a linear search, however late blocks arrive.
func TestHeadFindsBlocks(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for round := range 2000 {
		x, jitter, from := &memSeries{}, int64(1)<<rng.IntN(10), rng.Int64N(500)-250
		span := Span{from, from + 1 + rng.Int64N(1<<rng.IntN(9))}
		var want []int64
		for i := range rng.Int64N(80) {
			b := blockAt(5*i-200+rng.Int64N(jitter), 1+rng.Int64N(5))
			if rng.IntN(3) == 0 {
				x.tail.add(b)
			} else {
				x.add(b)
			}
			if span.overlaps(b.First, b.Last) {
				want = append(want, b.First)
			}
		}
		if err := (head{1: x}).check(); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		slices.Sort(want)
		r := newReader([]head{{1: x}}, nil)
		if got := firstTimestamps(t, r, span); !slices.Equal(got, want) {
			t.Fatalf("round %d: got blocks at %v, want %v", round, got, want)
		}
		if got, ok, err := r.Latest(1, span); err != nil || ok != (len(want) > 0) || ok && got.First != slices.Max(want) {
			t.Fatalf("round %d: Latest returned %v, %v, %v, want the last of %v", round, got, ok, err, want)
		}
	}
}

// CompactTail keeps the blocks that were added after the view was opened, and changes no other view.
func TestCompactTailKeepsLaterBlocks(t *testing.T) {
	x := &memSeries{}
	s := &Store{cfg: Config{Disk: NewDisk(nil)}, contents: contents{head: head{1: x}}}
	var views []*View
	for ts := range int64(10) {
		x.tail.add(blockAt(ts, 1))
		shared := *x
		views = append(views, &View{store: s, heads: []head{{1: &shared}}})
	}
	for _, rows := range []int64{8, 9} { // the second view is out of date by then
		pack := func(_ *Reader, _ Series, emit func(*Block) error) error { return emit(blockAt(0, rows)) }
		if err := views[rows-1].CompactTail(1, AllTime, pack); err != nil {
			t.Fatal(err)
		}
	}
	for r, want := range map[*Reader][]int64{
		views[2].Reader():              {0, 1, 2},
		views[7].Reader():              {0},
		views[8].Reader():              {0},
		newReader([]head{s.head}, nil): {0, 8, 9},
	} {
		if got := firstTimestamps(t, r, AllTime); !slices.Equal(got, want) {
			t.Errorf("got blocks at %v, want %v", got, want)
		}
	}
}

// MergeHead keeps the blocks that were added after the view was opened, and changes no other view.
func TestMergeHeadKeepsLaterBlocks(t *testing.T) {
	x := &memSeries{}
	s := &Store{cfg: Config{Disk: NewDisk(nil)}, contents: contents{head: head{1: x}}}
	var views []*View
	for i := range int64(3) {
		x.add(blockAt(i, 100))
		x.tail.add(blockAt(200+i, 1))
		shared := *x
		views = append(views, &View{store: s, heads: []head{{1: &shared}}})
	}
	for i, view := range views { // the first has no overlap, and the last is out of date by then
		pack := func(_ *Reader, _ Series, emit func(*Block) error) error { return emit(blockAt(int64(-i), 150)) }
		if err := view.MergeHead(1, pack); err != nil {
			t.Fatal(err)
		}
	}
	for r, want := range map[*Reader][]int64{
		views[0].Reader():              {0, 200},
		views[1].Reader():              {-1},
		views[2].Reader():              {-2},
		newReader([]head{s.head}, nil): {-1, 2, 202},
	} {
		if got := firstTimestamps(t, r, AllTime); !slices.Equal(got, want) {
			t.Errorf("got blocks at %v, want %v", got, want)
		}
	}
}

func TestSingleRowsOfATail(t *testing.T) {
	foreign := blockAt(5, 1)
	foreign.Origin = 9
	for name, c := range map[string]struct {
		last *Block
		want []int64
	}{
		"late row":           {blockAt(1, 1), []int64{1, 2, 4}},
		"repeated timestamp": {last: blockAt(2, 1)},
		"several rows":       {last: blockAt(5, 2)},
		"another origin":     {last: foreign},
	} {
		x := &memSeries{}
		for _, b := range []*Block{blockAt(2, 1), blockAt(4, 1), c.last} {
			x.tail.add(b)
		}
		var got []int64
		rows, _ := newReader([]head{{1: x}}, nil).SingleRows(1)
		for _, row := range rows {
			got = append(got, row.Time)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got rows at %v, want %v", name, got, c.want)
		}
	}
}
