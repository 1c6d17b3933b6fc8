package expr

import (
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// An integerTerm is an expression with its exact value in each row of the well. nil stands for NULL.
type integerTerm struct {
	text   string
	values []*big.Int
}

func randomIntegerTerm(r *rand.Rand, b *Batch, depth int) integerTerm {
	t := integerTerm{values: make([]*big.Int, b.Rows)}
	if depth == 0 {
		leaves := []string{"u", "big", "litres", "0", "7", "-1", "9007199254740993", "18446744073709550591", "-9223372036854775807"}
		t.text = leaves[r.IntN(len(leaves))]
		column := b.eval(parse(t.text))[0]
		for i := range t.values {
			t.values[i], _ = new(big.Int).SetString(column.Value(i).SQL(), 10)
		}
		return t
	}

	x, y, op := randomIntegerTerm(r, b, r.IntN(depth)), randomIntegerTerm(r, b, depth-1), r.IntN(4)
	t.text = []string{"(" + x.text + " + ", "(" + x.text + " - ", "(" + x.text + " % ", "(-"}[op] + "(" + y.text + "))"
	for i, right := range y.values {
		switch left := x.values[i]; {
		case right == nil:
		case op == 3:
			t.values[i] = new(big.Int).Neg(right)
		case left == nil:
		case op == 0:
			t.values[i] = new(big.Int).Add(left, right)
		case op == 1:
			t.values[i] = new(big.Int).Sub(left, right)
		case right.Sign() != 0:
			t.values[i] = new(big.Int).Rem(left, right)
		}
	}
	return t
}

func TestIntegerArithmeticRoundsOnlyTheResult(t *testing.T) {
	r, b := rand.New(rand.NewPCG(seeds.For(t), 0)), well()
	for range 3000 {
		term := randomIntegerTerm(r, b, 1+r.IntN(4))
		got := b.eval(parse(term.text))[0]
		for row, exact := range term.values {
			var want col.Value
			if exact != nil {
				f, _ := new(big.Float).SetInt(exact).Float64()
				want = double(f)
			}
			if got.Value(row) != want {
				t.Fatalf("%s in row %d: got %v, want %v", term.text, row, got.Value(row), exact)
			}
		}
	}
}
