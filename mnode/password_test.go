package mnode

import (
	"strings"
	"testing"
	"time"
)

// An unauthenticated client can make a host compute a stored hash, so an import must not set its
// cost.
func TestImportedHashMustUseStandardCost(t *testing.T) {
	const own = "m=19456,t=2,p=1"
	for _, cost := range []string{own, "m=262144,t=16,p=1", "m=19457,t=2,p=1", "m=19456,t=3,p=1", "m=19456,t=2,p=255", "m=8,t=1,p=1"} {
		u := User{Name: "far", Hash: strings.Replace(testHash, own, cost, 1), Enabled: true}
		for _, c := range []Command{AdoptUser{User: u}, RestoreUser{User: CreateUser{Name: u.Name, Hash: u.Hash}}} {
			if err := c.apply(&View{}, time.Time{}).Err; (err == nil) != (cost == own) {
				t.Errorf("%T with %s: got %v", c, cost, err)
			}
		}
	}
}
