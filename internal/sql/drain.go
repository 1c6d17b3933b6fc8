package sql

import "fmt"

// Drain is ALTER DNODE n {DRAIN | UNDRAIN} or ALTER ARBITRATOR {DRAIN | UNDRAIN}.
type Drain struct {
	Dnode uint32 // zero: the arbitrator
	Undo  bool
}

func (p *parser) drain(dnode uint32) Statement {
	s := &Drain{Dnode: dnode, Undo: p.accept("undrain")}
	if !s.Undo && !p.accept("drain") {
		p.unexpected()
	}
	return s
}

func (s *Drain) String() string {
	verb := when(s.Undo, "UN") + "DRAIN"
	if s.Dnode == 0 {
		return "ALTER ARBITRATOR " + verb
	}
	return fmt.Sprintf("ALTER DNODE %d %s", s.Dnode, verb)
}

// Needs implements Statement.
func (*Drain) Needs() []Need { return super }
