package seeds

import (
	"fmt"
	"strings"
	"testing"
)

// namedTest is a test with a chosen name and outcome.
type namedTest struct {
	testing.TB
	name     string
	failed   bool
	cleanups []func()
	log      string
}

func (n *namedTest) Name() string     { return n.name }
func (n *namedTest) Failed() bool     { return n.failed }
func (n *namedTest) Cleanup(f func()) { n.cleanups = append(n.cleanups, f) }
func (n *namedTest) Log(args ...any)  { n.log += fmt.Sprint(args...) }

func TestSeedDependsOnVariableAndName(t *testing.T) {
	seedOf := func(value, name string) uint64 {
		t.Setenv(Variable, value)
		return For(&namedTest{TB: t, name: name})
	}

	usual := seedOf("", "TestA")
	if got := seedOf("1", "TestA"); got != usual {
		t.Errorf("got %d with the default spelled out, and %d without it", got, usual)
	}
	if seedOf("2", "TestA") == usual {
		t.Error("the seed ignores the variable")
	}
	if seedOf("", "TestA/pair") == usual {
		t.Error("the seed ignores the name")
	}
}

func TestFailureLogsReplayCommand(t *testing.T) {
	t.Setenv(Variable, "4711")
	for failed, want := range map[bool]string{
		false: "",
		true:  `replay: TEST_SEED=4711 go test ./test/support/seeds -run '^TestA$/^it'\''s_1\+1$'`,
	} {
		test := &namedTest{TB: t, name: "TestA/it's_1+1", failed: failed}
		For(test)
		for _, cleanup := range test.cleanups {
			cleanup()
		}

		if got := strings.TrimSuffix(test.log, " -short"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
