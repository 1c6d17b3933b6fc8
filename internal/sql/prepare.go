package sql

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file finds the placeholders (?) of a prepared statement, and replaces them with values. The
// result is an ordinary statement, with the same rights, conversions and limits as any other.
//
// Invariant: a value becomes exactly one constant or one table name. A placeholder is accepted only
// where an operand begins, so a minus sign cannot become a subtraction, or a string an alias.

// ParamKind is the role of a placeholder. The numbers match TDengine's.
type ParamKind uint8

// The kinds of placeholders.
const (
	ParamColumn ParamKind = 1 // also every placeholder outside INSERT ... VALUES
	ParamTag    ParamKind = 2
	ParamTable  ParamKind = 4
)

// MaxParams limits the placeholders of a statement.
const MaxParams = 1 << 14

// A Param is one placeholder.
type Param struct {
	Column // the column or tag that receives the value, once Resolve has found it
	Kind   ParamKind

	from, to int // the text that the value replaces
	position int // in its list of tag values or column values
}

// Prepared is a statement with placeholders. It consists of a head and, if it is an INSERT, a row.
// Both can be repeated to make a batch:
//
//	INSERT INTO ? USING st TAGS (?) VALUES (?, ?)
//	            └───────── head ─────────┘ └ row ┘
type Prepared struct {
	Params []Param
	Insert bool      // the statement is INSERT ... VALUES
	Schema TableName // the table whose columns an INSERT uses; Name is empty if only a value names it

	src            string
	evaluates      bool   // the statement is a query or a DELETE, in which a value may be any expression
	head, row, end int    // offsets in src
	database       string // of a table that a value names

	// The offsets in src at which an INSERT omits its list of tags or columns; zero if it does not.
	tagsAt, columnsAt int
}

// ParsePrepared finds the placeholders of a statement. Most syntax errors are detected only later,
// when the statement is parsed with its values.
func ParsePrepared(statement string) (*Prepared, error) {
	if len(statement) > MaxStatement {
		return nil, errBoundTooLong
	}
	p := newParser(statement)
	s := &Prepared{src: statement, row: len(statement), end: len(statement)}
	if s.Insert = p.accept("insert", "into") && !p.beforeInsertSelect(); s.Insert {
		s.scanInsert(&p)
	} else {
		s.scanQuery(&p)
	}
	return s, p.err
}

var (
	errBoundTooLong = errorf(errcode.TooLong, "SQL statement too long: at most %d bytes, including bound values", MaxStatement)
	errPlaceholder  = errorf(errcode.Syntax, "syntax error: a placeholder can only stand for a value, or for the table of an INSERT")
	errManyTables   = Unsupported("a prepared INSERT that names several tables")
)

// add consumes the current token, which is the placeholder of param.
func (s *Prepared) add(p *parser, param Param) {
	param.to = p.pos
	if s.Params = append(s.Params, param); len(s.Params) > MaxParams {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: more than %d placeholders", MaxParams))
	}
	p.advance()
}

// beforeOperand lists the keywords that a placeholder may follow.
var beforeOperand = []string{
	"select", "where", "having", "on", "and", "or", "not", "between", "like", "match", "nmatch", "regexp", "contains",
	"case", "when", "then", "else", "limit", "offset", "slimit", "soffset",
}

func (s *Prepared) scanQuery(p *parser) {
	// keyDepth is the depth of parentheses within a BY list, and negative outside. A key must not be a
	// placeholder, because an integer there would select a column.
	keyDepth, beginsKey, allowed := -1, false, false
	for p.tok.kind != end {
		s.evaluates = s.evaluates || p.is("select") || p.is("where")
		switch {
		case p.isSymbol("?"):
			if !allowed {
				p.fail(errPlaceholder)
			}
			s.add(p, Param{Kind: ParamColumn, from: p.tok.pos})
			allowed = false
			continue
		case p.is("by"):
			keyDepth = 0
		case p.is("select"), p.is("limit"), p.is("slimit"):
			keyDepth = -1
		case p.isSymbol("(") && keyDepth >= 0:
			keyDepth++
		case p.isSymbol(")"):
			keyDepth--
		}
		beginsKey = p.is("by") || keyDepth == 0 && p.isSymbol(",") || beginsKey && p.isSymbol("(")
		opensOperand := p.tok.kind == symbol && !p.isSymbol(")") && !p.isSymbol(".")
		allowed = opensOperand && !beginsKey || slices.ContainsFunc(beforeOperand, p.is)
		p.advance()
	}
}

func (s *Prepared) scanInsert(p *parser) {
	s.scanTable(p)
	var columns, tags []string
	for p.err == nil && !p.is("values") {
		if p.isSymbol("(") {
			columns = p.idents(maxColumnName)
			continue
		}
		p.expect("using")
		s.Schema = p.tableName()
		s.database = cmp.Or(s.database, s.Schema.Database)
		if p.isSymbol("(") {
			tags = p.idents(maxColumnName)
		} else {
			s.tagsAt = p.tok.pos
		}
		p.expect("tags")
		s.scanValues(p, ParamTag, tags)
		p.tableOptions()
	}
	if columns == nil {
		s.columnsAt = p.tok.pos
	}
	p.expect("values")
	s.Schema.Database, s.row = s.database, p.last
	s.scanValues(p, ParamColumn, columns)
	for p.acceptSymbol(","); p.isSymbol("("); p.acceptSymbol(",") {
		s.scanValues(p, ParamColumn, columns)
	}
	s.end = p.last
	if p.tok.isName() || p.isSymbol("?") || s.Count(ParamTable) > 1 {
		p.fail(errManyTables)
	}
	p.finish()
}

// scanTable consumes [db.]name or [db.]?.
func (s *Prepared) scanTable(p *parser) {
	s.head = p.tok.pos
	if p.beforeDot() {
		s.database = p.ident(MaxDatabaseName)
		p.advance()
	}
	if p.isSymbol("?") {
		s.add(p, Param{Column: tbnameColumn, Kind: ParamTable, from: s.head})
	} else {
		s.Schema.Name = p.ident(maxTableName)
	}
}

var tbnameColumn = Column{Name: "tbname", Type: TypeVarchar, Length: maxTableName}

// scanValues consumes a list of values and placeholders. names is empty if the statement lists none.
func (s *Prepared) scanValues(p *parser, kind ParamKind, names []string) {
	p.expectSymbol("(")
	for i := 0; i == 0 || p.acceptSymbol(","); i++ {
		if p.isSymbol("?") {
			param := Param{Kind: kind, from: p.tok.pos, position: i}
			if i < len(names) {
				param.Name = names[i]
			}
			if param.Name == tbnameColumn.Name {
				param.Column, param.Kind = tbnameColumn, ParamTable
			}
			s.add(p, param)
		}
		p.skipValue()
	}
	p.expectSymbol(")")
}

// Count returns the number of placeholders of a kind.
func (s *Prepared) Count(kind ParamKind) (n int) {
	for i := range s.Params {
		if s.Params[i].Kind == kind {
			n++
		}
	}
	return n
}

// Resolve completes the Params of an INSERT from the columns and tags of s.Schema. It adds their
// names to a statement that omits them, so that a later ALTER cannot move a value to another column.
func (s *Prepared) Resolve(columns, tags []Column) error {
	for i := range s.Params {
		param, list := &s.Params[i], columns
		if param.Kind == ParamTable {
			continue
		}
		if param.Kind == ParamTag || indexOf(tags, param.Name) >= 0 {
			param.Kind, list = ParamTag, tags
		}
		at := param.position
		if param.Name != "" {
			at = indexOf(list, param.Name)
		}
		switch {
		case at < 0:
			return errorf(errcode.ColumnName, "Invalid column name: %s", param.Name)
		case at >= len(list):
			return errorf(errcode.ColumnCount, "Illegal number of columns: too many values for %s", s.Schema)
		}
		param.Column = list[at]
	}
	s.insertNames(s.columnsAt, columns) // the later offset first
	s.insertNames(s.tagsAt, tags)
	s.columnsAt, s.tagsAt = 0, 0
	return nil
}

// insertNames inserts a list of names into the head at the given offset, unless that is zero.
func (s *Prepared) insertNames(at int, columns []Column) {
	if at == 0 || len(columns) == 0 {
		return
	}
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = (&Ref{Name: c.Name}).String()
	}
	list := "(" + strings.Join(names, ",") + ") "
	s.src, s.row, s.end = s.src[:at]+list+s.src[at:], s.row+len(list), s.end+len(list)
	for i := range s.Params {
		if param := &s.Params[i]; param.from >= at {
			param.from, param.to = param.from+len(list), param.to+len(list)
		}
	}
}

// Len returns the length of the statement in bytes.
func (s *Prepared) Len() int { return len(s.src) }

// AppendHead appends the head to dst, and begins the statement if dst is empty. values has an element
// for each of Params.
func (s *Prepared) AppendHead(dst []byte, values []Value) ([]byte, error) {
	if s.Insert && len(dst) == 0 {
		dst = append(dst, "INSERT INTO "...)
	}
	return s.appendBound(dst, s.head, s.row, values)
}

// AppendRow is like AppendHead for the row.
func (s *Prepared) AppendRow(dst []byte, values []Value) ([]byte, error) {
	return s.appendBound(dst, s.row, s.end, values)
}

// appendBound appends src[from:to] with values in place of its placeholders.
func (s *Prepared) appendBound(dst []byte, from, to int, values []Value) ([]byte, error) {
	for i := range s.Params {
		param := &s.Params[i]
		if param.from < from || param.to > to {
			continue
		}
		dst, from = append(dst, s.src[from:param.from]...), param.to
		if len(dst)+len(values[i].Text) > MaxStatement {
			return nil, errBoundTooLong
		}
		if param.from == s.head { // the table after INTO
			table, err := s.boundTable(values[i].Text)
			if err != nil {
				return nil, err
			}
			dst = append(dst, table.String()...)
		} else {
			dst = s.appendValue(append(dst, ' '), values[i], param.Type)
		}
		// Spaces keep the value apart from adjacent tokens. The fast path of INSERT allows none before a delimiter.
		if from < to && s.src[from] != ',' && s.src[from] != ')' {
			dst = append(dst, ' ')
		}
	}
	return append(dst, s.src[from:to]...), nil
}

// boundTable parses a table name that was bound to a placeholder.
func (s *Prepared) boundTable(name string) (TableName, error) {
	p := newParser(name)
	t := p.tableName()
	t.Database = cmp.Or(t.Database, s.database)
	if p.err != nil || p.last != len(name) || s.database != "" && t.Database != s.database {
		return t, errorf(errcode.Identifier, "Invalid identifier name: %q does not name a table in the statement's database", clip(name))
	}
	return t, nil
}

// appendValue appends v as a constant that has its exact value. A FLOAT or TIMESTAMP in an expression
// also states its type, which therefore reaches every host that parses the text. target is the type of
// the column that stores v, if known. NaN and the infinities cannot be stored, and become NULL.
func (s *Prepared) appendValue(dst []byte, v Value, target Type) []byte {
	toText := target == TypeVarchar || target == TypeNChar || target == TypeJSON
	switch {
	case v.Type.Binary() && !toText:
		return append(hex.AppendEncode(append(dst, `'\x`...), []byte(v.Text)), '\'')
	case math.IsNaN(v.Float) || math.IsInf(v.Float, 0):
		return append(dst, "NULL"...)
	case v.Type == TypeTimestamp && !s.Insert:
		return fmt.Appendf(dst, "TIMESTAMP '%s'", boundTime(v.Int).Format(time.RFC3339Nano))
	case v.Type.Storage() != StoreFloats:
		return append(dst, v.SQL()...)
	case toText:
		return strconv.AppendFloat(dst, v.Float, 'f', -1, 8*v.Type.Width())
	case v.Type == TypeFloat && s.evaluates:
		return fmt.Appendf(dst, "CAST(%s AS FLOAT)", v.SQL())
	case math.Abs(v.Float) >= 1<<53: // the shortest form would denote another integer
		return strconv.AppendFloat(dst, v.Float, 'e', 19, 64)
	}
	return strconv.AppendFloat(dst, v.Float, 'e', -1, 64)
}

// boundTime interprets a timestamp that is bound outside INSERT ... VALUES. The protocol does not carry
// its unit: Java always sends milliseconds, and Python what the application chose. The magnitude gives
// the unit for all milliseconds up to the year 5138, and for the other units from 1974 on.
func boundTime(ts int64) time.Time {
	switch {
	case -1e14 < ts && ts < 1e14:
		return Millisecond.Time(ts)
	case -1e17 < ts && ts < 1e17:
		return Microsecond.Time(ts)
	}
	return Nanosecond.Time(ts)
}
