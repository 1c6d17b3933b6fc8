package holder

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/lease"
)

// This file keeps a virtual IPv4 address on an interface. The address always has a lifetime, which
// each renewal extends, so the kernel removes it if this process is killed or frozen.
//
// The address is added as a /32. With the subnet's prefix length it could become the primary address
// while the interface is reconfigured, and the kernel removes a primary address with all its
// secondaries. A /32 is also not chosen as the source of outgoing connections.

const (
	// removalDelay is how long an address can outlast its lifetime. It is usually below 0.3 s. But a
	// change to any other address makes the kernel check all lifetimes, and the next check follows a
	// whole second later (check_lifetime in net/ipv4/devinet.c).
	removalDelay = 1100 * time.Millisecond
	// The first announceBurst renewals announce the address, and then one in announceEvery does.
	announceBurst = 5
	announceEvery = 25
)

type address struct {
	prefix   netip.Prefix
	link     netlink.Link // the interface that Check has found
	renewals int          // since the address was added; zero while stopped
}

// NewAddress returns a Resource that adds an IPv4 address to the interface in the same subnet. It
// fails if the process lacks the capabilities for that.
func NewAddress(prefix netip.Prefix) (Resource, error) {
	const needed = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW
	var sets [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]); err != nil {
		return nil, fmt.Errorf("read capabilities: %w", err)
	}
	if sets[0].Effective&needed != needed {
		return nil, errors.New("the process lacks CAP_NET_ADMIN or CAP_NET_RAW: " +
			"run systemctl daemon-reload and restart tnoded, or see tnode help operate/service-address")
	}
	return &address{prefix: prefix}, nil
}

// CheckAddress returns an error if no interface of this machine could take the address. It needs no
// capabilities.
func CheckAddress(prefix netip.Prefix) error {
	_, err := (&address{prefix: prefix}).findInterface()
	return err
}

func (a *address) Check() error {
	index, err := a.findInterface()
	if err != nil {
		return err
	}
	if a.renewals > 0 && index != a.link.Attrs().Index {
		return fmt.Errorf("the subnet of %s has moved to another interface", a.prefix)
	}
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return fmt.Errorf("read the interface of %s: %w", a.prefix, err)
	}
	a.link = link
	if link.Attrs().RawFlags&unix.IFF_RUNNING == 0 {
		return fmt.Errorf("interface %s is down", link.Attrs().Name)
	}
	return nil
}

// listAddresses returns the IPv4 addresses of all interfaces.
func listAddresses() (list []netlink.Addr, err error) {
	const attempts = 5 // a concurrent change interrupts the listing
	for range attempts {
		if list, err = netlink.AddrList(nil, netlink.FAMILY_V4); err == nil {
			return list, nil
		}
	}
	return nil, fmt.Errorf("list addresses: %w", err)
}

// isVirtual reports whether Hold has added other, in this process or an earlier one.
func (a *address) isVirtual(other netlink.Addr) bool {
	lifetime := time.Duration(uint32(other.ValidLft)) * time.Second // the maximum if it is permanent
	return other.Equal(*a.withLifetime(0)) && lifetime <= lease.MaxDuration
}

// findInterface returns the index of the interface that has an address of its own in the same subnet.
func (a *address) findInterface() (index int, err error) {
	list, err := listAddresses()
	if err != nil {
		return 0, err
	}
	for _, other := range slices.DeleteFunc(list, a.isVirtual) {
		p, _ := netip.ParsePrefix(other.IPNet.String()) // the zero Prefix matches nothing
		if p.Addr() == a.prefix.Addr() {
			return 0, fmt.Errorf("%s is an address of this machine: set serviceAddress to an unused one", p.Addr())
		}
		if index == 0 && p.Masked() == a.prefix.Masked() {
			index = other.LinkIndex
		}
	}
	if index == 0 {
		return 0, fmt.Errorf("no interface is in the subnet %s of serviceAddress", a.prefix.Masked())
	}
	return index, nil
}

func (a *address) Hold(_ uint64, expiry time.Duration) error {
	lifetime := (expiry - removalDelay - now()).Truncate(time.Second) // the kernel takes whole seconds
	if lifetime <= 0 {
		return errSlowRenewal
	}
	a.renewals++
	if err := netlink.AddrReplace(a.link, a.withLifetime(lifetime)); err != nil {
		return fmt.Errorf("add address %s: %w", a.prefix, err)
	}
	if now()+lifetime+removalDelay > expiry { // the process was paused after it computed the lifetime
		return cmp.Or(a.Stop(), errSlowRenewal)
	}
	if a.renewals <= announceBurst || a.renewals%announceEvery == 0 {
		if err := a.announce(); err != nil {
			return fmt.Errorf("announce address %s: %w", a.prefix, err)
		}
	}
	return nil
}

func (a *address) Stop() error {
	if a.renewals == 0 {
		return nil
	}
	a.renewals = 0
	list, err := listAddresses()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(list, a.isVirtual) {
		return nil // it has expired, or has become the machine's own
	}
	if err := netlink.AddrDel(a.link, a.withLifetime(0)); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("remove address %s: %w", a.prefix, err)
	}
	return nil
}

func (a *address) withLifetime(d time.Duration) *netlink.Addr {
	subnet := &net.IPNet{IP: a.prefix.Addr().AsSlice(), Mask: net.CIDRMask(32, 32)}
	return &netlink.Addr{IPNet: subnet, ValidLft: int(d.Seconds()), PreferedLft: int(d.Seconds())}
}

// announce broadcasts a gratuitous ARP request (RFC 5227, section 2.3), so that the neighbours update
// their caches.
func (a *address) announce() error {
	const macBytes = 6
	mac, ip := a.link.Attrs().HardwareAddr, a.prefix.Addr().AsSlice()
	if len(mac) != macBytes {
		return nil // not Ethernet
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	header := []byte{0, 1, 8, 0, macBytes, net.IPv4len, 0, 1} // Ethernet, IPv4, their sizes, request
	// The error is ignored, because a lost packet is repeated.
	_ = unix.Sendto(fd, slices.Concat(header, mac, ip, make([]byte, macBytes), ip), 0, &unix.SockaddrLinklayer{
		Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)),
		Ifindex:  a.link.Attrs().Index, Halen: macBytes, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	})
	return unix.Close(fd)
}
