//go:build !unix

package client

import "net"

// closedByHost returns false. Only Unix can check a socket without reading from it.
func closedByHost(net.Conn) bool { return false }
