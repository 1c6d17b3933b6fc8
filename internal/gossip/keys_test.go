package gossip

import (
	"errors"
	"testing"

	"github.com/hashicorp/memberlist"
)

// A host that has missed two changes of the secret replaces several keys at once.
func TestUseKeysRemovesEveryOldKey(t *testing.T) {
	g := &Gossip{keys: new(memberlist.Keyring)}
	if err := errors.Join(g.UseKeys(Key{1}, Key{2}), g.UseKeys(Key{3}, Key{4})); err != nil {
		t.Fatal(err)
	}
	if got := g.keys.GetKeys(); len(got) != 2 || Key(got[0]) != (Key{3}) || Key(got[1]) != (Key{4}) {
		t.Errorf("got the keys %x, want only the two new ones", got)
	}
}
