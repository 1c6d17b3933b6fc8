package mounts

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestMissing(t *testing.T) {
	const fstab = `# a comment /srv/comment ext4
UUID=1 /            ext4 defaults 0 1
UUID=2 /srv         xfs  defaults 0 2
UUID=3 /srv/data    xfs  noauto   0 0
UUID=4 /my\040disk/ ext4 defaults 0 2
UUID=5 none         swap sw       0 0
`
	const mountinfo = `22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
23 22 8:2 / /srv rw,relatime shared:2 - xfs /dev/sdb1 rw
`
	for dir, want := range map[string]string{
		"/srv/data/tnode": "/srv/data", "/srv/data": "/srv/data", "/srv/database": "", "/srv/other": "", "/var/lib/tnode": "",
		"/my disk/tnode": "/my disk", "/srv/comment": "",
	} {
		if got := missing(dir, fstab, mountinfo); got != want {
			t.Errorf("%s: got %q, want %q", dir, got, want)
		}
	}
	if got := missing("/srv/data", fstab, mountinfo+"24 23 8:3 / /srv/data rw - xfs /dev/sdc1 rw\n"); got != "" {
		t.Errorf("mounted: got %q", got)
	}
	if got := Missing(t.TempDir()); got != "" {
		t.Errorf("a directory for tests: got %q", got)
	}
}

// FuzzMissing checks that a missing mount point is always the directory or one of its ancestors.
func FuzzMissing(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("/my disk/tnode", "UUID=4 /my\\040disk/ ext4 defaults 0 2\n", "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n")
	f.Add("/srv/data", "UUID=4 /srv\\0", "\\777 \\ \\0 \\04 \\040")
	f.Fuzz(func(t *testing.T, dir, fstab, mountinfo string) {
		dir = filepath.Clean("/" + dir)
		if at := missing(dir, fstab, mountinfo); at != "" && at != dir && !strings.HasPrefix(dir, at+"/") {
			t.Errorf("%s: %q is missing", dir, at)
		}
	})
}
