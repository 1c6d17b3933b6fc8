package command

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// LogOut ends one login token. It is idempotent. The proposer has verified the token.
type LogOut struct{ Token meta.Token }

func (c LogOut) apply(v *meta.View, now time.Time) meta.Result {
	owner := c.Token.TokenOwner
	updated := v.LogoutsOf(owner).With(c.Token.TokenID, now.Unix())

	// The tokens of a dropped account need no record, so the accounts bound the length of the list.
	others := slices.DeleteFunc(slices.Clone(v.Logouts), func(l meta.Logouts) bool {
		_, exists := v.User(l.User)
		return !exists || l.TokenOwner == owner
	})
	v.Logouts = append(others, updated)
	return meta.Result{}
}
