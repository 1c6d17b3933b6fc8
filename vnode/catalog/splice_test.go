package catalog

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// Hosts of different releases must store the same bytes, so a spliced record must equal the encoded list.
func TestSplicedRecordsEqualEncodedOnes(t *testing.T) {
	rng := rand.New(rand.NewPCG(seeds.For(t), 0))
	for range 200 {
		checkSplices(t, rng)
	}
}

// Only valid records are spliced, so the fuzzer chooses among those.
func FuzzSplices(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("seed")
	f.Fuzz(func(t *testing.T, seed string) {
		checkSplices(t, rand.New(rand.NewChaCha8(sha256.Sum256([]byte(seed)))))
	})
}

// checkSplices adds 30 random elements to both lists of a table.
func checkSplices(t *testing.T, rng *rand.Rand) {
	anyLength := func() uint64 { return rng.Uint64() >> rng.IntN(64) }
	anyTombstone := func(unit int64) RangeTombstone {
		from := rng.Int64N(100) - 50
		return RangeTombstone{
			Range: block.Range{From: from * unit, To: (from + 1 + rng.Int64N(3)) * unit}, Index: id.Index(anyLength()),
			UpTo: block.Version{HLCTime: hlc.Timestamp(anyLength() >> 1), Origin: id.Cluster(anyLength())}, NoStart: rng.IntN(100) == 0,
		}
	}

	var h Holds
	unit := int64(1) << rng.IntN(56)
	for range 30 {
		e, oldest, list := anyTombstone(unit), (rng.Int64N(60)-100)*unit, h.Final
		h.Final = list.With(e)
		usual := len(list) > 0 && len(list.Overlapping(e.From, e.To-1)) == 0 && !h.Final.hasNoStart() && h.Final[0].To > oldest
		got, ok := SpliceTombstone(nil, list.Append(nil), e, oldest)
		if ok != usual || ok && !bytes.Equal(got, h.Final.Append(nil)) {
			t.Fatalf("%v with %v after %d: got %x, %v", list, e, oldest, got, ok)
		}

		x := Hold{ID: rng.Int64N(10) * unit, Super: rng.IntN(2) == 0, Range: e.Range, UpTo: e.UpTo}
		n, maxHeld, maxFinal := len(h.Held), rng.IntN(60), rng.IntN(100)
		got, ok = SpliceHold(nil, h.Append(nil), x, maxHeld, maxFinal)
		allowed := n > 0 && n < maxHeld && h.Held[n-1].ID != x.ID && len(h.Final) <= maxFinal
		h.Held = append(slices.Clone(h.Held), x)
		if ok && (!allowed || !bytes.Equal(got, h.Append(nil))) || !ok && allowed && 3*len(h.Final) < maxFinal {
			t.Fatalf("%v within %d and %d: got %x, %v", h, maxHeld, maxFinal, got, ok)
		}
	}
}
