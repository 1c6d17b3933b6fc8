package host

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// TestDivergedViewIsRejected sends a newer View from a log in which a later term began at entry 2.
func TestDivergedViewIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T) {
		_, a, b := startPair(t)
		encoded, err := b.EncodeView(b.View())
		if err != nil {
			t.Fatal(err)
		}
		v, err := meta.DecodeView(encoded)
		if err != nil || len(v.Terms) <= 1 {
			t.Fatalf("the View has no term history: %v", err)
		}
		v.Index += 100
		v.Terms = terms.History{{Term: v.Term + 1, First: 2, Last: v.Index}}.Encode()
		if encoded, err = meta.EncodeView(v); err != nil {
			t.Fatal(err)
		}
		_, pushErr := a.servePush(t.Context(), b.Self(), encoded)
		if err := a.adoptEncoded(encoded); err == nil || pushErr == nil || a.View().Index == v.Index {
			t.Errorf("the View was accepted: in a response %v, pushed %v", err, pushErr)
		}
	})
}
