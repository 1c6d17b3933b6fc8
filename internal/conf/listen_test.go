package conf

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
)

func TestListenError(t *testing.T) {
	for _, c := range []struct {
		err  error
		want string
	}{
		{syscall.EADDRINUSE, "stop it, or choose another httpPort"},
		{syscall.EADDRNOTAVAIL, "choose another bind"},
		{syscall.EACCES, "choose a port above 1023 as httpPort"},
		{syscall.EMFILE, "too many open files"},
	} {
		err := ListenError(&net.OpError{Op: "listen", Err: c.err}, "httpPort", "bind")
		if !errors.Is(err, c.err) || !strings.HasSuffix(err.Error(), c.want) {
			t.Errorf("%v: got %v, want the suffix %q", c.err, err, c.want)
		}
	}
}
