package holder

import (
	"testing"
	"time"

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

func TestLeaseProblem(t *testing.T) {
	for _, c := range []struct {
		leaseMs, rttMs int
		want           bool
	}{{2500, 300, false}, {2500, 450, true}, {4500, 502, false}, {4500, 700, true}} {
		if got := leaseProblem(time.Duration(c.leaseMs)*time.Millisecond, time.Duration(c.rttMs)*time.Millisecond); (got != "") != c.want {
			t.Errorf("lease %d ms, round trip %d ms: got %q", c.leaseMs, c.rttMs, got)
		}
	}
}
