package udpcopy

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// pathStats returns the kernel's smoothed round-trip time and its count of retransmissions, or zeros.
func pathStats(tcp net.Conn) (rtt time.Duration, retransmits uint32) {
	control(tcp, func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			rtt, retransmits = time.Duration(info.Rtt)*time.Microsecond, info.Total_retrans
		}
	})
	return rtt, retransmits
}

// setUserTimeout sets how long data may remain unacknowledged. The connection also works if that fails.
func setUserTimeout(tcp net.Conn, timeout time.Duration) {
	control(tcp, func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
	})
}

// control calls f if tcp is an open socket.
func control(tcp net.Conn, f func(fd uintptr)) {
	if socket, ok := tcp.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(f) // it fails only on a closed socket
		}
	}
}
