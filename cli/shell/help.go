package shell

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements the shell's help command, which searches and formats the topics of
// sql.Grammar.

// helpWidth is the line width of help text, in columns.
const helpWidth = 80

const firstSteps = `Getting started:
  SHOW DATABASES;  USE d;  SHOW TABLES;  DESCRIBE t;
  SHOW DNODES;  SHOW VGROUPS;  SHOW ALARMS;  SHOW FAILOVERS;
A statement may span several lines and ends with a semicolon. Ctrl-C cancels the
running statement or discards the input; Ctrl-D exits. "tnode status" shows the
whole cluster on one screen. End a query with \G to print one field per line.
Tab completes keywords and names. Ctrl-R searches the history for the input.
`

var helpWord = regexp.MustCompile(`\w+`)

// helpArgument reports whether text starts with a help command, and returns the rest of it.
func helpArgument(text string) (about string, ok bool) {
	first, about, _ := strings.Cut(strings.TrimSpace(text), " ")
	return about, commands[strings.ToLower(first)] == cmdHelp
}

// help returns the topics whose names contain all words of about. If there are none, it returns
// the topics whose pages contain them.
func help(about string) string {
	wanted := helpWord.FindAllString(strings.ToUpper(about), -1)
	has := func(text string) bool {
		words := helpWord.FindAllString(text, -1)
		return !slices.ContainsFunc(wanted, func(w string) bool { return !slices.Contains(words, w) })
	}
	var names, named, mentioned []string
	for _, topic := range sql.Grammar {
		names = append(names, strings.ToLower(topic.Name)+",")
		if page := helpPage(topic); has(strings.ToUpper(topic.Name)) || slices.Equal(wanted, []string{"ALL"}) {
			named = append(named, page)
		} else if has(page) { // matches only keywords, which are in upper case
			mentioned = append(mentioned, page)
		}
	}
	topics := "For syntax, options and examples, enter help and one of:\n" + wrap(append(names, "all"))
	switch {
	case len(wanted) == 0:
		return firstSteps + topics
	case len(named) > 0:
		return strings.Join(named, "\n")
	case len(mentioned) > 0:
		return strings.Join(mentioned, "\n")
	}
	return "No matching help topic.\n" + topics
}

func helpPage(topic sql.Topic) string {
	var b strings.Builder
	topic.Syntax = cmp.Or(topic.Syntax, topic.Name)
	fmt.Fprintf(&b, "%s\n\n%s", topic.Syntax, wrap(strings.Fields(topic.Text)))
	if topic.Table != nil {
		b.WriteString("\n")
		table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
		for _, row := range topic.Table() {
			fmt.Fprintln(table, " ", strings.Join(row, "\t"))
		}
		_ = table.Flush() // writes to a strings.Builder cannot fail
	}
	if topic.Examples != nil {
		fmt.Fprintf(&b, "\n  For example:\n    %s;\n", strings.Join(topic.Examples, ";\n    "))
	}
	if topic.Unsupported != nil {
		fmt.Fprintf(&b, "  Not in this version:\n    %s;\n", strings.Join(topic.Unsupported, ";\n    "))
	}
	return b.String()
}

// wrap joins words into indented lines that fit helpWidth.
func wrap(words []string) string {
	lines := []string{" "}
	for _, w := range words {
		if len(lines[len(lines)-1])+1+len(w) >= helpWidth {
			lines = append(lines, " ")
		}
		lines[len(lines)-1] += " " + w
	}
	return strings.Join(lines, "\n") + "\n"
}
