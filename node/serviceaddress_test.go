package node

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/lease"
)

func TestServiceAddressFindings(t *testing.T) {
	leases := []lease.Record{{Name: "address:10.0.0.50", Token: 1}}
	for setting, want := range map[string]int{"": 0, "10.0.0.50/24": 0, "10.0.1.50/24": 1} {
		if got := serviceAddressFindings(setting, leases); len(got) != want {
			t.Errorf("serviceAddress %q: got %v, want %d findings", setting, got, want)
		}
	}
}
