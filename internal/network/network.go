// Package network opens the sockets of a data host. Its functions are those of package net, except that a test
// can put another network in place of the system's.
//
// That lets whole clusters run on a simulated clock: testing/synctest advances its clock only while every
// goroutine waits for a timer or for another goroutine, and one that reads a real socket does neither.
package network

import (
	"context"
	"net"
)

// A Network replaces the system's network. The arguments of its methods are those of package net.
type Network interface {
	Dial(ctx context.Context, network, address string) (net.Conn, error)
	Listen(network, address string) (net.Listener, error)
	ListenPacket(network, address string) (net.PacketConn, error)
}

// Replacement returns the network of the calling goroutine, or nil for the system's.
// Only test/support/bubble sets it, while the test binary initializes.
var Replacement = func() Network { return nil }

// Dialer is net.Dialer. A replaced network ignores its options.
type Dialer net.Dialer

// DialContext is net.Dialer.DialContext.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if n := Replacement(); n != nil {
		return n.Dial(ctx, network, address)
	}
	return (*net.Dialer)(d).DialContext(ctx, network, address)
}

// ListenConfig is net.ListenConfig. A replaced network ignores its options.
type ListenConfig net.ListenConfig

// Listen is net.ListenConfig.Listen, without a context.
func (c *ListenConfig) Listen(network, address string) (net.Listener, error) {
	if n := Replacement(); n != nil {
		return n.Listen(network, address)
	}
	return (*net.ListenConfig)(c).Listen(context.Background(), network, address)
}

// Listen is net.Listen.
func Listen(network, address string) (net.Listener, error) {
	return new(ListenConfig).Listen(network, address)
}

// ListenPacket is net.ListenPacket.
func ListenPacket(network, address string) (net.PacketConn, error) {
	if n := Replacement(); n != nil {
		return n.ListenPacket(network, address)
	}
	return net.ListenPacket(network, address)
}

// ClientDial returns the client.Config.Dial that connects over TCP. On the system's network that is nil, because
// the client has its own dialer.
func ClientDial() func(ctx context.Context, address string) (net.Conn, error) {
	n := Replacement()
	if n == nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) { return n.Dial(ctx, "tcp", address) }
}
