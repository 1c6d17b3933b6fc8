package programs

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// DialSocket returns a client that is root on the Unix socket of h. Only such a client can admit a host.
func DialSocket(t testing.TB, h *Process) *client.Client {
	t.Helper()
	config := client.DefaultConfig()
	config.User = ""
	config.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
		return api.DialSocket(ctx, filepath.Join(h.Dir, "data"))
	}
	return DialWith(t, config, h)
}

// Admit runs CREATE DNODE for joiner on the Unix socket of member.
func Admit(t testing.TB, member, joiner *Process) {
	t.Helper()
	Query(t, DialSocket(t, member), "CREATE DNODE '"+joiner.Peer+"'")
}
