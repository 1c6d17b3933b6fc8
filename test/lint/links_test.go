package lint

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
)

var (
	// link matches a Markdown link or image, and captures its path and its anchor.
	link = regexp.MustCompile(`\]\(([^)#]*)(?:#([^)]*))?\)`)
	// citation matches the path of a page in a message or a comment, and captures the same.
	citation = regexp.MustCompile(`\b(docs/[\w/.-]+\.md)(?:#([\w-]+))?`)
)

// TestLinks checks that the relative links of all Markdown files, and the pages that the code and
// the alert rules cite, lead to existing files and sections.
func TestLinks(t *testing.T) {
	eachLine(t, func(file string, number int, line string) {
		check := func(target, anchor string) {
			page, err := os.ReadFile("../../" + target)
			if info, statErr := os.Stat("../../" + target); statErr == nil && info.IsDir() {
				return
			}
			if _, ok := docs.Section(string(page), anchor); err != nil || !ok {
				t.Errorf("%s:%d: %s#%s does not exist", file, number, target, anchor)
			}
		}
		if path.Ext(file) != ".md" {
			for _, m := range citation.FindAllStringSubmatch(line, -1) {
				check(m[1], m[2])
			}
			return
		}
		for _, m := range link.FindAllStringSubmatch(line, -1) {
			if m[1] == "" {
				check(file, m[2])
			} else if !strings.Contains(m[1], ":") {
				check(path.Join(path.Dir(file), m[1]), m[2])
			}
		}
	})
}
