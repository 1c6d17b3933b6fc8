//go:build !unix

package client

import "net"

// withCloseCheck returns its arguments. Only Unix can check a socket without reading from it.
func withCloseCheck(conn net.Conn, err error) (net.Conn, error) { return conn, err }
