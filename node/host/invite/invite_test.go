package invite

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// Each host gets a new service address at its own restart. A backup from before that would rebuild the site without it.
func TestFingerprintFollowsServiceAddress(t *testing.T) {
	seen := map[string]bool{}
	for _, address := range []string{"", "10.0.0.50/24", "10.0.0.50/16", "10.0.0.51/24"} {
		server := Server{Config: func() conf.Config { return conf.Config{ServiceAddress: address} }}
		fingerprint := server.Fingerprint(&meta.View{})
		if seen[fingerprint] {
			t.Errorf("address %q does not change the fingerprint", address)
		}
		seen[fingerprint] = true
	}
}
