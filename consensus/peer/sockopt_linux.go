package peer

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setSocketOptions sets socket options so that the kernel closes a connection that is silent or has
// unacknowledged data. The keep-alive frames do the same, but only while this process is running.
func setSocketOptions(nc net.Conn, timeout time.Duration) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	// Errors are ignored, because the connection works without these options.
	_ = tcp.SetNoDelay(true)
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: timeout / 2, Interval: timeout / 4, Count: 2})
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(min(timeout, tcpUserTimeout)/time.Millisecond))
	})
}
