// Package manual finds and searches the sections of the Markdown pages in docs.
//
// A topic names a page by its folder and its file, and optionally a section by its anchor, as in
// "repair/disks#accept-a-loss". A message cites a topic as the command that prints it: "tnode help TOPIC".
// The console shows such a citation as a link, and test/lint checks it.
package manual

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// Contents is the topic of the table of contents.
const Contents = "manual"

// A Manual maps the topics of pages to the pages. It is immutable, and safe for concurrent use.
type Manual map[string]page

type page struct {
	dir      string // in the source tree
	text     string
	sections []Section
}

// Load reads the pages in tree, which has the layout of the directory docs.
func Load(tree fs.FS) (Manual, error) {
	m := Manual{}
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".md" {
			return err
		}
		content, err := fs.ReadFile(tree, name)
		file, text := "docs/"+name, string(content)
		m[topicOf(file)] = page{path.Dir(file), text, Split(text)}
		return err
	})
	return m, err
}

// topicOf returns the topic of a file in the source tree.
func topicOf(file string) string {
	if file == "docs/README.md" {
		return Contents
	}
	name := strings.TrimPrefix(file, "docs/")
	return strings.TrimSuffix(strings.TrimPrefix(name, "guides/"), ".md")
}

var (
	link    = regexp.MustCompile(`(!?)\[([^\[\]]*)\]\(([^)#:]*)(#[^)]*)?\)`)
	comment = regexp.MustCompile(` ?<!--.*?-->`)
)

// Read returns the Markdown of a topic, and reports whether it exists. The target of each link within
// the manual becomes linkPrefix and a topic, and that of an image its path below docs. A link to any
// other file becomes text. Comments are removed.
func (m Manual) Read(topic, linkPrefix string) (string, bool) {
	text := m.readWithComments(topic, linkPrefix)
	return comment.ReplaceAllString(text, ""), text != ""
}

// readWithComments is like Read, but keeps comments. The result is empty if the topic does not exist.
func (m Manual) readWithComments(topic, linkPrefix string) string {
	name, anchor, _ := strings.Cut(topic, "#")
	p := m[name]
	text, _ := Extract(p.text, anchor)
	return link.ReplaceAllStringFunc(text, func(match string) string {
		parts := link.FindStringSubmatch(match)
		isImage, label, relative, fragment := parts[1] != "", parts[2], parts[3], parts[4]
		file := path.Join(p.dir, relative)
		target := topicOf(file)
		if isImage {
			return fmt.Sprintf("![%s](%s)", label, target)
		}
		if relative == "" {
			target = name
		}
		if _, ok := m[target]; !ok {
			return fmt.Sprintf("%s (`%s` in the source tree)", label, file)
		}
		return fmt.Sprintf("[%s](%s)", label, linkPrefix+target+fragment)
	})
}

// A Section is a heading and the text up to the next one.
type Section struct {
	Level   int // 1 for the title of a page
	Heading string
	Anchor  string
	Text    string // includes the heading
}

var (
	heading     = regexp.MustCompile(`^(#+) (.*)`)
	punctuation = regexp.MustCompile(`[^\w\- ]`)
)

// Anchor returns the anchor of a heading, as GitHub derives it.
func Anchor(heading string) string {
	return strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// Split returns the sections of a page. It omits any text before the first heading.
func Split(page string) []Section {
	var sections []Section
	start, end, inCode := 0, 0, false
	for line := range strings.Lines(page) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inCode = !inCode
		}
		if m := heading.FindStringSubmatch(line); m != nil && !inCode {
			sections = append(sections, Section{Level: len(m[1]), Heading: m[2], Anchor: Anchor(m[2])})
			start = end
		}
		end += len(line)
		if len(sections) > 0 {
			sections[len(sections)-1].Text = page[start:end]
		}
	}
	return sections
}

// Extract returns the first section of a page with the given anchor, and its subsections.
// The empty anchor selects the whole page.
func Extract(page, anchor string) (string, bool) {
	if anchor == "" {
		return page, true
	}
	var text strings.Builder
	level := 0 // that of the section, once it is found
	for _, s := range Split(page) {
		if s.Level <= level {
			break
		}
		if level == 0 && s.Anchor == anchor {
			level = s.Level
		}
		if level > 0 {
			text.WriteString(s.Text)
		}
	}
	return text.String(), level > 0
}
