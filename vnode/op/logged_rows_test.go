package op

import (
	"bytes"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// FuzzLoggedRows checks that an accepted list can be encoded and decoded again. Package handback has the golden file.
func FuzzLoggedRows(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(AppendLoggedRows(nil, []LoggedRows{
		{Statement: StatementID{1, 2}, Version: block.Oldest, Table: "t", Created: 5, Block: []byte("block")},
		{Table: "p", Stable: "st", Tags: []col.Value{{}}, TTLDays: 3},
	}))
	f.Add(Append(nil, Trash{Name: "t"}))

	f.Fuzz(func(t *testing.T, src []byte) {
		Describe(KindTrash, src)

		d := unpack.Checked(src)
		encoded := AppendLoggedRows(nil, DecodeLoggedRows(&d))
		if d.End() != nil {
			return
		}
		again := unpack.Checked(encoded)
		if got := AppendLoggedRows(nil, DecodeLoggedRows(&again)); again.End() != nil || !bytes.Equal(got, encoded) {
			t.Errorf("%x became %x: %v", encoded, got, again.End())
		}
	})
}
