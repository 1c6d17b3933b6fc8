package api

import (
	"strings"
	"testing"
)

// FuzzLeaseRequest checks that a client can neither name another account nor claim a service address.
func FuzzLeaseRequest(f *testing.F) {
	f.Add(`{"Name":"d.x","Holder":{"Session":1,"Duration":2500000000,"User":"root"}}`)
	f.Add(`{"Name":"address:10.0.0.50","Holder":{"Session":1,"Duration":2500000000}}`)
	f.Fuzz(func(t *testing.T, body string) {
		r, err := readLeaseRequest(strings.NewReader(body), "writer")
		if err == nil && (r.Holder.User != "writer" || strings.Contains(r.Name, ":")) {
			t.Errorf("accepted %+v", r)
		}
	})
}
