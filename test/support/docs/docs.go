// Package docs reads the documentation, for tests that run its commands.
package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/manual"
)

// Read returns a page, given its path below docs/. If ref ends with an anchor, as in
// "guides/operate/monitoring.md#routine-checks", Read returns only that section and its subsections.
// It fails the test if the page or the section does not exist.
func Read(t testing.TB, ref string) string {
	t.Helper()
	name, anchor, _ := strings.Cut(ref, "#")
	page, err := os.ReadFile(filepath.Join(root(t), "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	text, ok := manual.Extract(string(page), anchor)
	if !ok {
		t.Fatalf("docs/%s has no section #%s", name, anchor)
	}
	return text
}

// Blocks returns the code blocks of a page or section that are marked with a language, without their indentation.
func Blocks(t testing.TB, ref, language string) (blocks []string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?s)( *)```"+language+"\n(.*?)\n *```").FindAllStringSubmatch(Read(t, ref), -1) {
		indentation := regexp.MustCompile("(?m)^" + m[1])
		blocks = append(blocks, indentation.ReplaceAllString(m[2], "")+"\n")
	}
	return blocks
}

// Command returns the first command of a page or section that begins with prefix. It is a line of a code block, with its
// continuation lines and without a prompt, or a span of code in the text.
func Command(t testing.TB, ref, prefix string) string {
	t.Helper()
	start := regexp.QuoteMeta(prefix)
	m := regexp.MustCompile(`(?m)^ *(?:\$ )?(` + start + `(?:.*\\\n)*.*)|` + "`(" + start + "[^`]*)`").FindStringSubmatch(Read(t, ref))
	if m == nil {
		t.Fatalf("docs/%s has no command that begins with %q", ref, prefix)
	}
	return m[1] + m[2]
}

// root returns the relative path of the directory that contains go.mod.
func root(t testing.TB) string {
	t.Helper()
	for _, dir := range []string{".", "..", "../..", "../../..", "../../../.."} {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("the working directory is not inside the module")
	return ""
}
