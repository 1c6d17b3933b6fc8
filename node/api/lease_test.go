package api

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzLeaseRequest checks that a client can neither name another account nor claim a service address.
func FuzzLeaseRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(`{"Name":"d.x","Holder":{"Session":1,"Duration":2500000000,"User":"root"}}`)
	f.Add(`{"Name":"address:10.0.0.50","Holder":{"Session":1,"Duration":2500000000}}`)
	f.Fuzz(func(t *testing.T, body string) {
		r, err := readLeaseRequest(strings.NewReader(body), "writer")
		if err == nil && (r.Holder.User != "writer" || strings.Contains(r.Name, ":")) {
			t.Errorf("accepted %+v", r)
		}
	})
}
