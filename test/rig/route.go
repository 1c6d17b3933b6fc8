package rig

import (
	"fmt"
	"os"
)

// Connect lets the data hosts A and B of two rigs reach each other, as two sites do. Their router is the
// client's namespace, which has a cable to each.
func Connect(one, other *Rig) error {
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o600); err != nil { // of this namespace alone
		return fmt.Errorf("route between two rigs: %w", err)
	}
	var lines []string
	for _, r := range []*Rig{one, other} {
		for _, name := range []string{A, B} {
			lines = append(lines, fmt.Sprintf("ip -n %s route add 10.77.0.0/16 via %s", r.Namespace(name), r.Address(clientName)))
		}
	}
	return runAll(lines...)
}

// CutRoutes drops all that these machines send to other rigs, and lets the rest pass again. Clients and
// their own cluster still hear them. Heal leaves it as it is.
func (r *Rig) CutRoutes(names ...string) error {
	r.net.unrouted = names
	return r.net.filter()
}
