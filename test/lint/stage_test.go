package lint

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
)

// stageMakefile has a stage that fails while the file "broken" exists, one that changes the tree, and two of the project's.
const stageMakefile = `
unit:
	@echo unit has run
	@[ ! -e broken ]
edit:
	@touch edited
demo chaos:
	@echo $@ has run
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
// $stage and $inputs are the scripts, and $resume precedes a command whose stages keep records.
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
		"inputs=" + filepath.Join(filepath.Dir(script), "inputs"),
		"GIT_AUTHOR_NAME=a", "GIT_COMMITTER_NAME=a", "EMAIL=a@example.com",
	}
	output, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(output), want) {
		r.t.Fatalf("%s: got %v and %q, want %q", command, err, output, want)
	}
	return string(output)
}

func TestStageResumesWhileTheContentIsTheSame(t *testing.T) {
	const unit, runs, skips = "$resume $stage unit", "has run", "in an earlier run"
	r := newStageRepo(t)
	r.expect(unit, runs)
	if output := r.expect(unit, skips); strings.Contains(output, runs) {
		t.Errorf("a passed stage ran again: %q", output)
	}

	r.expect("TEST_SEED=2 "+unit, runs)
	r.expect("$stage unit", runs)
	if output := r.expect("touch new; "+unit, runs); !strings.Contains(output, "uncommitted changes") {
		t.Errorf("uncommitted changes are not mentioned: %q", output)
	}
	r.expect("git add new; git commit -qm second; "+unit, skips)
	r.expect("rm new; "+unit, skips)

	r.expect("$resume $stage demo; $resume $stage chaos; mkdir -p test/chaos; touch test/chaos/main.go", "")
	r.expect("$resume $stage demo", skips)
	r.expect("$resume $stage chaos", runs)

	if output := r.expect("rm -rf .git; ! "+unit, "not a git repository"); strings.Contains(output, skips) {
		t.Errorf("a stage has passed without a list of files: %q", output)
	}
}

func TestChangeRepeatsOnlyTheStagesThatDependOnIt(t *testing.T) {
	const all = "lint race-core demo chaos faults upgrade"
	r := newStageRepo(t)
	r.expect(`mkdir -p cli/testdata pages node/testdata test/chaos test/faults test/upgrade test/support/docs test/support/rig test/support/wait
		imports() { printf '\t"example.com/m/test/support/%s"\n' "$2" >>"$1"; }
		imports test/chaos/main.go rig; imports test/support/rig/rig.go wait; imports test/faults/a_test.go docs
		echo 'read("../../cli/testdata/file")' >>test/chaos/main.go`, "")

	var previous []string
	for _, c := range []struct{ file, line, want string }{
		{"node/node.go", "code", all},
		{"Makefile", "# a comment", all},
		{"new kind of file", "text", all},
		{"pages/guide.md", "A new page.", "lint faults"},
		{"pages/guide.md", "A sentence.", "lint"},
		{"pages/guide.md", "Run `tnode doctor`.", "lint faults"},
		{"pages/guide.md", "| a | table |", "lint faults"},
		{"pages/guide.md", "```sh", "lint faults"},
		{"pages/guide.md", "tnode status", "lint faults"},
		{"CHANGELOG.md", "Run `tnode doctor`.", "lint"},
		{"node/node_test.go", "code", "lint race-core"},
		{"node/testdata/script", "text", "lint race-core"},
		{"cli/testdata/file", "text", "lint race-core chaos"},
		{"test/faults/a_test.go", "code", "lint faults"},
		{"test/upgrade-notes", "text", "lint"},
		{"test/support/wait/wait.go", "code", "lint chaos"},
		{"test/support/wait/wait_test.go", "code", "lint"},
	} {
		command := fmt.Sprintf("echo '%s' >>'%s'; for s in %s; do $inputs $s | cksum; done", c.line, c.file, all)
		sums := strings.Split(r.expect(command, ""), "\n")
		var got []string
		for i, stage := range strings.Fields(all) {
			if previous == nil || sums[i] != previous[i] {
				got = append(got, stage)
			}
		}
		previous = sums

		if strings.Join(got, " ") != c.want {
			t.Errorf("%q in %s repeats %v, want %s", c.line, c.file, got, c.want)
		}
	}
}

func TestStageFailsIfTheTreeChanges(t *testing.T) {
	const changed = "the tree has changed"
	r := newStageRepo(t)
	r.expect("! $resume $stage edit", changed)
	r.expect("rm edited; ! $resume $stage edit", changed)
	r.expect("rm edited; ! $resume sh -c '$stage unit && make edit && $stage unit'", changed)
}

func TestStageRecordsEveryFailure(t *testing.T) {
	const unit = "$resume $stage unit"
	r := newStageRepo(t)
	r.expect("touch broken; ! "+unit, "make unit failed")
	r.expect("! "+unit, "has run")

	report := r.expect("rm broken; git commit -q --allow-empty -m other; "+unit, "must be explained")
	if got := strings.Count(report, "make unit failed"); got != 2 {
		t.Errorf("got %d failures, want 2:\n%s", got, report)
	}
	r.expect("grep -l 'unit has run' records/unit.*/*.log | wc -l", "2")

	if report := r.expect("touch fix; "+unit, "has run"); strings.Contains(report, "failed") {
		t.Errorf("the failures of other content are listed:\n%s", report)
	}
	r.expect("wc -l <records/failures", "2")
}
