package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// makeUnreadable makes reads of the matching files of a stopped host fail with EIO, until repair is called.
func makeUnreadable(t *testing.T, h *programs.Process, pattern string) (repair func()) {
	t.Helper()
	const unreadable = "/proc/self/mem" // at its start
	if _, err := os.ReadFile(unreadable); !checkfile.IsUnreadable(err) {
		t.Skip("this system has no file that fails with EIO: ", err)
	}
	paths, _ := filepath.Glob(filepath.Join(h.Dir, "data", pattern))
	if len(paths) == 0 {
		t.Fatal("no file matches ", pattern)
	}

	kept := map[string]string{}
	for _, path := range paths {
		kept[path] = filepath.Join(t.TempDir(), "kept")
		if err := errors.Join(os.Rename(path, kept[path]), os.Symlink(unreadable, path)); err != nil {
			t.Fatal(err)
		}
	}
	return func() {
		for path, original := range kept {
			if err := os.Rename(original, path); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A start waits for each kind of file, and gives nothing up. TestPassingReadError in test/e2e covers the WAL.
func TestStartOutlastsReadError(t *testing.T) {
	t.Parallel()
	_, _, b, c := testhost.PairWithTable(t)
	programs.InsertRows(t, c, 0, 5)

	for _, pattern := range []string{"host*", "sightings*", "view", "vnode/*/*/store.manifest*", "vnode/*/*/*.records*"} {
		b.Stop()
		repair := makeUnreadable(t, b, pattern)
		before := b.CountLog("disk read failed")
		b.Start()
		await(t, "the host waits for "+pattern, func() bool { return b.CountLog("disk read failed") > before })
		repair()
		programs.AwaitServing(t, b)
		programs.AwaitInSync(t, c)
	}

	for _, record := range []string{"replica failed to start", "reading peer lineages failed", "cached view is unusable"} {
		if b.CountLog(record) > 0 {
			t.Errorf("the log has %q", record)
		}
	}
}
