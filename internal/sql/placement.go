package sql

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the statements about sites, the roles of dnodes and the option DEGRADE. All of
// them require a super user. Site names are folded to lower case, as labels are. The three ALTER
// CLUSTER statements are parsed with the other forms of ALTER CLUSTER, and the rest are parsed here.

type (
	// AlterPrimarySite is ALTER CLUSTER PRIMARY SITE 'site'. An empty Site means none.
	AlterPrimarySite struct{ Site string }

	// Switchover is ALTER CLUSTER SWITCHOVER TO 'site'.
	Switchover struct{ To string }

	// AlterPlacement is ALTER CLUSTER PLACEMENT 'json'.
	AlterPlacement struct{ JSON string }

	// AlterRole is ALTER DNODE id ROLE {VOTER | FOLLOWER | LEARNER | DEFAULT}.
	AlterRole struct {
		Dnode uint32
		Role  string // in lower case; empty for DEFAULT
	}

	// DrainSite is ALTER SITE 'site' {DRAIN | UNDRAIN}.
	DrainSite struct {
		Site string
		Undo bool
	}

	// Degrade is ALTER DATABASE db DEGRADE {NEVER | DEFAULT | duration}. It sets how long writes are
	// refused before they are acknowledged with one copy. DEFAULT never refuses them.
	Degrade struct {
		Database string
		After    time.Duration // whole seconds; zero for DEFAULT, or DegradeNever
	}
)

// DegradeNever is the value of Degrade.After for NEVER.
const DegradeNever time.Duration = math.MaxInt64

// alterRole parses the rest of ALTER DNODE id ROLE.
func (p *parser) alterRole(dnode uint32) Statement {
	for _, role := range []string{"voter", "follower", "learner"} {
		if p.accept(role) {
			return &AlterRole{Dnode: dnode, Role: role}
		}
	}
	p.expect("default")
	return &AlterRole{Dnode: dnode}
}

// alterSite parses the rest of ALTER SITE.
func (p *parser) alterSite() Statement {
	s := &DrainSite{Site: fold(p.utf8Lit()), Undo: p.accept("undrain")}
	if !s.Undo {
		p.expect("drain")
	}
	return s
}

// degrade parses the value of the option DEGRADE.
func (p *parser) degrade(database string) *Degrade {
	s := &Degrade{Database: database}
	switch {
	case p.accept("default"):
	case p.accept("never"):
		s.After = DegradeNever
	default:
		s.After = p.wholeSeconds("DEGRADE", "NEVER, DEFAULT")
	}
	return s
}

// wholeSeconds parses a positive duration. An error names the option, and the keywords that it also accepts.
func (p *parser) wholeSeconds(option, keywords string) time.Duration {
	d := p.duration()
	length, _ := d.Fixed() // zero for months and years
	valid := length >= time.Second && length%time.Second == 0
	if !valid && p.err == nil {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: %s %s, want %s or whole seconds, such as 15s", option, d, keywords))
	}
	return length
}

// String implements Statement.
func (s *AlterPrimarySite) String() string {
	return "ALTER CLUSTER PRIMARY SITE " + quoteString(s.Site)
}

// String implements Statement.
func (s *Switchover) String() string { return "ALTER CLUSTER SWITCHOVER TO " + quoteString(s.To) }

// String implements Statement.
func (s *AlterPlacement) String() string { return "ALTER CLUSTER PLACEMENT " + quoteString(s.JSON) }

// String implements Statement.
func (s *AlterRole) String() string {
	return fmt.Sprintf("ALTER DNODE %d ROLE %s", s.Dnode, strings.ToUpper(cmp.Or(s.Role, "default")))
}

// String implements Statement.
func (s *DrainSite) String() string {
	return "ALTER SITE " + quoteString(s.Site) + " " + when(s.Undo, "UN") + "DRAIN"
}

// String implements Statement.
func (s *Degrade) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " DEGRADE " + FormatDegrade(s.After)
}

// FormatDegrade formats the value of the option DEGRADE.
func FormatDegrade(after time.Duration) string {
	switch after {
	case 0:
		return "DEFAULT"
	case DegradeNever:
		return "NEVER"
	}
	return fmt.Sprintf("%ds", after/time.Second)
}

// Permissions implements Statement.
func (*AlterPrimarySite) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*Switchover) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterPlacement) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterRole) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DrainSite) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*Degrade) Permissions() []Permission { return superUserOnly }
