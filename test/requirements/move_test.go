package requirements

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// changeHTTPPort restarts the site with another HTTP port.
func (s *site) changeHTTPPort(t *testing.T) {
	t.Helper()
	s.Stop()
	port := programs.FreePort(t)
	s.Configure(fmt.Sprint("httpPort ", port))
	s.HTTP = programs.LocalAddr(port)
	*s = *siteOf(t, s.Start()).ready(t)
}

// Another machine may take over the old address, so the pipe must not send its password there.
func TestStartForgetsOldAddress(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 1")
	a.pipe(t, 0, "start -i p --both -t "+b.Peer)
	old := b.HTTP
	b.changeHTTPPort(t)
	a.pipe(t, 0, "check -t http://"+old+",http://"+b.HTTP, "with http://"+b.HTTP+".")
	a.pipe(t, 0, "start -i p --both -t "+b.Peer)
	a.Show(t, "SHOW PIPES").Want(t, 1, "sink=http://"+b.HTTP)
}

// The commands that the status advises must work as they are printed.
func TestAdviceForLostSink(t *testing.T) {
	t.Parallel()
	a, b := twoSites(t)
	a.Create(t, "plant", "VGROUPS 1")
	a.pipe(t, 0, "start -i p -t "+b.Peer)
	password, rows := writeFile(t, a.Dir, "password", "taosdata"), 0
	follow := func(t *testing.T, failure string) {
		t.Helper()
		a.Write(t, "plant", rows, rows+10)
		rows += 10
		note := a.AwaitRows(t, showStreams, "note=.*"+failure+".*").Cell("note")
		advice := regexp.MustCompile(`tnode (pipe start .* --sink-password)$`).FindStringSubmatch(note)
		if advice == nil {
			t.Fatalf("got the note %q, want a tnode pipe start", note)
		}
		// There is no terminal to ask for the password.
		tnode(t, 0, strings.Replace(advice[1], "HOST:PORT", b.HTTP, 1)+"-file "+password+" -c "+a.Conf)
		a.Show(t, "SHOW PIPES").Want(t, 1, "sink=http://"+b.HTTP)
		converge(t, a, b, "plant", rows)
	}
	reinstall := func(t *testing.T) {
		t.Helper()
		b.Stop()
		if err := os.RemoveAll(filepath.Join(b.Dir, "data")); err != nil {
			t.Fatal(err)
		}
		b.Boot(t)
	}
	step(t, "moved", func(t *testing.T) {
		b.changeHTTPPort(t)
		follow(t, "no answer")
	})
	step(t, "reinstalled", func(t *testing.T) {
		reinstall(t)
		follow(t, "Authentication failure")
	})
	step(t, "reinstalled at another address", func(t *testing.T) {
		b.changeHTTPPort(t)
		reinstall(t)
		a.pipe(t, 1, "start -i p -t "+b.Peer, "choose another id", "--sink-user root")
		follow(t, "no answer")
	})
	step(t, "a running pipe keeps its sink", func(t *testing.T) {
		other := startSite(t)
		a.pipe(t, 1, "start -i p --sink-user root -t "+other.Peer, "choose another id")
	})
}
