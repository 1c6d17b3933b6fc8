package ingest

import (
	"crypto/sha256"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// FuzzDeriveIDs checks that only the same tables in the same attempt of a request share an ID.
func FuzzDeriveIDs(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("INSERT", 0, 1)
	f.Fuzz(func(t *testing.T, request string, attempt, table int) {
		derive := func(request string, attempt int, tables ...int) op.StatementID {
			i := &insertion{batches: []batch{{refIndexes: tables}}}
			i.deriveIDs(WithRequestKey(t.Context(), sha256.Sum256([]byte(request))), attempt)
			return i.batches[0].id
		}
		switch id := derive(request, attempt, table); id {
		case derive(request+" ", attempt, table), derive(request, attempt+1, table), derive(request, attempt, table+1), derive(request, attempt, table, 0):
			t.Error("different batches have the same ID")
		case derive(request, attempt, table):
		default:
			t.Error("a resent batch has another ID")
		}
	})
}
