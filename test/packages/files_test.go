package packages

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// shLocal runs a shell command on this machine, in the root of the source tree.
func shLocal(t *testing.T, line string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", line)
	cmd.Dir = "../.."
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s\n%s%v", line, out, err)
	}
	return string(out)
}

func TestBuildIsReproducible(t *testing.T) {
	shLocal(t, "diff -r bin/packages/now bin/packages/again")
}

// TestLinters runs lintian and rpmlint. The accepted findings are listed in
// packaging/lintian-overrides and packaging/rpmlint.toml.
func TestLinters(t *testing.T) {
	t.Parallel()
	shLocal(t, "lintian --fail-on error,warning --allow-root bin/packages/now/*.deb")
	shLocal(t, "packaging/rpmlint bin/packages/now/*.rpm")
}

func TestArbitratorSizeAndDependencies(t *testing.T) {
	const maxBytes = 8_000_000
	for _, file := range []string{artifact(t, "tarbitrator*.deb"), artifact(t, "tarbitrator*.rpm")} {
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		if info.Size() >= maxBytes {
			t.Errorf("%s has %d bytes, want less than %d", file, info.Size(), maxBytes)
		}
	}
	for need := range strings.Lines(shLocal(t, "cd bin/packages/now; dpkg-deb -f tarbitrator*.deb Depends Pre-Depends; rpm -qpR tarbitrator*.rpm")) {
		if !strings.HasPrefix(need, "rpmlib(") {
			t.Errorf("it depends on %s", need)
		}
	}
}

// TestMakeInstall checks that "make install" installs the same files as the packages, and keeps an
// existing configuration. It omits the notices and the SBOM, which describe a distributed program.
func TestMakeInstall(t *testing.T) {
	packaged, installed := t.TempDir(), t.TempDir()
	shLocal(t, "for p in bin/packages/now/*.deb; do dpkg-deb -x $p "+packaged+"; done")
	shLocal(t, "cd "+packaged+"; mv usr/share/tnode/tnode.cfg etc/tnode") // where postinstall.sh puts it
	install := "make --old-file=build install PROGRAMS=" + packaged + "/usr/bin DESTDIR=$(realpath --relative-to=. " + installed + ")"
	shLocal(t, install)
	shLocal(t, "diff -r -x lintian -x changelog.Debian.gz -x '*-notices.txt' -x '*.cdx.json' "+packaged+" "+installed)
	for _, file := range []string{"/etc/tnode/tnode.cfg", "/etc/default/tarbitrator"} {
		shLocal(t, "echo '# ours' >>"+installed+file+"; "+install+"; grep -qx '# ours' "+installed+file)
	}
}
