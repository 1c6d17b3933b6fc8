package docs

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Each line of questions.txt is a question in an operator's words, and the pages that answer it. The
// threshold leaves room for edits of the manual. If a question fails, add its words to a symptom on
// the troubleshooting page.
func TestFirstHitAnswersOperators(t *testing.T) {
	content, err := os.ReadFile("testdata/questions.txt")
	if err != nil {
		t.Fatal(err)
	}
	asked, answered := 0, 0
	for line := range strings.Lines(string(content)) {
		question, pages, _ := strings.Cut(line, " | ")
		var first string
		if hits := Index().Search(question); len(hits) > 0 {
			first = hits[0].Topic
		}
		asked++
		if page, _, _ := strings.Cut(first, "#"); slices.Contains(strings.Fields(pages), page) {
			answered++
		} else {
			t.Logf("%q leads to %q", question, first)
		}
	}
	t.Logf("%d of %d first hits answer the question", answered, asked)
	if answered*10 < asked*9 {
		t.Error("want at least nine tenths")
	}
}

// An operator types the words on the screen of a machine that does not boot.
func TestSearchFindsFsck(t *testing.T) {
	const want = "repair/disks#fsck-stops-the-boot"
	if hits := Index().Search("RUN fsck MANUALLY"); len(hits) == 0 || hits[0].Topic != want {
		t.Errorf("the first hit is not %s", want)
	}
}
