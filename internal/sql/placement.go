package sql

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file holds the statements about sites and the roles of dnodes. All of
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
)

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

// String implements Statement.
func (s *AlterPrimarySite) String() string {
	return "ALTER CLUSTER PRIMARY SITE " + col.Quote(s.Site)
}

// String implements Statement.
func (s *Switchover) String() string { return "ALTER CLUSTER SWITCHOVER TO " + col.Quote(s.To) }

// String implements Statement.
func (s *AlterPlacement) String() string { return "ALTER CLUSTER PLACEMENT " + col.Quote(s.JSON) }

// String implements Statement.
func (s *AlterRole) String() string {
	return fmt.Sprintf("ALTER DNODE %d ROLE %s", s.Dnode, strings.ToUpper(cmp.Or(s.Role, "default")))
}

// String implements Statement.
func (s *DrainSite) String() string {
	return "ALTER SITE " + col.Quote(s.Site) + " " + when(s.Undo, "UN") + "DRAIN"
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
