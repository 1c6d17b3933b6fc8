package rig

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/internal/rate"
)

// This file models the link between two sites: its latency, bandwidth and loss, and a cut of all its traffic at once.
//
// Not every kernel has netem, so this process delays the packets. A machine routes its packets for
// the other site into a TUN device. They are written back to that device after the delay, and the
// machine then forwards them to the bridge. All other network faults therefore still apply to them.
// The network owns the devices and their goroutines.
//
// Invariant: packets stay in order, because TCP would treat reordering as loss.

// CutBetween atomically drops all packets between two sets of machines, until Heal is called.
func (r *Rig) CutBetween(one, other []string) error {
	for _, x := range one {
		for _, y := range other {
			r.net.links[link{x, y}], r.net.links[link{y, x}] = true, true
		}
	}
	return r.net.filter()
}

// A Line describes one direction of a wide-area link.
type Line struct {
	// MaxPacketBytes, unless zero, silently drops larger IP packets, as a wrong MTU does.
	MaxPacketBytes int

	Delay time.Duration
	// Jitter is the most that a packet is delayed further, at random. Later packets wait behind it.
	Jitter time.Duration

	LossPercent float64 // the chance that a packet is dropped, independently of the others
	Kbits       int     // bandwidth in kbit/s, with a queue of one second; zero means unlimited
}

// Degrade sends all packets from one machine to the given others over line, until RestoreLines is
// called. Each direction of a link can have one line.
func (r *Rig) Degrade(from string, to []string, line Line) error {
	var addresses []string
	for _, name := range to {
		addresses = append(addresses, r.Address(name))
	}
	return r.DegradeRoutes(from, addresses, line)
}

// DegradeRoutes is like Degrade, but takes IP addresses, which may belong to another rig.
func (r *Rig) DegradeRoutes(from string, to []string, line Line) error {
	ns := r.Namespace(from)
	table := 100 + len(r.net.tuns) // each line has its own routing table
	device := fmt.Sprintf("delay%dt%d", r.net.number, table)
	tun, err := OpenTUN(device)
	if err != nil {
		return err
	}
	r.net.tuns = append(r.net.tuns, tun)
	lines := []string{
		fmt.Sprintf("ip link set %s netns %s", device, ns),
		fmt.Sprintf("ip -n %s link set %s up", ns, device),
		fmt.Sprintf("ip -n %s route add default dev %s src %s table %d", ns, device, r.Address(from), table),
		// The packets come back with the machine's own source address, and replies arrive on eth0.
		fmt.Sprintf("ip netns exec %s sysctl net.ipv4.ip_forward=1 net.ipv4.conf.all.accept_local=1 "+
			"net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0 net.ipv4.conf.%s.rp_filter=0", ns, device),
	}
	for _, address := range to { // "iif lo" matches local packets, but not forwarded ones
		rule := fmt.Sprintf("iif lo to %s lookup %d", address, table)
		lines = append(lines, "ip -n "+ns+" rule add "+rule)
		r.net.undoRules = append(r.net.undoRules, "ip -n "+ns+" rule del "+rule)
	}
	if err := runAll(lines...); err != nil {
		return fmt.Errorf("delay the packets of %s: %w", from, err)
	}
	go echoDelayed(tun, line)
	return nil
}

// RestoreLines undoes all calls of Degrade. Packets that are still delayed are lost.
func (r *Rig) RestoreLines() error {
	err := runAll(r.net.undoRules...)
	for _, tun := range r.net.tuns {
		err = errors.Join(err, tun.Close())
	}
	r.net.tuns, r.net.undoRules = nil, nil
	return err
}

// OpenTUN creates a TUN device in the caller's namespace. Each read or write of the file is one IP
// packet. Closing the file removes the device.
func OpenTUN(device string) (*os.File, error) {
	request, err := unix.NewIfreq(device)
	if err != nil {
		return nil, fmt.Errorf("name device %s: %w", device, err)
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, fmt.Errorf("create device %s: %w", device, errors.Join(err, unix.Close(fd)))
	}
	return os.NewFile(uintptr(fd), device), nil
}

const (
	mtuBytes            = 1500
	ethernetHeaderBytes = 14
	// maxDelayedPackets bounds the queue of a device. If it is full, the kernel queues and then drops packets.
	maxDelayedPackets = 4096
)

// echoDelayed writes each packet back to tun as line would deliver it. It returns when tun is closed.
func echoDelayed(tun *os.File, line Line) {
	type packet struct {
		data []byte
		due  time.Time
	}
	queue := make(chan packet, maxDelayedPackets)
	defer close(queue)
	go func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			_, _ = tun.Write(p.data) // a failure is a lost packet
		}
	}()
	buffer := make([]byte, mtuBytes)
	var link rate.Bucket // its debt is the time to transmit the queued packets
	for {
		n, err := tun.Read(buffer)
		if err != nil {
			return
		}
		if line.MaxPacketBytes > 0 && n > line.MaxPacketBytes {
			continue
		}
		if 100*rand.Float64() < line.LossPercent {
			continue
		}

		now := time.Now()
		if link.Debt(now) > time.Second {
			continue
		}
		if line.Kbits > 0 {
			link.Take(now, time.Duration(8*(ethernetHeaderBytes+n))*time.Millisecond/time.Duration(line.Kbits))
		}

		delay := link.Debt(now) + line.Delay + rand.N(line.Jitter+1)
		queue <- packet{slices.Clone(buffer[:n]), now.Add(delay)}
	}
}
