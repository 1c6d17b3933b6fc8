//go:build unix

package client

import (
	"io"
	"net"
	"testing"
)

func TestClosedByHost(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	host, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if closedByHost(conn) {
		t.Error("an open connection is reported as closed")
	}
	_ = host.Close()
	_, _ = io.ReadAll(conn) // waits for the end of the stream
	if !closedByHost(conn) {
		t.Error("a closed connection is reported as open")
	}
	if _ = conn.Close(); !closedByHost(conn) {
		t.Error("a connection that is closed on both sides is reported as open")
	}
}
