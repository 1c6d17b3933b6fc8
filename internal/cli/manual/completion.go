package manual

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
)

// Completion is what bash needs to complete the commands and flags of a program; files
// are completed where a flag wants a value.
func Completion(app *cli.App) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# bash completion for %s\n_%s() {\n", app.Name, app.Name)
	b.WriteString("\tlocal words cur=${COMP_WORDS[COMP_CWORD]}\n\tcase \" ${COMP_WORDS[*]:1:COMP_CWORD-1} \" in\n")
	offer := func(after string, words []string) {
		anywhere := "*"
		if len(app.Flags) == 0 { // so the command comes first, and "replica start" is not "start"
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
