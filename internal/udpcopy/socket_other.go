//go:build !linux

package udpcopy

import (
	"net"
	"time"
)

// pathStats returns zeros on this platform, so a dialler never copies.
func pathStats(net.Conn) (rtt time.Duration, retransmits uint32) { return 0, 0 }

func setUserTimeout(net.Conn, time.Duration) {}
