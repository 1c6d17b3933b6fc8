//go:build !linux

package peer

import (
	"net"
	"time"
)

// setSocketOptions does nothing on this platform. The keep-alive frames detect a dead peer.
func setSocketOptions(net.Conn, time.Duration) {}
