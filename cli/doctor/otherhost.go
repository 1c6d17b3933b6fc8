package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/probe"
)

// This file checks the connections to and from another data host. It sends that host a probe
// (internal/probe). The response has the host's clock, its cluster, the settings that differ, and
// whether it could connect back. checkSiteLinks reports on the links to other sites. The code
// keeps no state.

// checkOtherHost checks the connections to and from another data host, and compares its clock and
// settings with those of this host.
func (h Host) checkOtherHost(ctx context.Context, endPoint string) []Finding {
	name := hostOf(endPoint)
	took, err := roundTrip(ctx, endPoint)
	if err != nil {
		return []Finding{unreachable("other host", endPoint, "tnode", err)}
	}
	list := append([]Finding{h.checkLatency(name, took)}, h.checkSubnet(ctx, endPoint)...)

	var a probe.Answer
	request := probe.NewRequest(h.Config)
	err = call(ctx, endPoint, peer.Secret{}, probe.Method, request, &a)
	switch {
	case errors.Is(err, errLargePackets):
		return append(list, wrongMTU("other host", endPoint))
	case errors.Is(err, peer.ErrNoMethod):
		return append(list, warning("other host", "correct firstEp and secondEp",
			"%s is an arbitrator: the reverse connection, its clock and its keys were not checked", endPoint))
	case err != nil:
		return append(list, critical("other host", "correct firstEp and secondEp, or read the log of that host",
			"%s does not respond as a data host: %v", endPoint, err))
	}
	list = append(list, checkClock(name, time.Until(a.Time)+took/2), checkSettings(name, a))
	for _, port := range []uint16{a.GossipPort, a.HTTPPort} {
		if _, err := probe.Reach(ctx, onPort(name, port)); err != nil {
			f := unreachable("other host", onPort(name, port), "tnode", err)
			f.Level = Warning // replication needs neither
			list = append(list, f)
		}
	}
	return append(append(list, reverseFindings(name, a.DialBacks)...), h.checkSameCluster(name, a)...)
}

// keyLevel returns the severity of a wrong enrolKey. A member of a cluster does not
// need it until a machine is replaced.
func (h Host) keyLevel() Level {
	if h.Cluster != 0 {
		return Warning
	}
	return Critical
}

// checkLatency compares the round-trip time to another data host with the shortest timeout.
func (h Host) checkLatency(name string, took time.Duration) Finding {
	limit := h.Config.WaitReplicaTimeout
	if took < limit/2 {
		return okFinding("other host", "%s is reachable, round trip %v", name, took.Round(10*time.Microsecond))
	}
	ms := took.Milliseconds()
	f := warning("other host",
		fmt.Sprintf("use a faster link, or set waitReplicaTimeout %dms and electionTimeout %dms on all hosts",
			4*ms, max(8*ms, h.Config.ElectionTimeout.Milliseconds())),
		"a round trip to %s takes %dms, and a host counts as unreachable after %v without a response", name, ms, limit)
	if took >= limit {
		f.Level = Critical
	}
	return f
}

// checkSubnet warns if this host reaches another one outside the subnet of the service address. The holder of
// the address renews its lease over that path, so it would not notice that it has lost its clients.
func (h Host) checkSubnet(ctx context.Context, endPoint string) []Finding {
	subnet, err := conf.ParseServiceAddress(h.Config.ServiceAddress)
	if err != nil { // there is none
		return nil
	}
	conn, err := (&net.Dialer{Timeout: requestTimeout}).DialContext(ctx, "tcp", endPoint)
	if err != nil {
		return []Finding{unreachable("other host", endPoint, "tnode", err)}
	}
	defer conn.Close()

	local, remote := conn.LocalAddr().(*net.TCPAddr).IP, conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
	if subnet.Contains(remote) || remote.Is6() && sharesInterface(local, subnet) {
		return nil
	}
	return []Finding{warning("address", "let the hosts reach each other through that subnet: tnode help operate/service-address",
		"this host reaches %s at %v, outside the subnet %v of the service address, as over a direct cable: "+
			"a host that loses that subnet but keeps its carrier keeps the address, and clients cannot reach it",
		hostOf(endPoint), remote, subnet.Masked())}
}

// sharesInterface reports whether the interface with the address local also has an address in subnet.
func sharesInterface(local net.IP, subnet netip.Prefix) bool {
	interfaces, _ := net.Interfaces() // after an error, the warning stands
	for _, i := range interfaces {
		addresses, _ := i.Addrs()
		hasLocal, inSubnet := false, false
		for _, a := range addresses {
			own, _ := netip.ParsePrefix(a.String()) // the zero value matches nothing
			hasLocal = hasLocal || local.Equal(own.Addr().AsSlice())
			inSubnet = inSubnet || subnet.Contains(own.Addr())
		}
		if hasLocal && inSubnet {
			return true
		}
	}
	return false
}

// checkSiteLinks reports the round trip and the bandwidth to the hosts of other sites. It judges only
// the round trip, because the bandwidth that a cluster needs depends on its write rate.
func (h Host) checkSiteLinks(ctx context.Context) (list []Finding) {
	const check = "other site"
	links, err := h.SiteLinks(ctx)
	if err != nil {
		return []Finding{warning(check, "run tnode status for details", "the network between the sites was not measured: %v", err)}
	}
	for _, link := range links {
		name := link.EndPoint + " in site " + link.Site
		if link.Error != "" {
			list = append(list, warning(check, "check that host and the network between the sites",
				"the link to %s was not measured: %s", name, link.Error))
			continue
		}
		f := h.checkLatency(name, link.RoundTrip)
		f.Check = check
		f.Description += fmt.Sprintf("; bandwidth at least %.1f Mbit/s", float64(link.BitsPerSecond)/1e6)
		list = append(list, f)
	}
	return list
}

// checkSecondEp warns if this host could bootstrap a second cluster after its site is rebuilt. Only a
// host that is its own firstEp bootstraps, and only if neither secondEp nor the arbitrator knows a cluster.
func checkSecondEp(c conf.Config, s *client.Status) []Finding {
	if c.FirstEp != c.EndPoint() {
		return nil
	}
	var elsewhere []string // the endpoints in other sites
	for _, site := range s.Sites {
		for _, m := range s.Machines {
			inSite := slices.ContainsFunc(site.Dnodes, func(n uint32) bool { return m.Name == fmt.Sprint("dnode ", n) })
			if inSite && !slices.Contains(site.Dnodes, s.Dnode) {
				elsewhere = append(elsewhere, m.EndPoint)
			}
		}
	}
	if len(elsewhere) == 0 || slices.Contains(elsewhere, c.SecondEp) {
		return nil
	}
	return []Finding{warning("other site", "set secondEp to "+elsewhere[0],
		"neither firstEp nor secondEp is in another site: if this site and the arbitrator are rebuilt, this host starts a second cluster")}
}

// maxSkew is the clock skew at which users notice differences in NOW. A larger skew breaks nothing.
const maxSkew = 2 * time.Second

func checkClock(name string, ahead time.Duration) Finding {
	if ahead.Abs() > maxSkew {
		return warning("clock", "run a time service, such as chrony, on all machines",
			"the clock of %s differs by %v: NOW depends on which host receives a statement", name, ahead.Round(time.Second))
	}
	return okFinding("clock", "within %v of the clock of %s", maxSkew, name)
}

// checkSettings reports the settings that must be equal on both hosts but differ.
func checkSettings(name string, a probe.Answer) Finding {
	switch {
	case len(a.DialBacks) == 0:
		return okFinding("settings", "not compared, and the reverse connection was not tested: "+
			"%s was not started with this host as firstEp or secondEp", name)
	case len(a.DifferingKeys) > 0:
		return warning("settings", "choose one value with tnode settings, and restart each host that has an old one",
			"%s has different values for %s", name, strings.Join(a.DifferingKeys, ", "))
	}
	return okFinding("settings", "all settings that must be equal match those of %s", name)
}

// reverseFindings returns a finding for each of the other host's attempts to connect to this one.
func reverseFindings(name string, dials []probe.Dial) (list []Finding) {
	for i, d := range dials {
		f := okFinding("reverse", "%s can reach %s", name, d.Address)
		if d.Error != "" {
			f = warning("reverse", "open that port in this machine's firewall and any in between; check how the name resolves on "+name,
				"%s cannot reach %s: %s", name, d.Address, d.Error)
			if d.Unresolved {
				f.Action = "on " + name + ", " + adviseName
			}
			if i == 0 { // serverPort
				f.Level = Critical
			}
		}
		list = append(list, f)
	}
	return list
}

// checkSameCluster detects two hosts that have bootstrapped separate clusters, or are about to.
func (h Host) checkSameCluster(name string, a probe.Answer) []Finding {
	switch {
	case h.Cluster != 0 && a.Cluster != 0 && h.Cluster != a.Cluster:
		return []Finding{critical("cluster", "see tnode help reference/alarms#two_clusters to merge them without data loss",
			"this host and %s have bootstrapped separate clusters (%d and %d)", name, h.Cluster, a.Cluster)}
	case h.Cluster == 0 && a.Bootstraps && h.Config.FirstEp == h.Config.EndPoint():
		return []Finding{critical("cluster", "run tnode init with the hosts in the same order as on "+name,
			"this host and %s both have themselves as firstEp: only one can bootstrap the cluster", name)}
	}
	return nil
}
