//go:build !linux

package api

import (
	"errors"
	"net"
	"os"

	"github.com/tarbitrator/tarbitrator/internal/network"
)

// listenPrivate listens on a Unix socket that only its owner and root can open. macOS rejects fchmod on a
// socket, so the mode is set after bind. Until then, the umask and the mode of the data directory protect it.
func listenPrivate(path string) (net.Listener, error) {
	l, err := network.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}
