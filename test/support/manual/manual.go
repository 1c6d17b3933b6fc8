// Package manual generates the man page and the shell completion of a program from the same tables
// as its --help.
//
// The output is shipped in the installation packages. A test in each program fails if it is out of
// date.
package manual

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// A Section is a part of a man page that --help lacks, such as the files of a daemon.
type Section struct {
	Title string
	Terms [][2]string // pairs of a term and its description
}

// Page returns the man page of a program, for section 8, in roff format.
func Page(app *cli.App, more ...Section) []byte {
	p := &page{}
	p.line(".TH %s 8", strings.ToUpper(app.Name))
	p.line(".SH NAME\n%s \\- %s", app.Name, escape(app.Usage))
	p.line(".SH SYNOPSIS\n.B %s\n[OPTION]...", app.Name)
	for _, c := range app.VisibleCommands() {
		p.line(".br\n.B %s %s\n%s", app.Name, c.Name, escape(arguments(c)))
	}
	if app.Description != "" {
		p.line(".SH DESCRIPTION\n%s", escape(app.Description))
	}
	p.line(".SH OPTIONS")
	p.flags(append(app.VisibleFlags(), cli.HelpFlag, cli.VersionFlag))
	if len(app.Commands) > 0 {
		p.line(".SH COMMANDS")
	}
	for _, c := range app.VisibleCommands() {
		p.command(app.Name+" "+c.Name, c)
		for _, sub := range c.VisibleCommands() {
			p.command(app.Name+" "+c.Name+" "+sub.Name+" "+escape(sub.ArgsUsage), sub)
		}
	}
	for _, s := range more {
		p.line(".SH %s", strings.ToUpper(s.Title))
		for _, t := range s.Terms {
			p.line(".TP\n.B %s\n%s", escape(t[0]), escape(t[1]))
		}
	}
	return []byte(p.text.String())
}

type page struct{ text strings.Builder }

func (p *page) line(format string, args ...any) { fmt.Fprintf(&p.text, format+"\n", args...) }

func (p *page) command(title string, c *cli.Command) {
	p.line(".SS %s\n%s.", title, escape(c.Usage))
	if c.Description != "" {
		p.line(".PP\n%s", escape(c.Description))
	}
	p.flags(c.VisibleFlags())
}

func (p *page) flags(flags []cli.Flag) {
	for _, f := range flags {
		d, ok := f.(cli.DocGenerationFlag)
		if !ok {
			continue
		}
		value, usage := placeholder(d.GetUsage())
		var names []string
		for _, n := range f.Names() {
			names = append(names, dashed(n))
		}
		term := strings.Join(names, ", ")
		if d.TakesValue() {
			term += " " + value
		}
		p.line(".TP\n.B %s\n%s", escape(term), escape(usage))
		if defaultValue := strings.Trim(d.GetDefaultText(), `"`); d.TakesValue() && defaultValue != "" && !strings.Contains(usage, "default") {
			p.line("(default: %s)", escape(defaultValue))
		}
		if names := d.GetEnvVars(); len(names) > 0 {
			p.line("(or the environment variable %s)", escape(strings.Join(names, ", ")))
		}
	}
}

// placeholder returns the backquoted value name in a flag's usage, and the usage without the quotes.
func placeholder(usage string) (name, rest string) {
	before, after, quoted := strings.Cut(usage, "`")
	name, after, closed := strings.Cut(after, "`")
	if !quoted || !closed {
		return "VALUE", usage
	}
	return name, before + name + after
}

func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

func arguments(c *cli.Command) string {
	text := c.ArgsUsage
	if len(c.Flags) > 0 {
		text = "[OPTION]... " + text
	}
	return strings.TrimSpace(text)
}

// escape quotes s for roff, so that no line is read as a request and no minus becomes a hyphen.
func escape(s string) string {
	s = strings.NewReplacer(`\`, `\e`, `-`, `\-`).Replace(s)
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
			lines[i] = `\&` + line
		}
	}
	return strings.Join(lines, "\n")
}

// Completion returns a bash script that completes the commands and flags of a program. It falls
// back to file names, for example for the value of a flag.
func Completion(app *cli.App) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# bash completion for %s\n_%s() {\n", app.Name, app.Name)
	b.WriteString("\tlocal words cur=${COMP_WORDS[COMP_CWORD]}\n\tcase \" ${COMP_WORDS[*]:1:COMP_CWORD-1} \" in\n")
	offer := func(after string, words []string) {
		anywhere := "*"
		if len(app.Flags) == 0 { // the command must come first, so "pipe start" does not match "start"
			anywhere = ""
		}
		fmt.Fprintf(&b, "\t%s\" %s \"*) words=%q ;;\n", anywhere, after, strings.Join(words, " "))
	}
	var names []string
	for _, c := range app.VisibleCommands() {
		names = append(names, c.Name)
		var verbs []string
		for _, sub := range c.VisibleCommands() {
			verbs = append(verbs, sub.Name)
			offer(c.Name+" "+sub.Name, flagWords(sub.VisibleFlags()))
		}
		offer(c.Name, append(verbs, flagWords(c.VisibleFlags())...))
	}
	all := append(names, flagWords(append(app.VisibleFlags(), cli.VersionFlag))...)
	fmt.Fprintf(&b, "\t*) words=%q ;;\n\tesac\n", strings.Join(all, " "))
	fmt.Fprintf(&b, "\tmapfile -t COMPREPLY < <(compgen -W \"$words\" -- \"$cur\")\n}\ncomplete -o default -F _%s %s\n", app.Name, app.Name)
	return []byte(b.String())
}

func flagWords(flags []cli.Flag) []string {
	var words []string
	for _, f := range append(flags[:len(flags):len(flags)], cli.HelpFlag) {
		words = append(words, dashed(f.Names()[0]))
	}
	return words
}
