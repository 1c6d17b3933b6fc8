// Package doctor looks for what is wrong with a machine before a cluster has to suffer from
// it: names, ports, the way to the others, clock and disk.
//
// It changes nothing. To measure a disk it writes a small file and removes it.
package doctor

import (
	"fmt"
	"io"

	"github.com/tarbitrator/tarbitrator/internal/cli/screen"
)

// Level is how bad a finding is. It is an exit code as monitoring programs read it.
type Level int

// The levels, the best first.
const (
	Fine Level = iota
	Warning
	Critical
)

func (l Level) String() string { return [...]string{"ok", "warning", "critical"}[l] }

// MarshalText writes a level as a word.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// Finding is what came of one check.
type Finding struct {
	Check string `json:"check"` // what was looked at: names, ports, arbitrator, clock, disk, ...
	Level Level  `json:"level"`
	What  string `json:"what"`
	Next  string `json:"next,omitempty"` // what mends it
}

func fine(check, format string, args ...any) Finding {
	return Finding{Check: check, What: fmt.Sprintf(format, args...)}
}

func warning(check, next, format string, args ...any) Finding {
	return Finding{check, Warning, fmt.Sprintf(format, args...), next}
}

func critical(check, next, format string, args ...any) Finding {
	return Finding{check, Critical, fmt.Sprintf(format, args...), next}
}

// Worst is the level of the worst finding.
func Worst(list []Finding) Level {
	worst := Fine
	for _, f := range list {
		worst = max(worst, f.Level)
	}
	return worst
}

// Print writes findings as text, or as JSON for programs.
func Print(out io.Writer, list []Finding, asJSON bool) error {
	if asJSON {
		return screen.JSON(out, list)
	}
	var p screen.Page
	for _, f := range list {
		p.Wrapped(fmt.Sprintf("%-11s %-9s ", f.Check, f.Level), f.What)
		if f.Next != "" {
			p.Wrapped(fmt.Sprintf("%-11s %-9s ", "", "next:"), f.Next)
		}
	}
	_, err := io.WriteString(out, p.String())
	return err
}
