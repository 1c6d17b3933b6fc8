package sql

import "strings"

// ExtendStables is a list of statements that create super tables, or add and widen their columns and
// tags. It is internal: Parse does not accept it.
type ExtendStables struct {
	Steps []Statement // each a *CreateTable or an *AlterTable, sorted by table
}

// String returns one step on each line. A name cannot contain a newline.
func (s *ExtendStables) String() string {
	lines := make([]string, len(s.Steps))
	for i, step := range s.Steps {
		lines[i] = step.String()
	}
	return strings.Join(lines, "\n")
}

// Permissions implements Statement.
func (s *ExtendStables) Permissions() (needs []Permission) {
	for _, step := range s.Steps {
		needs = append(needs, step.Permissions()...)
	}
	return needs
}

// ParseExtendStables parses the output of ExtendStables.String.
func ParseExtendStables(text string) (*ExtendStables, error) {
	s := &ExtendStables{}
	for line := range strings.Lines(text) {
		step, err := Parse(line)
		if err != nil {
			return nil, err
		}
		s.Steps = append(s.Steps, step)
	}
	return s, nil
}
