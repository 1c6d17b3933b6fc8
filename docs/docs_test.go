package docs

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// Each line of questions.txt is a question in an operator's words, and the pages that answer it. The
// threshold leaves room for edits of the manual.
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

// Each line of errors.txt has a client and its mistake, the section that explains it, and what the client printed.
// TestErrorsOfClients in test/clients makes these mistakes with the real programs.
func TestFirstHitExplainsErrors(t *testing.T) {
	content, err := os.ReadFile("testdata/errors.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(content)) {
		fields := strings.SplitN(line, " | ", 3)
		mistake, want, message := fields[0], fields[1], fields[2]
		if hits := Index().Search(message); len(hits) == 0 || hits[0].Topic != want {
			t.Errorf("%s: the first hit is not %s: %v", mistake, want, hits[:min(1, len(hits))])
		}
	}
}

func TestSearchFindsBugReports(t *testing.T) {
	const want = "repair/troubleshooting#report-a-bug"
	if hits := Index().Search("bug report"); len(hits) == 0 || hits[0].Topic != want {
		t.Errorf("the first hit is not %s", want)
	}
}

// An operator types the words on the screen of a machine that does not boot.
func TestSearchFindsFsck(t *testing.T) {
	const want = "repair/disks#fsck-stops-the-boot"
	if hits := Index().Search("RUN fsck MANUALLY"); len(hits) == 0 || hits[0].Topic != want {
		t.Errorf("the first hit is not %s", want)
	}
}

func TestSearchFindsRollover(t *testing.T) {
	const want = "data/reports#consumption-from-a-meter"
	if hits := Index().Search("rollover"); len(hits) == 0 || hits[0].Topic != want {
		t.Errorf("the first hit is not %s", want)
	}
}
