package stability

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// These match the parts of an entry in the output of --help.
var (
	helpEntry    = regexp.MustCompile(`^   (\S.*?)(?:  |\n)`) // the names, without their description
	helpFlag     = regexp.MustCompile(`(?:^| )(--?[\w-]+)( [^-\[ ])?`)
	helpVariable = regexp.MustCompile(`\[\$(\w+)\]`)
)

// commands returns the commands of both programs, with their flags and environment variables.
func commands(t *testing.T) []string {
	isExcluded := exclusions(t)
	var names []string
	for queue := []string{"tnode", "tarbitrator"}; len(queue) > 0; queue = queue[1:] {
		command := queue[0]
		if isExcluded(command) {
			continue
		}
		names = append(names, command)

		subcommands, options := readHelp(t, command)
		for _, sub := range subcommands {
			queue = append(queue, command+" "+sub)
		}
		for _, option := range options {
			names = append(names, command+" "+option)
		}
	}
	return names
}

// readHelp returns what --help lists for a command. An option is a flag, followed by VALUE if it takes one, or a variable.
func readHelp(t *testing.T, command string) (subcommands, options []string) {
	words := strings.Fields(command + " --help")
	code, help := programs.Run(t, "", words[0], words[1:]...)
	if code != 0 {
		t.Fatalf("%s --help: exit code %d: %s", command, code, help)
	}

	heading := ""
	for line := range strings.Lines(help) {
		if !strings.HasPrefix(line, " ") {
			heading = strings.TrimSpace(line)
		}
		entry := helpEntry.FindStringSubmatch(line)
		switch {
		case entry == nil:
		case strings.HasSuffix(heading, "OPTIONS:"):
			for _, m := range helpFlag.FindAllStringSubmatch(entry[1], -1) {
				if takesValue := m[2] != ""; takesValue {
					m[1] += " VALUE"
				}
				options = append(options, m[1])
			}
			for _, m := range helpVariable.FindAllStringSubmatch(line, -1) {
				options = append(options, "$"+m[1])
			}
		case heading == "COMMANDS:", command == "tnode": // tnode groups its commands under several headings
			if names := strings.Split(entry[1], ", "); names[0] != "help" { // the library adds that one
				subcommands = append(subcommands, names...)
			}
		}
	}
	return subcommands, options
}

// exitCodes returns the exit codes of some mistakes.
func exitCodes(t *testing.T) (names []string) {
	closedPort := strconv.Itoa(programs.FreePort(t))
	for _, command := range []string{
		"tnode --unknown",
		"tnode backup verify /nonexistent",
		"tnode status --host 127.0.0.1 --port CLOSED",
		"tnode status --check --host 127.0.0.1 --port CLOSED",
		"tarbitrator --unknown",
		"tarbitrator status --http 127.0.0.1:CLOSED",
	} {
		words := strings.Fields(strings.ReplaceAll(command, "CLOSED", closedPort))
		code, _ := programs.Run(t, "", words[0], words[1:]...)
		names = append(names, fmt.Sprintf("%s: %d", command, code))
	}
	return names
}
