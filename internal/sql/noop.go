package sql

// NoOp is a statement of TDengine that needs no action here, such as FLUSH DATABASE. It only checks
// that its object exists.
type NoOp struct {
	Object TableName // a table, a database (Name is empty), or zero
	Tag    string    // if not empty, the table must have this tag
	text   string
}

// noOp returns the statement that has been parsed so far as a NoOp.
func (p *parser) noOp(object TableName) Statement { return &NoOp{Object: object, text: p.src[:p.last]} }

// createIndex parses the rest of CREATE INDEX. Every tag has an index already.
func (p *parser) createIndex() Statement {
	p.accept("if", "not", "exists")
	p.tableName() // of the index
	p.expect("on")
	table := p.tableName()
	p.expectSymbol("(")
	tag := p.columnIdent()
	p.expectSymbol(")")
	return &NoOp{Object: table, Tag: tag, text: p.src[:p.last]}
}

// String implements Statement.
func (s *NoOp) String() string { return s.text }

// Permissions implements Statement.
func (s *NoOp) Permissions() []Permission {
	if s.Object == (TableName{}) {
		return []Permission{{Right: RightNone}}
	}
	return []Permission{s.Object.onDatabase(RightWrite)}
}
