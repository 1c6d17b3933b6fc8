package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// This file checks name resolution and the local ports of a data host. It also has the network
// helpers for the checks of other machines, in otherhost.go and arbitrator.go.

// requestTimeout is the timeout of each request to another machine. It is ample: a machine with a round
// trip of one second cannot be a member.
const requestTimeout = 3 * time.Second

// adviseName is the remedy for a name that does not resolve. A resolver cannot always tell an outage from an unknown name.
const adviseName = "check the DNS server, and that it has the name; or add the name to /etc/hosts on all machines"

// checkNames checks how the host names in the configuration resolve on this machine.
func checkNames(ctx context.Context, c conf.Config) (list []Finding) {
	others := otherHosts(c)
	for _, endPoint := range slices.Concat([]string{c.EndPoint()}, conf.Arbitrators(c.Arbitrator), others) {
		if endPoint == "" {
			continue
		}
		name := hostOf(endPoint)
		addresses, err := lookup(ctx, name)
		switch {
		case err != nil:
			list = append(list, critical("names", adviseName, "cannot resolve %s: %v", name, err))
		case name == c.FQDN && len(others) > 0 && spellsLoopback(endPoint) && !lookupFirst(ctx, hostOf(others[0])).IsLoopback():
			list = append(list, critical("names", "set fqdn to the name at which other machines reach this one",
				"fqdn is %s: with that name, other machines would connect to themselves", name))
		case name == c.FQDN && !slices.ContainsFunc(addresses, isLocal):
			list = append(list, critical("names", "set fqdn to the name of this machine (tnode init detects it)",
				"%s (the configured fqdn) resolves to %s, which is not an address of this machine", name, addresses[0]))
		}
	}
	if len(list) == 0 {
		list = append(list, okFinding("names", "all configured names resolve; %s resolves to this machine", c.FQDN))
	}
	return list
}

// checkPorts checks that the configured ports are free, unless the host is running. It holds them until
// release is called, so that the other host can test the reverse connection.
func checkPorts(c conf.Config, running bool) (list []Finding, release func()) {
	if running {
		return []Finding{okFinding("ports", "in use by the running tnode")}, func() {}
	}
	var held []net.Listener
	for _, p := range []struct {
		key  string
		port uint16
	}{{"serverPort", c.ServerPort}, {"gossipPort", c.GossipPort}, {"httpPort", c.HTTPPort}} {
		l, err := net.Listen("tcp", c.Listen(p.port))
		if err != nil {
			list = append(list, portInUse(c.Listen(p.port), p.key, err))
			continue
		}
		held = append(held, l)
	}
	if len(list) == 0 {
		list = append(list, okFinding("ports", "%d, %d and %d are free", c.ServerPort, c.GossipPort, c.HTTPPort))
	}
	return list, func() {
		for _, l := range held {
			_ = l.Close() // used only for the check
		}
	}
}

// CheckListen checks that address is free to listen on. key names the setting that controls it.
func CheckListen(address, key string) Finding {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return portInUse(address, key, err)
	}
	_ = l.Close() // used only for the check
	return okFinding("ports", "%s is free", address)
}

func portInUse(address, key string, err error) Finding {
	_, port, _ := net.SplitHostPort(address)
	return critical("ports", fmt.Sprintf("stop the process that uses the port (ss -ltnp 'sport = :%s'), or set %s", port, key),
		"cannot listen on %s: %v", address, cause(err))
}

// unreachable returns the finding for a failed connection. A name that does not resolve, a refused
// connection and a missing response have different remedies.
func unreachable(check, endPoint, program string, err error) Finding {
	if probe.IsUnresolved(err) {
		return critical(check, adviseName, "%s was not checked, because its name does not resolve", endPoint)
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return critical(check, "start "+program+" there; if it is running, check its bind address and ports",
			"nothing is listening on %s", endPoint)
	}
	_, port, _ := net.SplitHostPort(endPoint)
	return critical(check, "check that the machine is up, and open port "+port+" in its firewall and any in between",
		"%s is unreachable: %v", endPoint, cause(err))
}

// roundTrip returns the round-trip time to endPoint. It takes the fastest of three connections, to
// exclude slow DNS lookups and transient load.
func roundTrip(ctx context.Context, endPoint string) (best time.Duration, err error) {
	best = requestTimeout
	for range 3 {
		began := time.Now()
		if endPoint, err = probe.Reach(ctx, endPoint); err != nil {
			return 0, err
		}
		best = min(best, time.Since(began))
	}
	return best, nil
}

// errLargePackets means that a call gets a response only if its packets are small.
var errLargePackets = errors.New("large packets are lost")

// wrongMTU returns the finding for errLargePackets.
func wrongMTU(check, endPoint string) Finding {
	return critical(check,
		"set the same MTU on both machines and everything between them, or lower it on both (ip link set DEVICE mtu 1280)",
		"the network to or from %s loses large packets, but passes small ones: its MTU is wrong", endPoint)
}

// call sends a large request to a host or an arbitrator as an unauthenticated peer. Unless key is zero,
// both sides prove that they have it. A call that stalls is repeated with small packets, which tells a
// wrong MTU from a frozen process.
func call(ctx context.Context, endPoint string, key peer.Secret, method string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	body = probe.Pad(body)

	try := func(dialer net.Dialer) (response []byte, stalled bool, err error) {
		ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout) // a handshake takes several round trips
		defer cancel()
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}
		unauthenticated := peer.NewNet(peer.Config{Key: peer.NewKey(), Dial: dial}, peer.Identity{}, slog.New(slog.DiscardHandler))
		began := time.Now()
		response, err = unauthenticated.CallAddr(ctx, endPoint, key, method, body)
		return response, err != nil && time.Since(began) > requestTimeout, err
	}

	response, stalled, err := try(net.Dialer{})
	if stalled {
		_, stalled, _ = try(net.Dialer{Control: useSmallPackets})
		if !stalled && ctx.Err() == nil {
			return errLargePackets
		}
	}

	if err != nil {
		return err
	}
	return json.Unmarshal(response, answer)
}

// smallSegmentBytes fits into the smallest packet that every IPv4 host must accept (RFC 9293).
const smallSegmentBytes = 536

// useSmallPackets limits the segments of a TCP connection in both directions.
func useSmallPackets(_, _ string, c syscall.RawConn) error {
	var setErr error
	err := c.Control(func(fd uintptr) {
		setErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, smallSegmentBytes)
	})
	return errors.Join(err, setErr)
}

// otherHosts returns the end points of the other configured data hosts.
func otherHosts(c conf.Config) []string {
	return slices.DeleteFunc([]string{c.FirstEp, c.SecondEp}, func(endPoint string) bool {
		return endPoint == "" || strings.EqualFold(endPoint, c.EndPoint())
	})
}

func onPort(host string, port uint16) string { return net.JoinHostPort(host, strconv.Itoa(int(port))) }

func hostOf(endPoint string) string {
	host, _, err := net.SplitHostPort(endPoint)
	if err != nil {
		return endPoint
	}
	return host
}

func lookup(ctx context.Context, name string) ([]net.IP, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	found, err := net.DefaultResolver.LookupIP(ctx, "ip", name)
	if err == nil && len(found) == 0 {
		err = errors.New("no address")
	}
	return found, err
}

func lookupFirst(ctx context.Context, name string) net.IP {
	found, err := lookup(ctx, name)
	if err != nil {
		return nil
	}
	return found[0]
}

// spellsLoopback reports whether endPoint is a loopback address on every machine, whatever its hosts file says.
func spellsLoopback(endPoint string) bool {
	name := hostOf(endPoint)
	return name == "localhost" || net.ParseIP(name).IsLoopback()
}

// isLocal reports whether a is an address of this machine. It returns true if the addresses cannot
// be listed.
func isLocal(a net.IP) bool {
	own, err := net.InterfaceAddrs()
	return err != nil || a.IsLoopback() || slices.ContainsFunc(own, func(n net.Addr) bool {
		network, ok := n.(*net.IPNet)
		return ok && network.IP.Equal(a)
	})
}

// cause returns the innermost wrapped error. The outer ones repeat context that a finding has.
func cause(err error) error {
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}
