package rig

import (
	"fmt"
	"os"
)

// Connect lets the data hosts A and B of two rigs reach each other, like two sites. The client's
// namespace, which is connected to both rigs, acts as the router.
func Connect(one, other *Rig) error {
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o600); err != nil { // affects only this namespace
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

// CutRoutes drops all packets from the named machines to other rigs, and restores the routes of all
// other machines. Traffic with clients and within the cluster is unaffected. Heal does not undo it.
func (r *Rig) CutRoutes(names ...string) error {
	r.net.unrouted = names
	return r.net.filter()
}
