package main

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/apitest"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func TestNewClusterUsesTLSUnlessDeclined(t *testing.T) {
	for flags, want := range map[string]bool{"": true, "--tls=false": false} {
		dir := t.TempDir()
		path := filepath.Join(dir, "tnode.cfg")
		command := []string{"init", "-c", path, "--set", "dataDir=" + filepath.Join(dir, "data")}
		for _, more := range []string{flags, ""} { // a repeated command changes nothing
			mustRunTnode(t, slices.Concat(command, strings.Fields(more), []string{"127.0.0.1"})...)
			if got := strings.Contains(string(contentOf(t, path)), "\ntlsCAKey"); got != want {
				t.Errorf("with %q and then %q: TLS is %v", flags, more, got)
			}
		}
	}
}

func TestHandWrittenConfigurationHasNoPublicPassword(t *testing.T) {
	h := testhost.NewHost(t, "", "")
	text := strings.Replace(string(contentOf(t, h.Conf)), "defaultPassword 1\n", "", 1)
	vtest.Must(t, os.WriteFile(h.Conf, []byte(text), 0o600))
	startHost(t, h)
	_, answer, err := apitest.Request(h, http.MethodPost, "/rest/sql", "root", "taosdata", "SHOW USERS")
	if err != nil || !strings.Contains(answer, "Authentication failure") || !strings.Contains(answer, "tnode password") {
		t.Errorf("got %s, %v, want a refusal that names tnode password", answer, err)
	}
}
