package doctor

import (
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
)

func TestDataLimit(t *testing.T) {
	var own unix.Rlimit
	vtest.Must(t, unix.Getrlimit(unix.RLIMIT_DATA, &own))
	if own.Cur != unix.RLIM_INFINITY {
		prereq.Missing(t, "a process without ulimit -d")
	}

	host := exec.CommandContext(t.Context(), "sleep", "1000")
	vtest.Must(t, host.Start())
	t.Cleanup(func() { _ = host.Wait() }) // the context has killed it
	if list := checkDataLimit(host.Process.Pid); len(list) > 0 {
		t.Errorf("without a limit: got %v, want nothing", list)
	}

	vtest.Must(t, unix.Prlimit(host.Process.Pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: 3 << 30, Max: 3 << 30}, nil))
	list := checkDataLimit(host.Process.Pid)
	if len(list) != 1 || list[0].Level != OK || !strings.Contains(list[0].Description, "ulimit -d is 3072 MiB") {
		t.Errorf("got %v, want a note on the limit of 3072 MiB", list)
	}
}
