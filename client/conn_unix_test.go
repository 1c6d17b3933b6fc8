//go:build unix

package client

import (
	"io"
	"net"
	"testing"
)

func TestNothingIsWrittenToAClosedConnection(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	conn, err := withCloseCheck(net.Dial("tcp", listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	host, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	_ = host.Close()
	_, _ = io.ReadAll(conn) // waits for the end of the stream
	if n, err := conn.Write([]byte("POST")); n != 0 || err == nil {
		t.Errorf("wrote %d bytes, error %v", n, err)
	}
}
