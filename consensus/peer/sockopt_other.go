//go:build !linux

package peer

import (
	"net"
	"time"
)

// tune does nothing on this platform. The keep-alive frames detect a dead peer.
func tune(net.Conn, time.Duration) {}
