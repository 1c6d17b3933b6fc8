package e2e

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

func TestFleetListsVersions(t *testing.T) {
	t.Parallel()
	arb, a, _, c := startPair(t)
	status, err := c.Status(t.Context(), a.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	listed := func() (bool, string) {
		_, out := programs.Run(t, "", "tarbitrator", "fleet", "--http", arb.HTTP)
		return strings.Contains(out, " 2/2 ") && slices.Contains(strings.Fields(out), status.Version), out
	}
	programs.AwaitSeen(t, "the version is listed", listed)
	arb.StopWith(syscall.SIGKILL)
	arb.Start()
	programs.AwaitSeen(t, "the version is listed after a restart", listed)
}
