package owner

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

const dirKey = "BECOME_THE_OWNER_OF"

// TestMain lets the test binary run as a child process that calls Become, because the change of
// user cannot be undone.
func TestMain(m *testing.M) {
	dir, child := os.LookupEnv(dirKey)
	if !child {
		os.Exit(m.Run())
	}
	name, err := Become(dir)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "made"), nil, 0o600)
	}
	groups, _ := os.Getgroups()
	fmt.Printf("%q %v %d:%d %v", name, err, os.Getuid(), os.Getgid(), groups)
}

func TestBecome(t *testing.T) {
	if os.Getuid() != 0 {
		prereq.Missing(t, "only root can switch to another user")
	}
	const unusedID = 54321 // belongs to no account
	for _, c := range []struct {
		name     string
		uid, gid int
		want     string
	}{
		{"another user's", unusedID, unusedID + 1, `"user 54321" <nil> 54321:54322 [54322]`},
		{"root's", 0, unusedID, `"" <nil> 0:0 `},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil { //nolint:gosec // the other user must be able to reach dir
				t.Fatal(err)
			}
			if err := os.Chown(dir, c.uid, c.gid); err != nil {
				t.Fatal(err)
			}
			child := exec.Command(os.Args[0])
			child.Env = append(os.Environ(), dirKey+"="+dir)
			out, err := child.CombinedOutput()
			if err != nil || !strings.HasPrefix(string(out), c.want) {
				t.Errorf("got %s, %v, want %s", out, err, c.want)
			}
			info, err := os.Stat(filepath.Join(dir, "made"))
			if err != nil {
				t.Fatal(err)
			}
			if got := info.Sys().(*syscall.Stat_t).Uid; int(got) != c.uid {
				t.Errorf("a file belongs to %d, want %d", got, c.uid)
			}
		})
	}
	if name, err := Become(filepath.Join(t.TempDir(), "none")); name != "" || err != nil {
		t.Errorf("missing directory: got %q, %v", name, err)
	}
}

// Do has no privilege of root's groups, and restores them.
func TestDo(t *testing.T) {
	if os.Getuid() != 0 {
		prereq.Missing(t, "only root can switch to another user")
	}
	dir := t.TempDir()
	if err := os.Chown(dir, 54321, 54322); err != nil {
		t.Fatal(err)
	}
	ids := func() string {
		groups, err := os.Getgroups()
		return fmt.Sprint(os.Geteuid(), os.Getegid(), groups, err)
	}

	before, during := ids(), ""
	err := Do(dir, func() error {
		during = ids()
		return nil
	})
	if want := "54321 54322 [54322] <nil>"; err != nil || during != want || ids() != before {
		t.Errorf("got %s and then %s, error %v; want %s and then %s", during, ids(), err, want, before)
	}
}
