package store

import (
	"cmp"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// randomStore returns a store with blocks in a few files and in the head, and a list of them. The series and
// timestamps are so few that the bounds of blocks, pages, files and spans often coincide.
func randomStore(t *testing.T, rng *rand.Rand) (*recordStore, []Block) {
	s := &recordStore{t: t}
	s.open(t.TempDir())
	var all []Block
	random := func() []Block {
		blocks, start := make([]Block, 1+rng.IntN([]int{3, 3 * pageBlocks}[rng.IntN(2)])), rng.Int64N(8)
		for i := range blocks {
			b := blockAt(start+rng.Int64N(4), 1+rng.Int64N(3))
			b.Series, b.HLCTime = 1+Series(rng.IntN(4)), hlc.Timestamp(1+len(all)+i) // the HLC timestamp identifies it
			b.MinHLCTime = b.HLCTime
			blocks[i] = *b
		}
		slices.SortFunc(blocks, func(a, b Block) int { return cmp.Or(cmp.Compare(a.Series, b.Series), cmp.Compare(a.First, b.First)) })
		all = append(all, blocks...)
		return blocks
	}
	w := s.newWriter(fileInfo{})
	for range 1 + rng.IntN(3) {
		for _, b := range random() {
			s.must(w.add(&b))
		}
		s.must(w.finishFile())
	}
	s.must(s.replace(nil, w, nil))
	if rng.IntN(2) == 0 {
		for _, b := range random() {
			s.headSeries(b.Series).add(&b)
		}
	}
	return s, all
}

func TestReaderMatchesLinearSearch(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 30 {
		s, all := randomStore(t, rng)
		for range 60 {
			series, from := Series(1+rng.IntN(5)), rng.Int64N(14)
			span := Span{from, from + 1 + rng.Int64N(3)}
			want := slices.DeleteFunc(slices.Clone(all), func(b Block) bool { return b.Series != series || b.Last < span.From || b.First >= span.To })
			v := s.View([]Series{series}, span)
			r := v.Reader()
			var got []Block
			for r.Begin(series, span); len(got) <= len(want); {
				b, err := r.Next()
				if s.must(err); b == nil {
					break
				}
				got = append(got, *b)
			}
			byFirst := func(a, b Block) int { return cmp.Compare(a.First, b.First) }
			if !slices.IsSortedFunc(got, byFirst) || !slices.Equal(identities(got), identities(want)) {
				t.Fatalf("series %d in %v: got the blocks %v, want %v in order of time", series, span, identities(got), identities(want))
			}
			latest, ok, err := r.Latest(series, span)
			if err != nil || ok != (len(want) > 0) || ok && latest.First != slices.MaxFunc(want, byFirst).First {
				t.Fatalf("series %d in %v: the latest block is %v, %t, %v", series, span, latest, ok, err)
			}
			r.Close()
			v.Close()
		}
	}
}

func identities(blocks []Block) (list []hlc.Timestamp) {
	for _, b := range blocks {
		list = append(list, b.HLCTime)
	}
	slices.Sort(list)
	return list
}

func TestSummariesOfFiles(t *testing.T) {
	s := storeWithFiles(t, NewDisk(nil), 3) // at the timestamps 0, 1 and 2
	s.files[0].window = Span{0, 10}
	v := s.View(nil, Span{0, 2})
	defer v.Close()
	for range 2 { // the second time from the cache
		if got, err := v.FileSpans(t.Context()); err != nil || !slices.Equal(got, []Span{{0, 1}, {1, 2}}) {
			t.Errorf("got the spans %v, %v", got, err)
		}
	}
	if got, want := s.SizeBefore(1), s.files[0].size; got != want {
		t.Errorf("got %d bytes before timestamp 1, want %d", got, want)
	}
}

func TestWriterRefusesBlocksOutOfOrder(t *testing.T) {
	for _, c := range []struct {
		series Series
		first  int64
		want   error
	}{{2, 5, nil}, {3, 4, nil}, {2, 4, ErrCorrupt}, {1, 6, ErrCorrupt}} {
		w := &writer{dir: t.TempDir(), limit: math.MaxInt64, nextNumber: func() uint64 { return 1 }}
		first, second := blockAt(5, 1), blockAt(c.first, 1)
		first.Series, second.Series = 2, c.series
		if err := cmp.Or(w.add(first), w.add(second), w.discard()); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

// A dump resumes after each of its keys.
func TestDumpResumes(t *testing.T) {
	s := storeWithFiles(t, NewDisk(nil), 2)
	s.Set([]byte("a"), nil)
	s.Set([]byte("b"), nil)
	for _, base := range []Base{{}, {Index: 1}} {
		s.backdated = backdatings{{index: 2}} // selects all blocks
		d := s.View(nil, AllTime).DumpSince(base)
		if base.Index > 0 {
			d.damage = slices.Repeat([]DamagedRange{{Series: 1, Span: Span{0, 1}}}, 2*rangesPerPair)
		}
		keysAfter := func(after string) (keys []string) {
			s.must(d.Walk(t.Context(), []byte(after), func(key, _ []byte) error { keys = append(keys, string(key)); return nil }))
			return keys
		}
		all := keysAfter("")
		if want := 1 + 2*(pageBlocks+1) + 2 + 4*int(base.Index); len(all) != want {
			t.Fatalf("base %d: got %d keys, want %d", base.Index, len(all), want)
		}
		for i, key := range all {
			if got := keysAfter(key); !slices.Equal(got, all[i+1:]) {
				t.Fatalf("base %d, after key %x: got %d keys, want %d", base.Index, key, len(got), len(all)-i-1)
			}
		}
		d.Close()
	}
}

func TestLoaderRefusesPairsThatNoDumpHas(t *testing.T) {
	type pair struct{ key, value []byte }
	complete, incremental := pair{[]byte{dumpStart}, []byte{dumpVersion}}, pair{[]byte{dumpStart}, []byte{dumpIncremental, 5}}
	endOfRun, damage := pair{key: []byte{dumpBlock, 0, 0, 0, 1}}, pair{[]byte{dumpDamage, 0, 0, 0, 0}, []byte{0}}
	for name, pairs := range map[string][]pair{
		"a record before the header":  {{key: []byte("k")}},
		"an unknown version":          {{complete.key, []byte{9}}},
		"a second header":             {complete, complete},
		"an empty key":                {complete, {}},
		"the end of a run, no base":   {complete, endOfRun},
		"the end of a run with value": {incremental, endOfRun, {endOfRun.key, []byte{0}}},
		"damage without a base":       {complete, damage},
		"a short key of damage":       {incremental, damage, {damage.key[:1], damage.value}},
	} {
		l, err := NewLoader(t.TempDir(), NewDisk(nil), nil, nil)
		for i := 0; err == nil && i < len(pairs); i++ {
			if refusal := l.Add(pairs[i].key, pairs[i].value); errors.Is(refusal, ErrCorrupt) != (i == len(pairs)-1) {
				t.Errorf("%s: pair %d: got %v", name, i, refusal)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
