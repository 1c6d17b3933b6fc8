package sql

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// This file suggests corrections for misspelled names and keywords.

// Suggest returns "; did you mean x?", where x is the first of the known names that are nearest to
// name, ignoring case. It returns the empty string if none is near. A name of three to five bytes
// may have one typing error, and a longer name two.
func Suggest(name string, known []string) string {
	best := nearest(name, known)
	return when(best != "", "; did you mean "+best+"?")
}

// SuggestName is like Suggest for an identifier. It adds backquotes if the suggestion needs them.
func SuggestName(name string, known []string) string {
	best := nearest(name, known)
	if strings.Contains(name, ".") && slices.Contains(known, name) {
		best = name // only the backquotes were missing
	}
	return when(best != "", "; did you mean "+quoteOperand(best)+"?")
}

func nearest(name string, known []string) string {
	folded := fold(name)
	best, maxEdits := "", min(len(name)/3, 2)
	for _, k := range known {
		if k == "_"+folded { // the timestamp of a collector's table is _ts
			best = k
			break
		}
		for k != name && withinEdits(folded, fold(k), maxEdits) {
			best = k
			maxEdits--
		}
	}
	return best
}

// withinEdits reports whether at most n edits turn a into b. An edit inserts, deletes or replaces
// a byte, or swaps two adjacent bytes. The cost is exponential in n.
func withinEdits(a, b string, n int) bool {
	if n < 0 {
		return false
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return len(a)+len(b) <= n
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return swapped && withinEdits(a[2:], b[2:], n-1) ||
		withinEdits(a[1:], b[1:], n-1) || withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1)
}

// innerDot matches a dot between two parts of an unquoted name.
var innerDot = regexp.MustCompile(`\w\.[A-Za-z_]`)

// dotHint returns the suffix of a syntax error at such a dot.
func (p *parser) dotHint() string {
	around := p.src[max(p.tok.pos-1, 0):min(p.tok.pos+2, len(p.src))]
	return when(innerDot.MatchString(around), "; a table or column name with a dot needs backquotes")
}

// letterHint returns the suffix of a syntax error at a letter outside ASCII, which collectors and imports put into names.
func (p *parser) letterHint() string {
	r, _ := utf8.DecodeRuneInString(p.src[p.tok.pos:])
	return when(r >= utf8.RuneSelf && unicode.IsLetter(r), "; a name with letters other than A to Z needs backquotes")
}

// keywordHint returns the suffix of a syntax error that suggests a keyword for the current token,
// or for an alias just before it: SELECT * FORM t fails only at t.
func (p *parser) keywordHint() string {
	if a := p.bareAlias; a.pos+len(a.text) == p.last {
		if hint := suggestKeyword(a); hint != "" {
			return hint
		}
	}
	return suggestKeyword(p.tok)
}

func suggestKeyword(t token) string {
	if t.kind != word || slices.ContainsFunc(keywords(), t.is) {
		return ""
	}
	// A different first letter usually means a different word, as with TEXT and NEXT.
	otherInitial := func(k string) bool { return !strings.EqualFold(k[:1], t.text[:1]) }
	return Suggest(t.text, slices.DeleteFunc(slices.Clone(keywords()), otherInitial))
}

// keywords returns the upper-case words in the syntax and the tables of the manual.
var keywords = sync.OnceValue(func() []string {
	var syntax []string
	for _, topic := range Grammar {
		syntax = append(syntax, topic.Name, topic.Syntax)
		if topic.Table != nil {
			for _, row := range topic.Table() {
				syntax = append(syntax, row[0])
			}
		}
	}
	return regexp.MustCompile(`[A-Z][A-Z_]+`).FindAllString(strings.Join(syntax, " "), -1)
})
