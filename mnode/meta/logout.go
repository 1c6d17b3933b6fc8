package meta

import (
	"cmp"
	"slices"
)

// This file defines the record of the login tokens that were ended before their expiry. Tokens themselves
// are not stored; see node/api/token.go. The functions modify nothing.
//
// Invariant: once Logouts.Covers is true for a token, it stays true, whatever the clocks show. An entry leaves
// Logouts.Tokens only by raising Logouts.Until to its expiry.

// MaxLogouts is the most tokens that one Logouts lists.
const MaxLogouts = 100

// A TokenOwner is the account and the kind of a token. Each has its own Logouts, so that neither another account nor
// the short logins of the same one can end the login of a wall display.
type TokenOwner struct {
	User    string
	Display bool `json:",omitempty"`
}

// A TokenID identifies a login token among those of its owner. It is not enough to use the token.
type TokenID struct {
	Expires int64 // Unix seconds
	Nonce   uint64
}

// A Token identifies a login token. The zero value means none.
type Token struct {
	TokenOwner
	TokenID
}

// Logouts holds the ended tokens of one owner.
type Logouts struct {
	TokenOwner
	Until  int64     `json:",omitempty"` // every token that expires at or before this Unix second has ended
	Tokens []TokenID `json:",omitempty"` // the ended tokens that expire later, by expiry
}

// Covers reports whether a token of the owner has ended.
func (l Logouts) Covers(t TokenID) bool { return t.Expires <= l.Until || slices.Contains(l.Tokens, t) }

// With returns l with one more ended token. It drops the entries that have expired at the Unix second now, and
// then those that expire first, until at most MaxLogouts are left. Dropping one also ends the owner's older tokens.
func (l Logouts) With(t TokenID, now int64) Logouts {
	if l.Covers(t) {
		return l
	}
	tokens := append(slices.Clone(l.Tokens), t)
	slices.SortStableFunc(tokens, func(a, b TokenID) int { return cmp.Compare(a.Expires, b.Expires) })

	for len(tokens) > MaxLogouts || len(tokens) > 0 && tokens[0].Expires <= max(now, l.Until) {
		l.Until, tokens = tokens[0].Expires, tokens[1:]
	}
	l.Tokens = append([]TokenID(nil), tokens...) // nil if empty, as after decoding
	return l
}

// LogoutsOf returns the ended tokens of an owner.
func (v *View) LogoutsOf(owner TokenOwner) Logouts {
	l, _ := find(v.Logouts, func(l Logouts) bool { return l.TokenOwner == owner })
	l.TokenOwner = owner
	return l
}

// IsLoggedOut reports whether a token has been ended. It is false for the zero Token.
func (v *View) IsLoggedOut(t Token) bool {
	return t != Token{} && v.LogoutsOf(t.TokenOwner).Covers(t.TokenID)
}
