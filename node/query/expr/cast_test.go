package expr

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

// TestConversionsKeepTheValue converts numbers near the ends of all integer types, in each spelling. The result must
// be that number if the type holds it, and otherwise NULL.
func TestConversionsKeepTheValue(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	for range 5000 {
		n := new(big.Int).Lsh(big.NewInt(int64(random.IntN(3)-1)), []uint{7, 8, 15, 16, 31, 32, 53, 63, 64}[random.IntN(9)])
		n.Add(n, big.NewInt(int64(random.IntN(5)-2)))
		if !n.IsInt64() && !n.IsUint64() {
			continue // a literal of this size is a DOUBLE
		}

		size := random.IntN(4)
		name, holds := []string{"TINYINT", "SMALLINT", "INT", "BIGINT"}[size], n.IsInt64() && n.Int64()>>(8<<size-1) == n.Int64()>>63
		if random.IntN(2) == 0 {
			name, holds = name+" UNSIGNED", n.Sign() >= 0 && n.BitLen() <= 8<<size
		}
		want := map[bool]string{true: n.String(), false: "NULL"}[holds]

		for spelling, want := range map[string]string{
			"%s": want, "'%s'": want, "' %s '": want, "'%s.0'": want, "%s + 1 - 1": want, "CAST(%s AS VARCHAR(20))": want,
			"'%s,5'": "NULL", "'%s V'": "NULL", "'x%s'": "NULL", "'%se'": "NULL",
		} {
			e := fmt.Sprintf("CAST("+spelling+" AS %s)", n, name)
			if got, err := evaluate(t, e); got != want || err != nil {
				t.Fatalf("%s: got %s, %v; want %s", e, got, err, want)
			}
		}
		if got, err := evaluate(t, fmt.Sprintf("%s + 1 > %[1]s AND %[1]s - 1 NOT IN (%[1]s)", n)); got != "true" {
			t.Fatalf("%s is not between its neighbours: got %s, %v", n, got, err)
		}
	}
}
