package clients

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const createPumps = "CREATE STABLE plant.pumps (ts TIMESTAMP, flow DOUBLE, temp DOUBLE) TAGS (hall VARCHAR(20))"

func readText(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// writeScript writes a file that its owner may execute.
func writeScript(t testing.TB, path, text string) {
	t.Helper()
	if err := programs.WriteExecutable(path, []byte(text)); err != nil {
		t.Fatal(err)
	}
}

// A backupHost runs shell commands as if on the data host a. Its home directory holds rclone's storage.
type backupHost struct {
	t    *testing.T
	home string
}

// run runs script against host. The output of "tnode backup -" passes through the shell text in fault.
func (b backupHost) run(host *programs.Process, fault, script string) (string, error) {
	wrapper := fmt.Sprintf(`#!/bin/bash
case "$1 $2" in
"backup verify") %[1]s "$@" ;;
"backup -") %[1]s "$@" -c %[2]s %[3]s ;;
*) %[1]s "$@" -c %[2]s ;;
esac
`, programs.Path("tnode"), host.Conf, fault)
	prelude := `printf %s "$1" > tnode; printf %s "$2" > offsite-backup; chmod +x tnode offsite-backup` + "\n"
	keepTwo := strings.NewReplacer("keep=14", "keep=2", "$(hostname -s)", "a", "/etc/tnode", b.home)
	cmd := exec.CommandContext(b.t.Context(), "bash", "-e", "-o", "pipefail", "-c", prelude+script, "bash",
		wrapper, keepTwo.Replace(readText(b.t, example("rclone/offsite-backup"))))
	cmd.Dir = b.home
	cmd.Env = []string{"HOME=" + b.home, "PATH=" + b.home + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// must is like run without a fault, for a script that must succeed.
func (b backupHost) must(host *programs.Process, script string) string {
	b.t.Helper()
	out, err := b.run(host, "", script)
	if err != nil {
		b.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// TestOffsiteBackupGuide runs the guide's commands, lets backups fail, and restores into a new cluster.
func TestOffsiteBackupGuide(t *testing.T) {
	t.Parallel()
	blocks := docs.Blocks(t, "guides/operate/backup.md#keep-encrypted-backups-off-site", "sh")
	if len(blocks) != 3 {
		t.Fatalf("the guide has %d shell blocks, want 3", len(blocks))
	}
	setUp, upload, restore := blocks[0], blocks[1], blocks[2]
	var heartbeats atomic.Int32
	monitor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { heartbeats.Add(1) }))
	defer monitor.Close()
	upload = "export HEARTBEAT_URL=" + monitor.URL + "\n" + upload
	old, fresh := installPair(t, createPumps, "CREATE USER grafana PASS 'a long password'"), programs.NewCluster(t, 2).Start()
	host := old.Hosts[0]
	b := backupHost{t, t.TempDir()}
	b.must(host, "tnode backup schedule --local-disk $HOME/nas | grep ^AGE-SECRET-KEY >key.txt")
	b.must(host, "mkdir storage; rclone config create storage alias remote=$HOME/storage\n"+setUp)
	writeScript(t, filepath.Join(b.home, "alert"), "#!/bin/sh\necho alert sent: $ALERT_SUBJECT\n")
	for i := range 3 {
		// The clock goes back, which must not make the newest backup expire.
		writeScript(t, filepath.Join(b.home, "date"), fmt.Sprintf("#!/bin/sh\necho %d-01-01T000000Z\n", 2027-i))
		programs.Query(t, old.Client, fmt.Sprintf("INSERT INTO plant.p%d USING plant.pumps TAGS ('a') VALUES (NOW, 1, 20)", i))
		b.must(host, upload)
	}
	const list = "rclone lsl --include '*.backup' offsite: | sort"
	good := b.must(host, list)
	if strings.Count(good, ".backup") != 2 {
		t.Fatalf("want the two newest backups, got\n%s", good)
	}
	checkEncrypted(t, filepath.Join(b.home, "storage/plant-backups"))

	for name, fault := range map[string]string{
		"the backup dies half way":          "| head -c 300; exit 1",
		"the upload is silently truncated":  "| head -c -1",
		"the backup reports missing shards": "; exit 1",
	} {
		if out, err := b.run(host, fault, upload); err == nil || strings.Count(out, "alert sent") != 1 {
			t.Errorf("%s: got %v, want a failure and one alert:\n%s", name, err, out)
		}
	}
	// A second run could replace the file that the first has verified.
	const overlap = "; [ -d once ] && exit; mkdir once; offsite-backup >&2 && echo both ran >&2; exit 1"
	if out, _ := b.run(host, overlap, upload); strings.Contains(out, "both ran") {
		t.Errorf("two runs overlapped:\n%s", out)
	}
	if got := b.must(host, list); got != good {
		t.Errorf("failed runs changed the backups from\n%s\nto\n%s", good, got)
	}

	if got := heartbeats.Load(); got != 3 {
		t.Errorf("got %d heartbeats, want one for each of the 3 successes", got)
	}

	b.must(fresh.Hosts[0], restore)
	if rows := programs.Query(t, fresh.Client, "SELECT * FROM plant.pumps"); len(rows.Data) != 3 {
		t.Errorf("restored %d rows, want 3", len(rows.Data))
	}
	if users := programs.Column(t, programs.Query(t, fresh.Client, "SHOW USERS"), "name"); !slices.Contains(users, "grafana") {
		t.Errorf("restored the users %v, want grafana", users)
	}
}

// checkEncrypted checks that every file below dir has the header of rclone's encrypted format.
func checkEncrypted(t testing.TB, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !strings.HasPrefix(readText(t, path), "RCLONE\x00\x00") {
			t.Errorf("%s is not encrypted", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
