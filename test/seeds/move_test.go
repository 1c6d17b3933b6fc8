package seeds

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/programs"
)

// move restarts the site with another HTTP port.
func (s *site) move(t *testing.T) {
	t.Helper()
	s.Stop()
	port := programs.FreePort(t)
	s.Configure(fmt.Sprint("httpPort ", port))
	s.HTTP = programs.Local(port)
	*s = *siteOf(t, s.Start()).ready(t)
}

// Another machine may take over the old address, so it must get no password.
func TestStartForgetsOldAddress(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.create(t, "plant", "VGROUPS 1")
	a.replica(t, 0, "start -i p --both -t "+b.Peer)
	old := b.HTTP
	b.move(t)
	a.replica(t, 0, "check -t http://"+old+",http://"+b.HTTP, "with http://"+b.HTTP+".")
	a.replica(t, 0, "start -i p --both -t "+b.Peer)
	a.show(t, "SHOW PIPES").want(t, 1, "sink=http://"+b.HTTP)
}
