package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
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
	bubble.Run(t, func(t *testing.T) {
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
	})
}

// A disk that keeps only some of its last writes can damage the WAL and the cached View at once.
func TestHostRepairsItselfWithoutWALAndView(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		_, a, b, c := testhost.PairWithTable(t)
		programs.InsertRows(t, c, 0, 5)
		programs.AwaitInSync(t, c)
		data := filepath.Join(b.Dir, "data")
		await(t, "the checkpoint of the mnode has all three groups", func() bool {
			v, err := mnode.ReadCheckpoint(filepath.Join(data, "mnode"))
			return err == nil && len(v.Groups) == 3 && !slices.ContainsFunc(v.Groups, func(g meta.Group) bool { return !v.HasOtherVoter(g, 2) })
		})

		b.Stop()
		err := os.WriteFile(filepath.Join(data, "view"), []byte("the content of another file"), 0o600)
		segments, _ := filepath.Glob(filepath.Join(data, "wal", "*.wal"))
		for _, path := range segments {
			err = errors.Join(err, os.Remove(path))
		}
		if err != nil {
			t.Fatal(err)
		}

		b.Start()
		await(t, "all three replicas are replaced", func() bool { return b.CountLog("replacing stopped replica") == 3 })
		programs.AwaitIdle(t, c)
		programs.CheckSameDigests(t, c, a, b, 5)
	})
}
