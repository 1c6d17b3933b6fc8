package sql

import (
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the statements that control the placement of replicas and leaders, and those that
// drain a machine for maintenance. Each has its type, parser, String method and permissions here.
// All of them require a super user.

// Balance is BALANCE VGROUP [LEADER [ON vgroup | DATABASE db]].
type Balance struct {
	Leader   bool
	Vgroup   uint32 // zero means all vgroups
	Database string // empty means all databases
}

// Redistribute is REDISTRIBUTE VGROUP vgroup DNODE id [DNODE id ...].
type Redistribute struct {
	Vgroup uint32
	Dnodes []uint32
}

// KillTransaction is KILL TRANSACTION id.
type KillTransaction struct{ ID uint64 }

// ResumeTransaction is RESUME TRANSACTION id.
type ResumeTransaction struct{ ID uint64 }

// AlterLabels is ALTER DNODE id LABELS 'text'.
type AlterLabels struct {
	Dnode  uint32
	Labels string
}

// balance parses the rest of a BALANCE statement.
func (p *parser) balance() Statement {
	p.expect("vgroup")
	s := &Balance{Leader: p.accept("leader")}
	switch {
	case !s.Leader:
	case p.accept("database"):
		s.Database = p.ident(MaxDatabaseName)
	case p.accept("on"):
		s.Vgroup = p.id()
		if s.Vgroup == 0 && p.err == nil {
			p.fail(errorf(errcode.OutOfRange, "Value out of range: there is no vgroup 0"))
		}
	}
	return s
}

// redistribute parses the rest of a REDISTRIBUTE statement.
func (p *parser) redistribute() Statement {
	p.expect("vgroup")
	s := &Redistribute{Vgroup: p.id()}
	p.expect("dnode")
	for more := true; more; more = p.accept("dnode") {
		s.Dnodes = append(s.Dnodes, p.id())
	}
	return s
}

func (p *parser) killTransaction() Statement { return &KillTransaction{ID: p.uint(math.MaxInt64)} }

func (p *parser) resumeTransaction() Statement { return &ResumeTransaction{ID: p.uint(math.MaxInt64)} }

// alterDnode parses the rest of ALTER DNODE.
func (p *parser) alterDnode() Statement {
	n := p.id()
	if p.accept("labels") {
		return &AlterLabels{Dnode: n, Labels: p.utf8Lit()}
	}
	if p.accept("role") {
		return p.alterRole(n)
	}
	if p.is("drain") || p.is("undrain") {
		if n == 0 {
			p.fail(errorf(errcode.OutOfRange, "Value out of range: dnodes are numbered from 1; for the arbitrator, run ALTER ARBITRATOR"))
		}
		return p.drain(n)
	}
	if p.err == nil {
		p.fail(errorf(errcode.NotSupported, "ALTER DNODE of anything but LABELS, ROLE, DRAIN and UNDRAIN is not supported in this version"))
	}
	return nil
}

// String implements Statement.
func (s *Balance) String() string {
	text := "BALANCE VGROUP" + when(s.Leader, " LEADER") + when(s.Vgroup != 0, fmt.Sprint(" ON ", s.Vgroup))
	if s.Database != "" {
		text += " DATABASE " + quoteName(s.Database)
	}
	return text
}

// String implements Statement.
func (s *Redistribute) String() string {
	text := fmt.Append(nil, "REDISTRIBUTE VGROUP ", s.Vgroup)
	for _, n := range s.Dnodes {
		text = fmt.Append(text, " DNODE ", n)
	}
	return string(text)
}

// String implements Statement.
func (s *KillTransaction) String() string { return fmt.Sprint("KILL TRANSACTION ", s.ID) }

// String implements Statement.
func (s *ResumeTransaction) String() string { return fmt.Sprint("RESUME TRANSACTION ", s.ID) }

// String implements Statement.
func (s *AlterLabels) String() string {
	return fmt.Sprintf("ALTER DNODE %d LABELS %s", s.Dnode, col.Quote(s.Labels))
}

// Permissions implements Statement.
func (*Balance) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*Redistribute) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*KillTransaction) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*ResumeTransaction) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterLabels) Permissions() []Permission { return superUserOnly }

// Drain is ALTER DNODE n {DRAIN | UNDRAIN} or ALTER ARBITRATOR {DRAIN | UNDRAIN}.
type Drain struct {
	Dnode uint32 // zero means the arbitrator
	Undo  bool
}

func (p *parser) drain(dnode uint32) Statement {
	s := &Drain{Dnode: dnode, Undo: p.accept("undrain")}
	if !s.Undo && !p.accept("drain") {
		p.unexpected()
	}
	return s
}

// String implements Statement.
func (s *Drain) String() string {
	verb := when(s.Undo, "UN") + "DRAIN"
	if s.Dnode == 0 {
		return "ALTER ARBITRATOR " + verb
	}
	return fmt.Sprintf("ALTER DNODE %d %s", s.Dnode, verb)
}

// Permissions implements Statement.
func (*Drain) Permissions() []Permission { return superUserOnly }
