package errcode_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/docs"
	"github.com/tarbitrator/tarbitrator/internal/manual"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// An entry is what the comment of a constant tells a user.
type entry struct {
	group   string // the comment of the constant's block
	code    uint16
	texts   []string
	meaning string
	remedy  string // a topic of the manual
}

var (
	entryComment = regexp.MustCompile(`^\w+ (reads ".*"|has no fixed text)\.\n((?s).+)\nSee tnode help (\S+)\.\n$`)
	quotedText   = regexp.MustCompile(`"([^"]+)"`)
)

// readEntries returns an entry for each code in errcode.go.
func readEntries(t *testing.T) (entries []entry) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "errcode.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}

	for _, declaration := range file.Decls {
		block, ok := declaration.(*ast.GenDecl)
		if !ok || block.Tok != token.CONST {
			continue
		}
		for _, spec := range block.Specs {
			constant := spec.(*ast.ValueSpec)
			code, err := strconv.ParseUint(constant.Values[0].(*ast.BasicLit).Value, 0, 16)
			if err != nil {
				continue // a text, such as LoginThrottled
			}
			parts := entryComment.FindStringSubmatch(constant.Doc.Text())
			if parts == nil {
				t.Fatalf("the comment of %s does not match %s", constant.Names[0], entryComment)
			}

			e := entry{
				group:   strings.TrimSuffix(block.Doc.Text(), ".\n"),
				code:    uint16(code),
				meaning: strings.ReplaceAll(parts[2], "\n", " "),
				remedy:  parts[3],
			}
			for _, quoted := range quotedText.FindAllStringSubmatch(parts[1], -1) {
				e.texts = append(e.texts, quoted[1])
			}
			entries = append(entries, e)
		}
	}
	return entries
}

const introduction = "# Error codes\n\n" +
	"<!-- From internal/errcode/errcode.go, by: go test ./internal/errcode -run Manual -golden -->\n\n" +
	"A statement that fails returns a code and a text. The shell prints the code in hexadecimal, and `/rest/sql` as a decimal number.\n" +
	"To look an error up, give `tnode help` its code, or paste the whole message in quotes.\n" +
	"Unless its entry has a line \"Retry\", a statement fails again until the cause is gone.\n\n" +
	"Two failures leave a partial result. A failed `INSERT` into several tables may have stored the rows of some of them.\n" +
	"And if a query fails while its result is being sent, the response is not valid JSON, and its last line gives the reason.\n"

var retryAdvice = map[outcome.Outcome]string{
	outcome.Unknown: "only if the statement is safe to run twice, because it may have been stored. " +
		"A row with an explicit timestamp is safe: it replaces itself.",
	outcome.Elsewhere: "yes, on another host if possible.",
	outcome.Later:     "yes, after a pause.",
}

func outcomeOf(code uint16) outcome.Outcome { return outcome.Of(&outcome.CodedError{Code: code}) }

// linkTo returns a link from the page of the codes to a topic, with the topic's heading as its label.
func linkTo(t *testing.T, topic string) string {
	t.Helper()
	text, ok := docs.Manual().Read(topic, "")
	if !ok {
		t.Fatalf("the manual has no topic %s", topic)
	}

	page, anchor, hasAnchor := strings.Cut(topic, "#")
	target := "../guides/" + page + ".md"
	if _, err := os.Stat("../../docs/" + page + ".md"); err == nil {
		target = strings.TrimPrefix("../"+page+".md", "../reference/")
	}
	if hasAnchor {
		target += "#" + anchor
	}
	return fmt.Sprintf("[%s](%s)", manual.Split(text)[0].Heading, target)
}

func TestManual(t *testing.T) {
	entries := readEntries(t)
	var page strings.Builder
	page.WriteString(introduction)

	page.WriteString("\n## Errors that a program should retry\n\n| code | retry |\n| --- | --- |\n")
	for _, o := range []outcome.Outcome{outcome.Elsewhere, outcome.Later, outcome.Unknown} {
		var links []string
		for _, e := range entries {
			if outcomeOf(e.code) == o {
				links = append(links, fmt.Sprintf("[0x%04X](#0x%04[1]x)", e.code))
			}
		}
		fmt.Fprintf(&page, "| %s | %s |\n", strings.Join(links, ", "), retryAdvice[o])
	}

	for i, e := range entries {
		if i == 0 || e.group != entries[i-1].group {
			fmt.Fprintf(&page, "\n## %s\n", e.group)
		}
		fmt.Fprintf(&page, "\n### 0x%04X\n\n%s\n\n", e.code, e.meaning)
		if len(e.texts) > 0 {
			fmt.Fprintf(&page, "%s`%s`\n", manual.ErrorTextLabel, strings.Join(e.texts, "` or `"))
		}
		fmt.Fprintf(&page, "- Decimal: %d\n", e.code)
		if advice, ok := retryAdvice[outcomeOf(e.code)]; ok {
			fmt.Fprintf(&page, "- Retry: %s\n", advice)
		}
		fmt.Fprintf(&page, "- See %s.\n", linkTo(t, e.remedy))
	}
	golden.Check(t, "../../../docs/reference/error-codes.md", []byte(page.String()))
}

// Help would not recognize an error whose text has changed.
func TestQuotedTextsExist(t *testing.T) {
	var source strings.Builder
	tree := os.DirFS("../..")
	for _, root := range []string{"internal/calendar", "internal/col", "internal/sql", "mnode", "node", "outcome", "vnode"} {
		err := fs.WalkDir(tree, root, func(file string, _ fs.DirEntry, err error) error {
			if err != nil || path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
				return err
			}
			text, err := fs.ReadFile(tree, file)
			source.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, e := range readEntries(t) {
		for _, text := range e.texts {
			if !strings.Contains(source.String(), text) {
				t.Errorf("0x%04X: no message contains %q", e.code, text)
			}
		}
	}
}

func TestHelpFindsEveryCode(t *testing.T) {
	for _, e := range readEntries(t) {
		queries := []string{
			fmt.Sprintf("0x%04X", e.code),
			fmt.Sprintf("java.sql.SQLException: ERROR (%#x): failed", e.code),
			fmt.Sprintf(`{"code":%d,"desc":"failed"}`, e.code),
		}
		for _, text := range e.texts {
			queries = append(queries, text, "tnode: table p1: "+text+": details")
		}

		want := fmt.Sprintf("%s#0x%04x", manual.ErrorCodes, e.code)
		for _, query := range queries {
			hits := docs.Index().Search(query)
			var first []string
			for _, hit := range hits[:min(len(hits), 3)] {
				first = append(first, hit.Topic)
			}
			if !slices.Contains(first, want) {
				t.Errorf("%q leads to %q, want %s among them", query, first, want)
			}
		}
	}
}
