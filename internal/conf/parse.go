package conf

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/xrash/smetrics"

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// This file parses and edits the lines of a configuration file. keys.go lists the keys, and
// value.go parses their values.

// Size limits for a configuration file, in bytes. They exceed any hand-written file.
const (
	maxLine  = 16 << 10
	maxBytes = 1 << 20
)

// Parse reads a configuration from r. name identifies the file in error messages. The returned error
// joins the errors of all invalid lines, each with its line number. If all lines are valid, it is
// the result of Check. Each warning describes a line that has no effect, or that lacks a unit.
//
// A line holds a key and a value, separated by white space. A value in double quotes may contain
// white space. A # at the start of a word begins a comment.
func Parse(name string, r io.Reader) (config Config, warnings []string, err error) {
	p := parser{name: name, config: Default(), lines: map[string]int{}}
	limited := &io.LimitedReader{R: r, N: maxBytes + 1}
	text, err := textfile.ReadAll(limited)
	if err != nil {
		return p.config, nil, fmt.Errorf("read %s: %w", name, err)
	}

	for line := range strings.Lines(text) {
		p.line++
		if len(line) > maxLine {
			p.fail("the line is longer than %d bytes", maxLine)
			return p.config, p.warnings, errors.Join(p.errs...)
		}
		p.readLine(strings.TrimSuffix(line, "\n"))
	}
	if limited.N == 0 {
		p.fail("the file is larger than %d bytes", maxBytes)
	}

	p.warnings = append(p.warnings, MissingUnits(text)...)
	if len(p.errs) == 0 {
		if err := p.config.Check(); err != nil {
			p.errs = append(p.errs, fmt.Errorf("%s: %w", name, err))
		}
	}
	return p.config, p.warnings, errors.Join(p.errs...)
}

// parser is the state of one call of Parse.
type parser struct {
	name     string
	config   Config
	line     int
	lines    map[string]int // line number of each key seen so far, by lower-case name
	warnings []string
	errs     []error
}

func (p *parser) fail(format string, args ...any) {
	p.errs = append(p.errs, fmt.Errorf("%s:%d: %w", p.name, p.line, fmt.Errorf(format, args...)))
}

// assignment matches a line in the syntax of other programs: replica = 2, or replica: 2.
var assignment = regexp.MustCompile(`^\s*(\w+)(?:\s*(=)|(:))`)

// readLine is like read, but names a sign between the key and the value if the line is invalid.
func (p *parser) readLine(line string) {
	before := len(p.errs)
	p.read(line)
	if m := assignment.FindStringSubmatch(line); m != nil && len(p.errs) > before {
		p.errs = p.errs[:before]
		p.fail("remove the %q after %s: only white space separates a key from its value", m[2]+m[3], clip(m[1]))
	}
}

// read parses one line and applies it to p.config.
func (p *parser) read(line string) {
	fields, err := split(line)
	if err != nil {
		p.fail("%w", err)
		return
	}
	if len(fields) == 0 {
		return
	}

	folded := strings.ToLower(fields[0])
	value := strings.Join(fields[1:], " ")
	if r, ok := restricted[folded]; ok && !slices.Contains(r.values, strings.ToLower(value)) {
		p.fail("%s %q is not supported: %s; remove the line", fields[0], clip(value), r.reason)
		return
	}
	if name, ok := ignoredKeys[folded]; ok {
		if p.lines[folded] == 0 {
			p.warnings = append(p.warnings, fmt.Sprintf("line %d: %s is a TDengine key and has no effect", p.line, name))
		}
		p.lines[folded] = p.line
		return
	}
	if message, ok := Removed(folded); ok {
		p.warnings = append(p.warnings, fmt.Sprintf("line %d has no effect: %s", p.line, message))
		return
	}
	if name, ok := unsupportedKeys[folded]; ok {
		p.fail("%s is not supported in this version", name)
		return
	}

	k := findKey(&p.config, folded)
	switch {
	case k == nil && nearestKey(folded) != "":
		p.fail("unknown key %q: did you mean %s?", clip(fields[0]), nearestKey(folded))
		return
	case k == nil:
		p.fail("unknown key %q", clip(fields[0]))
		return
	case p.lines[folded] != 0:
		p.fail("%s is already set on line %d", k.name, p.lines[folded])
		return
	case len(fields) == 1:
		p.fail("%s has no value", k.name)
	case len(fields) > 2 && k.kind != kindZone: // "Asia/Shanghai (CST, +0800)" is one value
		p.fail("%s takes one value, not %d", k.name, len(fields)-1)
	default:
		if err := k.set(value); err != nil {
			p.fail("%s: %w", k.name, err)
		}
	}

	// Record the line even if its value was invalid, so that a second line with this key is reported too.
	p.lines[folded] = p.line
}

// MissingUnits describes each line of a configuration file whose duration or size needs a unit.
// Such a line is valid, so that no host stops because of it.
func MissingUnits(file string) (warnings []string) {
	for i, line := range strings.Split(file, "\n") {
		fields, _ := split(line) // Parse reports the error
		if len(fields) != 2 {
			continue
		}
		if k := findKey(new(Config), strings.ToLower(fields[0])); k != nil && k.lacksUnit(fields[1]) && k.set(fields[1]) == nil {
			warnings = append(warnings, fmt.Sprintf("line %d: %s %s has no unit, and means %s: write that, or the unit that you intend",
				i+1, k.name, fields[1], k.get()))
		}
	}
	return warnings
}

// split splits a line into words and stops at a comment. A word in double quotes may contain white
// space.
func split(line string) ([]string, error) {
	var list []string
	rest := line
	for {
		rest = strings.TrimLeft(rest, " \t\r\f\v")
		if rest == "" || rest[0] == '#' {
			return list, nil
		}
		if rest[0] == '"' {
			word, after, ok := strings.Cut(rest[1:], `"`)
			if !ok {
				return nil, errors.New("unterminated quote")
			}
			list, rest = append(list, word), after
			continue
		}
		n := strings.IndexAny(rest, " \t\r\f\v")
		if n < 0 {
			n = len(rest)
		}
		list, rest = append(list, rest[:n]), rest[n:]
	}
}

// quote adds double quotes to s if split needs them to read it as one word.
func quote(s string) string {
	if strings.ContainsAny(s, " \t\r\f\v") || strings.HasPrefix(s, "#") {
		return `"` + s + `"`
	}
	return s
}

// clip truncates s for use in an error message.
func clip(s string) string {
	const maxLen = 40
	return s[:min(len(s), maxLen)]
}

// nearestKey returns the supported key most similar to folded, an unknown key in lower case. It returns
// the empty string if no key is close enough.
func nearestKey(folded string) string {
	const longest = 64 // more than any key has
	if len(folded) > longest {
		return ""
	}

	best, bestDistance := "", 1+max(2, min(3, len(folded)/3)) // two swapped letters count as two edits
	for _, k := range keysOf(new(Config)) {
		if d := smetrics.WagnerFischer(folded, strings.ToLower(k.name), 1, 1, 1); d < bestDistance {
			best, bestDistance = k.name, d
		}
	}
	return best
}

// Setting is a line of a configuration file.
type Setting struct{ Key, Value string }

// Edit returns the text of a configuration file with settings applied. It preserves all other lines,
// including comments.
//
// If a key is already set, Edit replaces its line. If the key appears only as a comment, as in the
// file that packages install, Edit inserts the setting below that comment. Otherwise it appends the
// setting. An empty value comments out the key's line. Keys are named as in the manual. Edit does
// not validate them or their values; use Parse for that.
func Edit(file string, settings ...Setting) string {
	lines := strings.Split(strings.TrimRight(file, "\n"), "\n")
	for _, s := range settings {
		line := fmt.Sprintf("%-20s %s", s.Key, quote(s.Value))
		at := slices.IndexFunc(lines, func(l string) bool { return isKey(l, s.Key) })
		comment := slices.IndexFunc(lines, func(l string) bool { return isKey(strings.TrimPrefix(l, "# "), s.Key) })
		switch {
		case s.Value == "" && at >= 0:
			lines[at] = "# " + lines[at]
		case s.Value == "":
		case at >= 0:
			lines[at] = line
		case comment >= 0:
			lines = slices.Insert(lines, comment+1, line)
		default:
			lines = append(lines, line)
		}
	}
	return strings.TrimLeft(strings.Join(lines, "\n")+"\n", "\n")
}

// IsSet reports whether a line of a configuration file sets key.
func IsSet(file, key string) bool {
	return slices.ContainsFunc(strings.Split(file, "\n"), func(l string) bool { return isKey(l, key) })
}

// isKey reports whether the first word of line is key, ignoring case.
func isKey(line, key string) bool {
	words := strings.Fields(line)
	return len(words) > 0 && strings.EqualFold(words[0], key)
}
