package sql

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses the form of INSERT in which each row names its child table:
//
//	INSERT INTO st (tbname, site, ts, v) VALUES ('t1', 'quay', NOW, 1) ('t2', 'mill', NOW, 2)
//
// Each run of rows with the same tbname becomes one Target with a USING clause, so the caller
// applies the same permissions and limits as for INSERT INTO t1 USING st (site) TAGS ('quay').
// The tag values come from the first row of the run.
//
// A value group is read twice. scanGroup finds the table, which needs no schema. readChild then
// parses the values with the schema of that table.

// superClause is the state of one such clause.
type superClause struct {
	names  []string // the column list as written
	nameAt int      // index of tbname in names
	using  Using

	// split sets these fields.
	tags              []col.Column // all tags of the super table
	columns           []string     // names without tbname and tags
	tagsAt, columnsAt []int        // indexes in names

	// These fields describe the group that was scanned last.
	pending bool   // its values have not been read yet
	row     int    // its 1-based number
	child   string // its tbname
	offsets []int  // the start of each value in the statement
}

// superClause returns nil unless the header t has tbname among its columns. Otherwise it scans the
// first group. The current token must be VALUES.
func (p *parser) superClause(t *Target) *superClause {
	nameAt := slices.Index(t.Columns, "tbname")
	if nameAt < 0 || t.Using != nil {
		return nil
	}
	c := &superClause{names: t.Columns, nameAt: nameAt, using: Using{Table: t.Table}}
	p.advance()
	c.scanGroup(p)
	return c
}

// nextChild makes the table of the pending group the target.
func (s *Insert) nextChild() bool {
	c := s.super
	s.target = Target{Table: TableName{Database: c.using.Table.Database, Name: c.child}, Using: &c.using}
	s.unread = s.p.err == nil
	return s.unread
}

// SetTags supplies the tags of the current table. It must precede Read, because a column list with
// tbname mixes tags and columns. The tag values of such a target are valid only after Read.
func (s *Insert) SetTags(tags []col.Column) {
	if s.super != nil {
		s.target.Columns = s.super.split(tags)
	}
}

// split separates the names of tags from the names of columns, and returns the latter.
func (c *superClause) split(tags []col.Column) []string {
	if slices.Equal(tags, c.tags) {
		return c.columns
	}
	c.tags, c.columns, c.tagsAt, c.columnsAt, c.using.Tags = tags, nil, nil, nil, nil
	for i, name := range c.names {
		if indexOf(tags, name) >= 0 {
			c.using.Tags, c.tagsAt = append(c.using.Tags, name), append(c.tagsAt, i)
		} else if i != c.nameAt {
			c.columns, c.columnsAt = append(c.columns, name), append(c.columnsAt, i)
		}
	}
	// USING without tag names needs a value for every tag.
	c.using.Values = slices.Repeat([]Expr{&Literal{}}, cmp.Or(len(c.tagsAt), len(tags)))
	return c.columns
}

// scanGroup consumes one value group, and records its table and the offsets of its values.
func (c *superClause) scanGroup(p *parser) {
	c.pending, c.row, c.offsets = true, c.row+1, c.offsets[:0]
	p.expectSymbol("(")
	for more := true; more && len(c.offsets) <= len(c.names); more = p.acceptSymbol(",") {
		c.offsets = append(c.offsets, p.tok.pos)
		if len(c.offsets)-1 == c.nameAt {
			c.child = p.stringLit()
			p.check(extendedName.check(c.child))
		} else {
			p.skipValue()
		}
	}
	if len(c.offsets) <= len(c.names) {
		p.expectSymbol(")")
	}
	if len(c.offsets) != len(c.names) {
		p.fail(errorf(errcode.ColumnCount, "Illegal number of columns: row %d must have %d values", c.row, len(c.names)))
	}
}

// skipValue advances to the comma or parenthesis that ends the current value.
func (p *parser) skipValue() {
	for depth := 0; p.tok.kind != end && p.tok.kind != illegal; p.advance() {
		switch {
		case depth == 0 && (p.isSymbol(",") || p.isSymbol(")")):
			return
		case p.isSymbol("("):
			depth++
		case p.isSymbol(")"):
			depth--
		}
	}
}

// readChild parses the pending group and the following groups of the same table.
func (c *superClause) readChild(r reader) {
	p := r.p
	if len(c.columns) == 0 {
		p.fail(errorf(errcode.ColumnName, "Invalid column name: the timestamp must be among the columns"))
	}
	r.first -= c.row - 1 // errors count rows from the start of the clause
	c.readTags(p)
	for child := c.child; p.err == nil && c.pending && c.child == child; {
		c.readColumns(&r)
		p.acceptSymbol(",")
		c.pending = p.isSymbol("(")
		if c.pending {
			c.scanGroup(p)
		}
	}
}

// readTags parses the tag values of the pending group into c.using.
func (c *superClause) readTags(p *parser) {
	defer p.reset(p.mark())
	for i, at := range c.tagsAt {
		p.pos = c.offsets[at]
		p.advance()
		c.using.Values[i] = p.expr()
		if !p.isSymbol(",") {
			p.expectSymbol(")")
		}
	}
}

// readColumns appends the column values of the pending group to the rows of r.
func (c *superClause) readColumns(r *reader) {
	defer r.p.reset(r.p.mark())
	for i, at := range c.columnsAt {
		dst := r.plan[i]
		dst.delim = ','
		if at == len(c.names)-1 {
			dst.delim = ')'
		}
		if r.parseValue(&dst, c.offsets[at]) < 0 {
			return
		}
	}
}
