package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// newMakefileRepo returns a repository with the project's Makefile.
func newMakefileRepo(t *testing.T) *stageRepo {
	r := newStageRepo(t)
	makefile, err := filepath.Abs("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	r.expect("cp '"+makefile+"' .; touch go.mod", "")
	return r
}

// The repository has no .ci/install, so check-all ends at its first command.
func TestCheckAllRefusesToBeNarrowed(t *testing.T) {
	const begins = ".ci/install all"
	r := newMakefileRepo(t)
	for command, want := range map[string]string{
		"make check-all":                              begins,
		"TEST_SEED=2 CI=1 make check-all":             begins,
		"make check-all TEST_SEED=2":                  begins,
		"GOFLAGS='-trimpath -vet=off' make check-all": begins,
		"make check-all SEEDS=1":                      "remove SEEDS=1",
		"SEEDS=1 make check-all":                      "remove SEEDS=1",
		"DURATION=1s RUN=X make check-all":            "remove DURATION=1s RUN=X",
		"PRODUCT=./client make -e check-all":          "remove PRODUCT=./client",
		"GOFLAGS=-short make check-all":               "remove GOFLAGS=-short",
	} {
		r.expect("! "+command, want)
	}
}

// Go compiles a package again for each value of these settings.
func TestAdvisedFlagsAreThoseOfTheMakefile(t *testing.T) {
	page, err := os.ReadFile("../../CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	advice := regexp.MustCompile(`export GOFLAGS=.*`).FindString(string(page))
	if advice == "" {
		t.Fatal("CONTRIBUTING.md sets no GOFLAGS")
	}

	const settings = "go env CGO_ENABLED GOFLAGS"
	r := newMakefileRepo(t)
	ofMake := strings.Fields(r.expect("make -s --eval 'settings: ; @"+settings+"' settings", ""))
	advised := strings.Fields(r.expect(advice+"; "+settings, ""))
	if !slices.Equal(advised, append(ofMake, "-vet=off")) { // the Makefile passes that flag on the command line
		t.Errorf("CONTRIBUTING.md advises %q, but the Makefile uses %q", advised, ofMake)
	}
}
