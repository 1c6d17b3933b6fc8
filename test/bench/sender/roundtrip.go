package sender

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"time"
)

// RoundTrips measures the lower bound for the latency of a request. It sends a small message over
// loopback TCP to another process, which echoes it. It repeats that for length, and returns the
// latencies in ascending order.
func RoundTrips(ctx context.Context, length time.Duration) (times []time.Duration, err error) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, err
	}
	defer func() { _ = listener.Close() }() // it only accepts
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", listener.Addr().String())
	if err != nil {
		return nil, err
	}
	echo, err := startEcho(ctx, listener)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start the echo process: %w", err), conn.Close())
	}
	defer func() { err = errors.Join(err, conn.Close(), echo.Wait()) }()
	message := make([]byte, syncRecordBytes)
	for end := time.Now().Add(length); len(times) == 0 || time.Now().Before(end); {
		start := time.Now()
		if _, err := conn.Write(message); err != nil {
			return nil, err
		}
		if _, err := io.ReadFull(conn, message); err != nil {
			return nil, err
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return times, nil
}

// startEcho starts a process that echoes the next connection of listener. The process exits when
// the other side closes the connection.
func startEcho(ctx context.Context, listener *net.TCPListener) (*exec.Cmd, error) {
	conn, err := listener.AcceptTCP()
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // the process has its own descriptor
	socket, err := conn.File()
	if err != nil {
		return nil, err
	}
	defer socket.Close()
	echo := exec.CommandContext(ctx, "cat")
	echo.Stdin, echo.Stdout = socket, socket
	return echo, echo.Start()
}
