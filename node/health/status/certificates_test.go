package status

import (
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

func TestStandbyCertificate(t *testing.T) {
	address := []string{"10.0.0.50"}
	current := &plan.TLS{Issuers: []string{"x", "root"}, CoversFQDN: true, SharedNames: address}
	for _, c := range []struct {
		standby *plan.TLS
		want    string
	}{
		{current, ""},
		{nil, ""},
		{&plan.TLS{Issuers: []string{"y", "root"}, CoversFQDN: true, SharedNames: address}, ""},
		{&plan.TLS{}, "does not use TLS"},
		{&plan.TLS{Issuers: []string{"y"}, CoversFQDN: true, SharedNames: address}, "another CA"},
		{&plan.TLS{Issuers: []string{"x"}, SharedNames: address}, "fqdn"},
		{&plan.TLS{Issuers: []string{"x"}, CoversFQDN: true}, "10.0.0.50"},
	} {
		if got := whyRejected(c.standby, current); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q, want %q", c.standby, got, c.want)
		}
	}
}
