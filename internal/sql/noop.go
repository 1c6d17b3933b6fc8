package sql

// NoOp is a statement of TDengine that needs no action here, such as FLUSH DATABASE. It only checks
// that its object exists.
type NoOp struct {
	Object TableName // a table, a database (Name is empty), or zero
	text   string
}

// noOp returns the statement that has been parsed so far as a NoOp.
func (p *parser) noOp(object TableName) Statement { return &NoOp{Object: object, text: p.src[:p.last]} }

// String implements Statement.
func (s *NoOp) String() string { return s.text }

// Permissions implements Statement.
func (s *NoOp) Permissions() []Permission {
	if s.Object == (TableName{}) {
		return []Permission{{Right: RightNone}}
	}
	return []Permission{s.Object.onDatabase(RightWrite)}
}
