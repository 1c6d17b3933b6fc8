package packages

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// block is a shell code block on a page of the manual.
type block struct {
	intro   string // the text between the previous block and this one
	machine string // the last one named, as in "On `b`"; initially a
	lines   []string
}

var (
	shellBlock = regexp.MustCompile("(?s)(.*?)```sh\n(.*?)```")
	onMachine  = regexp.MustCompile("On `([abw])`")
)

// page returns all shell blocks of a page or section; see docs.Read.
func (b *machines) page(name string) (blocks []block) {
	b.t.Helper()
	k := block{machine: rig.A}
	for _, m := range shellBlock.FindAllStringSubmatch(docs.Read(b.t, name), -1) {
		k.intro, k.lines = m[1], strings.Split(strings.TrimSpace(m[2]), "\n")
		for _, on := range onMachine.FindAllStringSubmatch(k.intro, -1) {
			k.machine = on[1]
		}
		blocks = append(blocks, k)
	}
	if len(blocks) == 0 {
		b.t.Fatalf("%s has no shell block", name)
	}
	return blocks
}

// examples matches the placeholder values that a reader copies from a program's earlier output.
var examples = []*regexp.Regexp{
	regexp.MustCompile(` join \S+ (TOKEN|[a-z2-7]{48})`),
	regexp.MustCompile(`echo '[^']+' \| tnode settings arbitratorKey`),
}

// follow runs blocks verbatim, except that it substitutes examples and answers password prompts.
func (b *machines) follow(blocks ...block) {
	b.t.Helper()
	for _, k := range blocks {
		for _, line := range k.lines {
			line = strings.TrimSpace(line)
			if strings.HasSuffix(line, "tnode password") || strings.Contains(line, "alerts add") {
				line = onTerminal(line, rig.Password, rig.Password)
			}
			for _, example := range examples {
				line = example.ReplaceAllLiteralString(line, example.FindString(b.printed))
			}
			out, err := b.try(k.machine, line)
			b.t.Logf("%s# %s\n%s", k.machine, line, out)
			if err != nil && line != "tnode status" { // it fails while a host is starting or is not in a cluster
				b.t.Fatalf("%s# %s: %v", k.machine, line, err)
			}
			b.printed = out + b.printed
		}
	}
}

// onTerminal returns a command that runs line on a terminal, and types the answers.
func onTerminal(line string, answers ...string) string {
	return fmt.Sprintf("script -qec %q /dev/null <<<'%s'", line, strings.Join(answers, "\n"))
}

// filledIn replaces a placeholder, such as FINGERPRINT, in the lines of blocks, and returns them.
func filledIn(blocks []block, placeholder, value string) []block {
	for _, k := range blocks {
		for i, line := range k.lines {
			k.lines[i] = strings.ReplaceAll(line, placeholder, value)
		}
	}
	return blocks
}

// followChecked follows a page, and runs a check after each of its blocks.
func (b *machines) followChecked(name string, checks ...func()) {
	b.t.Helper()
	blocks := b.page(name)
	if len(blocks) != len(checks) {
		b.t.Fatalf("%s has %d shell blocks, but the test has %d checks", name, len(blocks), len(checks))
	}
	for i, k := range blocks {
		b.follow(k)
		checks[i]()
	}
}

// awaitOutput waits until a command prints text, regardless of its exit code.
func (b *machines) awaitOutput(name, line, text string) {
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
