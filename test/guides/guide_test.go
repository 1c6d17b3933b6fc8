package guides

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
	"github.com/tarbitrator/tarbitrator/test/support/testsite"
)

func TestMain(m *testing.M) { os.Exit(readme.Main(m, "../..")) }

// A guide runs the shell blocks of pages, one at a time. The first line of a block, such as "# on a", names its machine.
type guide struct {
	machines map[string]*readme.Machine
	blocks   map[string][]string // those not yet run, by the heading of their section
}

func newGuide(t *testing.T, machines map[string]*readme.Machine, pages ...string) *guide {
	g := &guide{machines: machines, blocks: map[string][]string{}}
	for _, page := range pages {
		for _, section := range regexp.MustCompile(`\n##+ `).Split(docs.Read(t, page), -1) {
			heading, _, _ := strings.Cut(section, "\n")
			for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
				g.blocks[heading] = append(g.blocks[heading], m[1])
			}
		}
	}
	return g
}

// next removes the next block under a heading, and returns it with its machine.
func (g *guide) next(t *testing.T, heading string) (*readme.Machine, string) {
	t.Helper()
	blocks := g.blocks[heading]
	if len(blocks) == 0 {
		t.Fatalf("no commands are left under %q", heading)
	}
	g.blocks[heading] = blocks[1:]

	first, _, _ := strings.Cut(blocks[0], "\n")
	machine := g.machines[strings.TrimPrefix(first, "# on ")]
	if machine == nil {
		t.Fatalf("the block names no machine:\n%s", blocks[0])
	}
	return machine, blocks[0]
}

// follow runs the next block under a heading, expects words in its output, and returns the block.
func (g *guide) follow(t *testing.T, heading string, words ...string) string {
	t.Helper()
	machine, block := g.next(t, heading)
	machine.Run(t, block, words...)
	return block
}

// await repeats the next block under a heading until words are in its output. The block must not change anything.
func (g *guide) await(t *testing.T, heading string, words ...string) {
	t.Helper()
	machine, block := g.next(t, heading)
	programs.AwaitSeen(t, fmt.Sprintf("the output has %q", words), func() (bool, string) {
		out, err := machine.Try(block)
		if err != nil {
			t.Fatalf("%s: %v\n%s", block, err, out)
		}
		return !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }), out
	})
}

// checkComplete checks that all blocks have run, except those under the given headings.
func (g *guide) checkComplete(t *testing.T, except ...string) {
	t.Helper()
	for heading, left := range g.blocks {
		if len(left) > 0 && !slices.Contains(except, heading) {
			t.Errorf("blocks under %q were not run: %q", heading, left)
		}
	}
}

// generatePassword runs the command of a page that writes a password to a file on the sink, and copies the file to the source.
func generatePassword(t *testing.T, ref, file string, sink, source *readme.Machine) {
	t.Helper()
	sink.Run(t, docs.Command(t, ref, "(umask "))
	source.Save(file, sink.Run(t, "cat "+file, "tnode_"))
}

const createMeters = "CREATE STABLE plant.meters (ts TIMESTAMP, v BIGINT) TAGS (k INT)"

// write inserts the rows from..to-1 into plant.meters, spread over eight tables.
func write(t *testing.T, s *readme.Site, from, to int) {
	t.Helper()
	insert := []byte("INSERT INTO")
	for n := from; n < to; n++ {
		nanoseconds := testsite.Yesterday*1e6 + int64(n)
		insert = fmt.Appendf(insert, " plant.m%d USING plant.meters (k) TAGS (%[1]d) (ts, v) VALUES (%d, %d)", n%8, nanoseconds, n)
	}
	s.Run(t, string(insert))
}

// converge waits until plant has the same rows at both sites.
func converge(t *testing.T, a, b *readme.Site, rows int) {
	t.Helper()
	testsite.Converge(t, a.Site, b.Site, "plant", rows)
}
