package rig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// network is the virtual network of one rig. Each machine has a namespace with a veth pair to a
// bridge in a separate namespace. The client's namespace is also connected to that bridge. No
// traffic reaches the network of the real machine.
type network struct {
	prefix string // the prefix of its namespace names
	number int    // the third octet of its addresses
	cut    map[string]bool
	links  map[link]bool
	ports  map[int]bool // blocked destination ports

	unrouted  []string   // machines whose packets to other rigs are dropped
	tuns      []*os.File // the devices of Degrade
	undoRules []string   // commands that delete the routing rules of Degrade
}

// link is one direction of the traffic between two machines.
type link struct{ from, to string }

// hostNumbers holds the last octet of each machine's address.
var hostNumbers = map[string]int{A: 1, B: 2, Arbitrator: 3, clientName: 4, C: 5, D: 6}

func namespace(prefix, name string) string { return prefix + "-" + name }

func (n *network) namespace(name string) string { return namespace(n.prefix, name) }

func (n *network) address(name string) string {
	return fmt.Sprintf("10.77.%d.%d", n.number, hostNumbers[name])
}

// routerInterface returns the name of this network's interface in the client's namespace.
func (n *network) routerInterface() string { return fmt.Sprintf("rig%d", n.number) }

func newNetwork(parent string, number int, machines []string) (*network, error) {
	n := &network{
		prefix: fmt.Sprintf("%sn%d", parent, number), number: number,
		cut: map[string]bool{}, links: map[link]bool{}, ports: map[int]bool{},
	}
	bridge := n.namespace(bridgeName)
	lines := []string{
		"ip netns add " + bridge,
		"ip -n " + bridge + " link add br0 type bridge",
		"ip -n " + bridge + " link set br0 up",
	}
	for _, name := range append(slices.Clone(machines), clientName) {
		ns, inner := n.namespace(name), "eth0"
		if name == clientName { // one namespace, with an interface for each rig
			ns, inner = namespace(parent, clientName), n.routerInterface()
		} else {
			lines = append(lines, "ip netns add "+ns, "ip -n "+ns+" link set lo up")
		}
		lines = append(lines,
			fmt.Sprintf("ip -n %s link add v%s type veth peer name %s netns %s", bridge, name, inner, ns),
			fmt.Sprintf("ip -n %s link set v%s master br0 up", bridge, name),
			fmt.Sprintf("ip -n %s addr add %s/24 dev %s", ns, n.address(name), inner),
			fmt.Sprintf("ip -n %s link set %s up", ns, inner))
	}
	if err := runAll(lines...); err != nil {
		n.remove()
		return nil, fmt.Errorf("make a network: %w", err)
	}
	return n, nil
}

// Namespace returns the name of a machine's network namespace, for running other programs in it.
func (r *Rig) Namespace(name string) string { return r.net.namespace(name) }

// Address returns the IP address of a machine.
func (r *Rig) Address(name string) string { return r.net.address(name) }

// ClientAddress returns the IP address at which the machines reach the calling process.
func (r *Rig) ClientAddress() string { return r.net.address(clientName) }

// ServiceAddress returns the virtual IP address of Options.ServiceAddress.
func (r *Rig) ServiceAddress() string { return fmt.Sprintf("10.77.%d.50", r.net.number) }

// HasServiceAddress reports whether a machine has that address now. It is safe for concurrent use.
func (r *Rig) HasServiceAddress(name string) bool { return r.HasAddress(name, r.ServiceAddress()) }

// HasAddress reports whether a machine has an IPv4 address now. It is safe for concurrent use.
func (r *Rig) HasAddress(name, address string) bool {
	conn, err := r.net.openIn(name, func() (net.Conn, error) { // only a local address can be bound
		return net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(address)})
	})
	return err == nil && conn.Close() == nil
}

func (n *network) remove() {
	for _, tun := range n.tuns {
		_ = tun.Close() // it holds no data
	}
	removeNamespaces(n.prefix + "-")
}

// removeNamespaces removes the network namespaces whose names begin with prefix.
func removeNamespaces(prefix string) {
	names, err := filepath.Glob("/run/netns/" + prefix + "*")
	if err != nil {
		return
	}
	for _, path := range names {
		_ = run("ip netns del " + filepath.Base(path)) // a namespace that is still in use disappears with its last process
	}
}

// commandIn returns the command line that runs argv in the namespace of a machine. nsenter execs
// the program, so the process ID does not change.
func (n *network) commandIn(name string, argv ...string) []string {
	return append([]string{"nsenter", "--net=/run/netns/" + n.namespace(name)}, argv...)
}

// Cut disconnects a machine from the network until Plug is called.
func (r *Rig) Cut(name string) error {
	r.net.cut[name] = true
	return run(fmt.Sprintf("ip -n %s link set v%s down", r.net.namespace(bridgeName), name))
}

// Plug reconnects a machine after Cut.
func (r *Rig) Plug(name string) error {
	delete(r.net.cut, name)
	return run(fmt.Sprintf("ip -n %s link set v%s up", r.net.namespace(bridgeName), name))
}

// LimitBandwidth limits a machine's link to mbits Mbit/s in each direction. Excess packets are
// queued for up to 50 ms, and dropped beyond that.
func (r *Rig) LimitBandwidth(name string, mbits int) error {
	const shape = "tc -n %s qdisc replace dev %s root tbf rate %dmbit burst 64kb latency 50ms"
	return runAll(
		fmt.Sprintf(shape, r.net.namespace(bridgeName), "v"+name, mbits),
		fmt.Sprintf(shape, r.net.namespace(name), "eth0", mbits))
}

// LimitClientBandwidth limits what the calling process and its children send to the machines to kbits kbit/s.
// Excess packets are queued for up to 300 ms.
func (r *Rig) LimitClientBandwidth(kbits int) error {
	return run(fmt.Sprintf("tc qdisc replace dev %s root tbf rate %dkbit burst 4kb latency 300ms", r.net.routerInterface(), kbits))
}

// CutLink silently drops all packets from one machine to another, in that direction only.
// Connections stay open, and packets that were sent earlier still arrive.
func (r *Rig) CutLink(from, to string) error {
	r.net.links[link{from, to}] = true
	return r.net.filter()
}

// BlockPort silently drops all TCP and UDP packets to a port on any machine until Heal is called,
// like a misconfigured firewall. It also affects open connections.
func (r *Rig) BlockPort(port int) error {
	r.net.ports[port] = true
	return r.net.filter()
}

// filter atomically installs the nftables rules for all cut links, cut routes and blocked ports.
func (n *network) filter() error {
	var rules strings.Builder
	// The table is declared first, so that there is one to delete.
	rules.WriteString("table bridge cut\ndelete table bridge cut\ntable bridge cut { chain c { type filter hook forward priority -300; policy accept;\n")
	for l := range n.links {
		fmt.Fprintf(&rules, "iifname \"v%s\" oifname \"v%s\" drop\n", l.from, l.to)
	}
	for _, name := range n.unrouted {
		fmt.Fprintf(&rules, "iifname \"v%s\" ip daddr != 10.77.%d.0/24 drop\n", name, n.number)
	}
	for port := range n.ports {
		fmt.Fprintf(&rules, "meta l4proto { tcp, udp } th dport %d drop\n", port)
	}
	rules.WriteString("}\n}\n")
	return loadRules(n.namespace(bridgeName), rules.String())
}

// loadRules atomically runs an nftables script in a namespace.
func loadRules(ns, rules string) error {
	cmd := exec.Command("nsenter", "--net=/run/netns/"+ns, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("load firewall rules (is nft installed?): %w: %s", err, out)
	}
	return nil
}

// Heal reconnects all machines, restores all links and unblocks all ports.
func (r *Rig) Heal() error {
	var errs []error
	for _, name := range sorted(r.net.cut) {
		errs = append(errs, r.Plug(name))
	}
	if len(r.net.links)+len(r.net.ports) > 0 {
		clear(r.net.links)
		clear(r.net.ports)
		errs = append(errs, r.net.filter())
	}
	return errors.Join(errs...)
}

func sorted(set map[string]bool) []string {
	var names []string
	for name := range set {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// dialIn dials from the namespace of a machine.
func (n *network) dialIn(ctx context.Context, name, address string) (net.Conn, error) {
	return n.openIn(name, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) })
}

// openIn calls open in the namespace of a machine. A socket belongs to the
// namespace that its thread was in when it was made.
func (n *network) openIn(name string, open func() (net.Conn, error)) (net.Conn, error) {
	runtime.LockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	defer own.Close()
	target, err := os.Open("/run/netns/" + n.namespace(name))
	if err != nil {
		runtime.UnlockOSThread()
		return nil, err
	}
	defer target.Close()
	if err := unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return nil, fmt.Errorf("enter the namespace of %s: %w", name, err)
	}
	conn, err := open()
	if restoreErr := unix.Setns(int(own.Fd()), unix.CLONE_NEWNET); restoreErr != nil {
		// The thread stays locked and exits with its goroutine, so that no other goroutine dials from
		// the wrong namespace.
		return nil, errors.Join(err, fmt.Errorf("leave the namespace of %s: %w", name, restoreErr))
	}
	runtime.UnlockOSThread()
	return conn, err
}
