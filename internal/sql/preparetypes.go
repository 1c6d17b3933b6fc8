package sql

import (
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file finds the columns of the placeholders in a statement that changes data. Drivers encode
// each value in the type of its column.

// A comparison follows the tokens of a statement, to find the column in "c < ?", "c BETWEEN ? AND ?"
// and "c IN (?, ?)".
type comparison struct {
	column            string // empty if the next placeholder is not compared with a column
	inList, awaitsAnd bool
}

var comparisonTokens = []string{"=", "==", "<>", "!=", "<", "<=", ">", ">=", "?", "not", "like", "match", "nmatch"}

func (c *comparison) observe(p *parser) {
	isOperator := func(text string) bool { return p.isSymbol(text) || p.is(text) }
	separatesList := p.isSymbol("(") || p.isSymbol(",")
	switch {
	case p.is("in"):
		c.inList = true
	case p.is("between"):
		c.awaitsAnd = true
	case p.is("and") && c.awaitsAnd:
		c.awaitsAnd = false
	case separatesList && c.inList, slices.ContainsFunc(comparisonTokens, isOperator):
	case p.tok.kind == text, p.tok.kind == integer, p.tok.kind == decimal:
	case p.tok.kind == quoted:
		*c = comparison{column: p.tok.text}
	case p.tok.kind == word && !isReserved(fold(p.tok.text)):
		*c = comparison{column: fold(p.tok.text)}
	default:
		*c = comparison{}
	}
}

// A SchemaFunc returns the columns and tags of a table, and the precision of its database.
type SchemaFunc func(TableName) (columns, tags []col.Column, p col.Precision, err error)

// Resolve finds the column or tag of each placeholder, as far as the statement determines it. It adds
// their names to a statement that omits them, so that a later ALTER cannot move a value to another
// column. s must not be used after an error.
func (s *Prepared) Resolve(schemaOf SchemaFunc) error {
	var columns, tags []col.Column
	var known TableName // the table of columns and tags
	edit := textEdit{old: s.src}
	params := s.Params
	for i, c := range s.clauses {
		n := 0
		for n < len(params) && params[n].clause <= i {
			n++
		}
		own := params[:n]
		params = params[n:]

		needsSchema := c.schema.Name != "" && (s.Insert || n > 0)
		if needsSchema && c.schema != known {
			var precision col.Precision
			var err error
			if columns, tags, precision, err = schemaOf(c.schema); err != nil {
				return err
			}
			if known.Name != "" && precision != s.Precision {
				return errPrecisions
			}
			known, s.Precision = c.schema, precision
		}
		if !needsSchema {
			continue
		}

		for j := range own {
			if err := s.resolveParam(&own[j], i, columns, tags); err != nil {
				return err
			}
		}
		edit.insertNames(c.tagsAt, tags)
		edit.insertNames(c.columnsAt, columns)
		if edit.added() > MaxStatement {
			return errBoundTooLong
		}
	}

	// The inserted names have moved the text that follows them.
	for i := range s.Params {
		param := &s.Params[i]
		from := edit.offset(param.from)
		param.from, param.to = from, from+param.to-param.from
	}
	s.src, s.row, s.end = edit.text(), edit.offset(s.row), edit.offset(s.end)
	return nil
}

// ResolveFor is like Resolve for "INSERT INTO ? VALUES", whose table is known only once name is bound.
// It returns a resolved copy of s, or s itself if it has another form.
func (s *Prepared) ResolveFor(name string, schemaOf SchemaFunc) (*Prepared, error) {
	if !s.oneTable || s.clauses[0].schema.Name != "" {
		return s, nil
	}
	table, err := s.boundTable(&s.Params[0], name)
	if err != nil {
		return nil, err
	}
	resolved := *s
	resolved.Params, resolved.clauses = slices.Clone(s.Params), []clause{{schema: table}}
	return &resolved, resolved.Resolve(schemaOf)
}

// resolveParam completes param from the columns and tags of a clause.
func (s *Prepared) resolveParam(param *Param, clause int, columns, tags []col.Column) error {
	if param.clause != clause {
		return nil
	}
	if param.Name == tbnameColumn.Name {
		param.Column = tbnameColumn
		return nil
	}

	list := columns
	if param.isTag || indexOf(tags, param.Name) >= 0 {
		list = tags
		if s.oneTable {
			param.Kind = ParamTag
		}
	}

	at := param.position
	if param.Name != "" {
		at = indexOf(list, param.Name)
	}
	switch {
	case at >= len(list):
		return errorf(errcode.ColumnCount, "Illegal number of columns: too many values for %s", s.clauses[clause].schema)
	case at >= 0:
		param.Column = list[at]
	case param.position >= 0:
		return errorf(errcode.ColumnName, "Invalid column name: %s", param.Name)
	case param.Name == "_c0", param.Name == "_rowts":
		param.Column = columns[0]
	}
	return nil
}

// A textEdit inserts lists of names into a statement, at increasing offsets.
type textEdit struct {
	old    string
	new    []byte // the result, up to the last list
	copied int    // the bytes of old that new contains
	at     []int  // the offset in old of each list
	shift  []int  // the total length of the lists up to each
}

// insertNames inserts the names of columns at an offset, unless that is zero.
func (e *textEdit) insertNames(at int, columns []col.Column) {
	if at == 0 || len(columns) == 0 {
		return
	}
	e.new, e.copied = append(e.new, e.old[e.copied:at]...), at
	separator := byte('(')
	for _, c := range columns {
		e.new = (&Ref{Name: c.Name}).print(append(e.new, separator))
		separator = ','
	}
	e.new = append(e.new, ") "...)
	e.at, e.shift = append(e.at, at), append(e.shift, e.added())
}

func (e *textEdit) added() int { return len(e.new) - e.copied }

// offset converts an offset in the old text to one in the new text.
func (e *textEdit) offset(old int) int {
	if earlier, _ := slices.BinarySearch(e.at, old); earlier > 0 {
		return old + e.shift[earlier-1]
	}
	return old
}

func (e *textEdit) text() string { return string(e.new) + e.old[e.copied:] }

// Typed reports whether Resolve has found the type of every placeholder.
func (s *Prepared) Typed() bool {
	return !slices.ContainsFunc(s.Params, func(p Param) bool { return p.Type == col.TypeNull })
}
