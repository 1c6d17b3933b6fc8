package packages

import (
	"os"
	"regexp"
	"strings"

	"github.com/tarbitrator/tarbitrator/test/rig"
)

// block is a block of shell on a page of the manual.
type block struct {
	heading string // that it stands under
	intro   string // the text between it and the block before
	machine string // named last, as in "On `b`"; at first a
	lines   []string
}

var (
	shellBlock = regexp.MustCompile("(?s)(.*?)```sh\n(.*?)```")
	heading    = regexp.MustCompile(`(?m)^#+ (.*)`)
	onMachine  = regexp.MustCompile("On `([abw])`")
)

// page reads all blocks of shell of a page in docs/operate.
func (b *boxes) page(name string) (blocks []block) {
	b.t.Helper()
	text, err := os.ReadFile("../../docs/operate/" + name)
	if err != nil {
		b.t.Fatal(err)
	}
	k := block{machine: rig.A}
	for _, m := range shellBlock.FindAllStringSubmatch(string(text), -1) {
		k.intro, k.lines = m[1], strings.Split(strings.TrimSpace(m[2]), "\n")
		for _, h := range heading.FindAllStringSubmatch(k.intro, -1) {
			k.heading = h[1]
		}
		for _, on := range onMachine.FindAllStringSubmatch(k.intro, -1) {
			k.machine = on[1]
		}
		blocks = append(blocks, k)
	}
	if len(blocks) == 0 {
		b.t.Fatalf("%s has no block of shell", name)
	}
	return blocks
}

// examples are what no page can know: a reader takes them from what a program has printed.
var examples = []*regexp.Regexp{
	regexp.MustCompile(`PROOF '[0-9a-f-]+'`),
	regexp.MustCompile(`umask 077; echo '[^']+'`), // a key
}

// follow types blocks word for word, but for examples, and answers the question for a password.
func (b *boxes) follow(blocks ...block) {
	b.t.Helper()
	for _, k := range blocks {
		for _, line := range k.lines {
			if line == "tnode password" {
				line = "echo '" + rig.Password + "' | " + line
			}
			for _, example := range examples {
				line = example.ReplaceAllLiteralString(line, example.FindString(b.printed))
			}
			out, err := b.try(k.machine, line)
			b.t.Logf("%s# %s\n%s", k.machine, line, out)
			if err != nil && line != "tnode status" { // which fails while a host starts, or is in no cluster
				b.t.Fatalf("%s# %s: %v", k.machine, line, err)
			}
			b.printed += out
		}
	}
}

// followChecked follows a page, and runs a check after each of its blocks.
func (b *boxes) followChecked(name string, checks ...func()) {
	b.t.Helper()
	blocks := b.page(name)
	if len(blocks) != len(checks) {
		b.t.Fatalf("%s has %d blocks of shell, and the test knows %d", name, len(blocks), len(checks))
	}
	for i, k := range blocks {
		b.follow(k)
		checks[i]()
	}
}

// says waits until a command prints a text, whatever its exit code.
func (b *boxes) says(name, line, text string) {
	b.t.Helper()
	var out string
	defer func() {
		if !strings.Contains(out, text) {
			b.t.Logf("%s# %s\n%s", name, line, out)
		}
	}()
	b.wait(text, func() bool {
		out, _ = b.try(name, line)
		return strings.Contains(out, text)
	})
}
