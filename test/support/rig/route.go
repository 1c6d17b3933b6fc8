package rig

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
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
			lines = append(lines, fmt.Sprintf("ip -n %s route replace 10.77.0.0/16 via %s", r.Namespace(name), r.Address(clientName)))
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

// routerNamespace returns the name of the client's namespace, in which this process runs.
func routerNamespace() string {
	prefix, _ := Inside()
	return namespace(prefix, clientName)
}

// ConnectBehindNAT is like Connect, but the router masquerades the site's addresses, and drops all
// connections that the hub opens. It does not change hub, which many sites can share.
func ConnectBehindNAT(site, hub *Rig) error {
	if err := Connect(site, hub); err != nil {
		return err
	}
	const rules = `table ip %[1]s {
		chain source { type nat hook postrouting priority 100; iifname %[1]q masquerade; }
		chain cut { type filter hook forward priority 0; }
	}
	table ip %[2]s { chain inbound { type filter hook prerouting priority 0; }; }
	flush chain ip %[2]s inbound
	add rule ip %[2]s inbound iifname %[2]q tcp flags & (syn | ack) == syn counter drop
	`
	return loadRules(routerNamespace(), fmt.Sprintf(rules, site.net.routerInterface(), hub.net.routerInterface()))
}

// TriedToConnect reports whether a hub has tried to connect to the router or through it since the
// last ConnectBehindNAT.
func (r *Rig) TriedToConnect() (bool, error) {
	out, err := exec.Command("nft", "list", "chain", "ip", r.net.routerInterface(), "inbound").CombinedOutput()
	if err != nil {
		return false, fmt.Errorf("count the connections of a hub: %w: %s", err, out)
	}
	return !strings.Contains(string(out), "counter packets 0 "), nil
}

// CutNAT sets the directions in which the router silently drops the packets between a site of
// ConnectBehindNAT and its hub.
func (r *Rig) CutNAT(outbound, inbound bool) error {
	rules := "flush chain ip %[1]s cut\n"
	if outbound {
		rules += "add rule ip %[1]s cut iifname %[1]q drop\n"
	}
	if inbound {
		rules += "add rule ip %[1]s cut oifname %[1]q drop\n"
	}
	return loadRules(routerNamespace(), fmt.Sprintf(rules, r.net.routerInterface()))
}

// LimitRouterLink limits the link between a rig and the router to kbits kbit/s in each direction,
// with a queue of one second. Clients share that link with the traffic to other rigs.
func (r *Rig) LimitRouterLink(kbits int) error {
	const shape = "tc -n %s qdisc replace dev %s root tbf rate %dkbit burst 2kb latency 1s"
	return runAll(
		fmt.Sprintf(shape, r.net.namespace(bridgeName), "v"+clientName, kbits),
		fmt.Sprintf(shape, routerNamespace(), r.net.routerInterface(), kbits))
}
