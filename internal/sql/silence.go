package sql

import (
	"fmt"
	"time"
)

// MaxSilence is ALTER DATABASE db MAX_SILENCE {duration | DEFAULT}. It sets how long the database
// may receive no rows before an alarm is raised.
type MaxSilence struct {
	Database string
	Limit    time.Duration // whole seconds; zero for DEFAULT, which raises no alarm
}

// maxSilence parses the value of the option MAX_SILENCE.
func (p *parser) maxSilence() time.Duration {
	if p.accept("default") {
		return 0
	}
	return p.wholeSeconds("MAX_SILENCE", "DEFAULT")
}

// maxSilenceClause formats the option, with a leading space.
func maxSilenceClause(limit time.Duration) string {
	if limit == 0 {
		return " MAX_SILENCE DEFAULT"
	}
	return fmt.Sprintf(" MAX_SILENCE %ds", limit/time.Second)
}

// String implements Statement.
func (s *MaxSilence) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + maxSilenceClause(s.Limit)
}

// Permissions implements Statement.
func (*MaxSilence) Permissions() []Permission { return superUserOnly }
