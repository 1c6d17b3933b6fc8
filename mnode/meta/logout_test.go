package meta

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/seeds"
)

func TestLoggedOutTokenIsNeverRevived(t *testing.T) {
	random := rand.New(rand.NewPCG(seeds.For(t), 0))
	var l Logouts
	var ended []TokenID
	for range 10 * MaxLogouts {
		token := TokenID{Expires: 1 + int64(len(ended)) + random.Int64N(5000), Nonce: random.Uint64()}
		now := random.Int64N(1 + int64(len(ended))) // the clock also goes back
		before, listed := l, slices.Clone(l.Tokens)
		l, ended = l.With(token, now), append(ended, token)

		if i := slices.IndexFunc(ended, func(x TokenID) bool { return !l.Covers(x) }); i >= 0 {
			t.Fatalf("logout %d is valid again after logout %d", i+1, len(ended))
		}
		if len(l.Tokens) > MaxLogouts || !slices.Equal(before.Tokens, listed) {
			t.Fatalf("%d tokens are listed, or the earlier list has changed", len(l.Tokens))
		}
	}
}

func TestOtherTokensOutlastLogoutsUpToTheLimit(t *testing.T) {
	const now = 1000
	older := TokenID{Expires: now + 1}
	var l Logouts
	for n := range MaxLogouts {
		l = l.With(TokenID{Expires: now + 2 + int64(n), Nonce: 1}, now)
	}
	if l.Covers(older) {
		t.Errorf("%d logouts have ended another token", MaxLogouts)
	}

	if later := l.With(TokenID{Expires: 9000, Nonce: 1}, 8000); len(later.Tokens) != 1 || later.Covers(TokenID{Expires: 8001}) {
		t.Errorf("expired entries still count: %+v", later)
	}
	if l = l.With(TokenID{Expires: 9000, Nonce: 1}, now); !l.Covers(older) || l.Covers(TokenID{Expires: now + 3}) {
		t.Errorf("one more logout has ended the tokens until %d, want %d", l.Until, now+2)
	}
}
