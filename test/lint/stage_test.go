package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// stageMakefile has a stage that fails while the file "broken" exists, and two that change the tree.
const stageMakefile = `
unit:
	@echo unit has run
	@[ ! -e broken ]
edit:
	@touch edited
commit:
	@git commit -q --allow-empty -m meanwhile
`

// A stageRepo is a git repository in which .ci/stage keeps records.
type stageRepo struct {
	t   *testing.T
	dir string
}

func newStageRepo(t *testing.T) *stageRepo {
	for _, program := range []string{"git", "make"} {
		if _, err := exec.LookPath(program); err != nil {
			prereq.Missing(t, program, " is not installed")
		}
	}
	r := &stageRepo{t: t, dir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(r.dir, "Makefile"), []byte(stageMakefile), 0o600); err != nil {
		t.Fatal(err)
	}
	r.expect("git init -q; printf 'records\nbroken\n' >.gitignore; git add .; git commit -qm first; echo done", "done")
	return r
}

// expect runs a shell command, and fails the test unless its output contains want. In the command,
// $stage is the script, and $resume precedes a command whose stages keep records.
func (r *stageRepo) expect(command, want string) string {
	r.t.Helper()
	script, err := filepath.Abs("../../.ci/stage")
	if err != nil {
		r.t.Fatal(err)
	}

	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = r.dir
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "stage=" + script, "resume=" + script + " --resume records",
		"GIT_AUTHOR_NAME=a", "GIT_COMMITTER_NAME=a", "EMAIL=a@example.com",
	}
	output, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(output), want) {
		r.t.Fatalf("%s: got %v and %q, want %q", command, err, output, want)
	}
	return string(output)
}

func TestStageResumesOnlyOnTheSameCleanCommit(t *testing.T) {
	const unit, runs, skips = "$resume $stage unit", "has run", "in an earlier run"
	r := newStageRepo(t)
	r.expect(unit, runs)
	if output := r.expect(unit, skips); strings.Contains(output, runs) {
		t.Errorf("a passed stage ran again: %q", output)
	}

	r.expect("TEST_SEED=2 "+unit, runs)
	r.expect("$stage unit", runs)
	r.expect("touch new; "+unit, "does not count for a release")
	r.expect(unit, runs)
	r.expect("git add new; git commit -qm second; "+unit, runs)

	r.expect("rm -rf .git; "+unit, runs)
	r.expect(unit, runs)
}

func TestStageFailsIfTheTreeChanges(t *testing.T) {
	const changed = "the tree has changed"
	r := newStageRepo(t)
	r.expect("! $resume $stage edit", changed)
	r.expect("rm edited; ! $resume $stage edit", changed)
	r.expect("rm edited; ! $resume $stage commit", changed)
	r.expect("! $resume sh -c '$stage unit && make commit && $stage unit'", changed)
}

func TestStageRecordsEveryFailure(t *testing.T) {
	const unit = "$resume $stage unit"
	r := newStageRepo(t)
	r.expect("touch broken; ! "+unit, "make unit failed")
	r.expect("! "+unit, "has run")

	report := r.expect("rm broken; "+unit, "must be explained")
	if got := strings.Count(report, "make unit failed"); got != 2 {
		t.Errorf("got %d failures, want 2:\n%s", got, report)
	}
	r.expect("grep -l 'unit has run' records/*/unit.*.log | wc -l", "2")

	if report := r.expect("git commit -q --allow-empty -m fix; "+unit, "has run"); strings.Contains(report, "failed") {
		t.Errorf("the failures of another commit are listed:\n%s", report)
	}
	r.expect("wc -l <records/failures", "2")
}
