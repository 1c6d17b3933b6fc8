// Package split parses the flag --split of tnode import and tnode collector add. The flag cuts the name of a signal, such
// as dairy/pa/pa1/temp, into tags and the name of a column, so that all signals of a machine make one series.
//
// Import and Telegraf match names with the same regular expression, so history and live rows get the same series.
package split

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The names that both programs give to the parts of a line.
const (
	ValueKey   = "value" // the column or key with the reading
	TextSuffix = "_text" // of the column for the readings that are words
)

// The groups of Pattern.Regexp besides the tags.
const (
	MatchGroup = reservedPrefix + "split" // the whole name
	FieldGroup = reservedPrefix + "field" // the placeholder {field}
)

const reservedPrefix = "tnode_"

var (
	placeholder = regexp.MustCompile(`\{[^{}]*\}`)
	tagName     = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)
)

// A Pattern is a value of --split, such as topic=dairy/pa/{unit}/{field}. It is immutable.
type Pattern struct {
	Source   string   // the column or key with the names
	Tags     []string // the placeholders other than {field}
	HasField bool

	text   string
	regexp *regexp.Regexp
}

// Parse returns the Pattern for a value of --split. Each placeholder matches one or more characters, up to the text that follows it.
func Parse(text string) (*Pattern, error) {
	source, rest, _ := strings.Cut(text, "=")
	p := &Pattern{Source: source, text: text}
	names, literals := placeholder.FindAllString(rest, -1), placeholder.Split(rest, -1)
	if source == "" || len(names) == 0 || strings.ContainsAny(strings.Join(literals, ""), "{}") {
		return nil, errors.New("--split needs a name and a pattern with placeholders, as in --split 'topic=dairy/{unit}/{field}'")
	}

	expression := regexp.QuoteMeta(literals[0])
	for i, braced := range names {
		name := strings.Trim(braced, "{}")
		switch {
		case !tagName.MatchString(name):
			return nil, fmt.Errorf("--split: %q needs a name of small letters, digits and _, such as {unit}", braced)
		case name == "tbname", name == "ts", strings.HasPrefix(name, reservedPrefix):
			return nil, fmt.Errorf("--split: the name %s is reserved: choose another", braced)
		case strings.EqualFold(name, source), slices.Contains(names[:i], braced):
			return nil, fmt.Errorf("--split: the name %s appears twice", name)
		case i > 0 && literals[i] == "":
			return nil, fmt.Errorf("--split: %s and %s need a text between them, such as / or a dot", names[i-1], braced)
		case name == "field":
			p.HasField, name = true, FieldGroup
		default:
			p.Tags = append(p.Tags, name)
		}
		expression += "(?P<" + name + ">.+?)" + regexp.QuoteMeta(literals[i+1])
	}

	var err error
	if p.regexp, err = regexp.Compile(`(?s)\A(?P<` + MatchGroup + `>` + expression + `)\z`); err != nil {
		return nil, fmt.Errorf("--split: %w", err)
	}
	return p, nil
}

// String returns the value of the flag.
func (p *Pattern) String() string { return p.text }

// Regexp returns the expression that Match uses, in Go's syntax. Each of its groups has a name.
func (p *Pattern) Regexp() string { return p.regexp.String() }

// Match returns the value of each of p.Tags in name, and that of {field}.
func (p *Pattern) Match(name string) (tags []string, field string, ok bool) {
	match := p.regexp.FindStringSubmatch(name)
	if match == nil {
		return nil, "", false
	}
	for _, tag := range p.Tags {
		tags = append(tags, match[p.regexp.SubexpIndex(tag)])
	}
	if p.HasField {
		field = match[p.regexp.SubexpIndex(FieldGroup)]
	}
	return tags, field, true
}
