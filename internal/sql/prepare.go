package sql

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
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
	col.Column // the column or tag that receives the value, once Resolve has found it
	Kind       ParamKind

	from, to int  // the text that the value replaces
	clause   int  // its index in Prepared.clauses; negative if no table precedes it
	position int  // in its list of tag values or column values; negative outside such a list
	isTag    bool // that list has tag values
	isTable  bool // it is the table after INTO, or of a later clause of the INSERT
}

// A clause is a table that a statement changes, with the text up to the next one.
type clause struct {
	schema TableName // the table that declares its columns; Name is empty if only a value names it

	// The offsets in the statement at which it omits its list of tags or columns; zero if it does not.
	tagsAt, columnsAt int
}

// Prepared is a statement with placeholders. It consists of a head and, if it is an INSERT, a row.
// Both can be repeated to make a batch:
//
//	INSERT INTO ? USING st TAGS (?) VALUES (?, ?)
//	            └───────── head ─────────┘ └ row ┘
//
// Drivers bind only one table name to a statement. An INSERT that names several tables therefore has an
// empty head, and all its placeholders are of the kind ParamColumn.
type Prepared struct {
	Params    []Param
	Insert    bool          // the statement is INSERT ... VALUES
	Update    bool          // the statement changes rows or tables, and returns only a row count
	Precision col.Precision // of the changed tables, once Resolve has found them

	src            string
	clauses        []clause // empty unless Update is set
	oneTable       bool     // the statement is an INSERT whose rows all go to the same table
	evaluates      bool     // the statement is a query or a DELETE, in which a value may be any expression
	head, row, end int      // offsets in src
}

// ParsePrepared finds the placeholders of a statement. Most syntax errors are detected only later,
// when the statement is parsed with its values.
func ParsePrepared(statement string) (*Prepared, error) {
	if len(statement) > MaxStatement {
		return nil, errBoundTooLong
	}
	p := newParser(statement)
	s := &Prepared{src: statement, row: len(statement), end: len(statement)}
	s.Update = slices.ContainsFunc([]string{"insert", "delete", "create", "alter", "drop"}, p.is)
	s.Insert = p.accept("insert", "into") && !p.beforeInsertSelect()
	if s.Insert {
		s.scanInsert(&p)
	} else {
		s.scanQuery(&p)
	}
	s.oneTable = s.Insert && len(s.clauses) == 1 && s.Count(ParamTable) <= 1
	if !s.oneTable {
		for i := range s.Params {
			s.Params[i].Kind = ParamColumn
		}
	}
	if s.Insert && !s.oneTable {
		s.row = s.head
	}
	return s, p.err
}

var (
	errBoundTooLong = errorf(errcode.TooLong, "SQL statement too long: at most %d bytes, including bound values", MaxStatement)
	errPlaceholder  = errorf(errcode.Syntax, "syntax error: a placeholder can only stand for a value, or for the table of an INSERT")
	errPrecisions   = Unsupported("a prepared statement for databases with different precisions")
)

// add consumes the current token, which is the placeholder of param.
func (s *Prepared) add(p *parser, param Param) {
	param.to, param.clause = p.pos, len(s.clauses)-1
	s.Params = append(s.Params, param)
	if len(s.Params) > MaxParams {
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
	var compared comparison
	for inWhere := false; p.tok.kind != end; {
		inWhere = inWhere || p.is("where") // FROM is then part of a function, such as TRIM
		if s.Update && !inWhere && s.scanChangedTable(p) {
			allowed = false
			continue
		}

		s.evaluates = s.evaluates || p.is("select") || p.is("where")
		compared.observe(p)
		switch {
		case p.isSymbol("?"):
			if !allowed {
				p.fail(errPlaceholder)
			}
			s.add(p, Param{Column: col.Column{Name: compared.column}, Kind: ParamColumn, from: p.tok.pos, position: -1})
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

		beginsNextKey := keyDepth == 0 && p.isSymbol(",")
		stillBeginsKey := beginsKey && p.isSymbol("(")
		beginsKey = p.is("by") || beginsNextKey || stillBeginsKey
		opensOperand := p.tok.kind == symbol && !p.isSymbol(")") && !p.isSymbol(".")
		allowed = opensOperand && !beginsKey || slices.ContainsFunc(beforeOperand, p.is)
		p.advance()
	}
}

// scanChangedTable consumes a clause that names the table for the following placeholders, and reports
// whether one came next.
func (s *Prepared) scanChangedTable(p *parser) bool {
	if p.is("using") && !s.evaluates { // of a CREATE TABLE
		s.addClause(p)
		s.scanUsing(p)
		return true
	}
	namesTable := p.peek().isName() && (p.accept("from") || p.accept("join"))
	if namesTable || p.accept("alter", "table") {
		s.addClause(p).schema = p.tableName()
		return true
	}
	return false
}

func (s *Prepared) addClause(p *parser) *clause {
	s.clauses = append(s.clauses, clause{})
	if len(s.clauses) > MaxParams {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: a prepared statement names more than %d tables", MaxParams))
	}
	return &s.clauses[len(s.clauses)-1]
}

func (s *Prepared) scanInsert(p *parser) {
	s.head = p.tok.pos
	for more := true; more && p.err == nil; more = p.tok.isName() || p.isSymbol("?") {
		s.scanClause(p)
	}
	s.end = p.last
	p.finish()
}

// scanClause consumes one table of an INSERT with its rows.
func (s *Prepared) scanClause(p *parser) {
	c := s.addClause(p)
	s.scanTable(p, c)
	var columns []string
	for p.err == nil && !p.is("values") {
		if p.isSymbol("(") {
			columns = p.columnIdents()
		} else {
			s.scanUsing(p)
		}
	}
	if columns == nil {
		c.columnsAt = p.tok.pos
	}
	p.expect("values")
	s.row = p.last
	s.scanValues(p, ParamColumn, columns)
	for p.acceptSymbol(","); p.isSymbol("("); p.acceptSymbol(",") {
		s.scanValues(p, ParamColumn, columns)
	}
}

// scanTable consumes [db.]name or [db.]?.
func (s *Prepared) scanTable(p *parser, c *clause) {
	from := p.tok.pos
	if p.beforeDot() {
		c.schema.Database = p.ident(MaxDatabaseName)
		p.advance()
	}
	if p.isSymbol("?") {
		s.add(p, Param{Column: tbnameColumn, Kind: ParamTable, from: from, isTable: true})
	} else {
		c.schema.Name = p.tableIdent()
	}
}

// scanUsing consumes the USING of the last clause, with its tag values.
func (s *Prepared) scanUsing(p *parser) {
	c := &s.clauses[len(s.clauses)-1]
	p.expect("using")
	stable := p.tableName()
	c.schema = TableName{Database: cmp.Or(c.schema.Database, stable.Database), Name: stable.Name}
	var tags []string
	if p.isSymbol("(") {
		tags = p.columnIdents()
	} else {
		c.tagsAt = p.tok.pos
	}
	p.expect("tags")
	s.scanValues(p, ParamTag, tags)
	p.tableOptions()
}

var tbnameColumn = col.Column{Name: "tbname", Type: col.TypeVarchar, Length: MaxName}

// scanValues consumes a list of values and placeholders. names is empty if the statement lists none.
func (s *Prepared) scanValues(p *parser, kind ParamKind, names []string) {
	p.expectSymbol("(")
	for i := 0; i == 0 || p.acceptSymbol(","); i++ {
		if p.isSymbol("?") {
			param := Param{Kind: kind, from: p.tok.pos, position: i, isTag: kind == ParamTag}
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

// Bytes returns the memory of s without its Params.
func (s *Prepared) Bytes() int {
	const clauseBytes = 128 // with spare capacity
	return len(s.src) + clauseBytes*len(s.clauses)
}

// boundTable returns the table that name denotes if it is bound to param.
func (s *Prepared) boundTable(param *Param, name string) (TableName, error) {
	database := s.clauses[param.clause].schema.Database
	p := newParser(name)
	t := p.tableName()
	t.Database = cmp.Or(t.Database, database)
	if p.err != nil || p.last != len(name) || database != "" && t.Database != database {
		return t, errorf(errcode.Identifier, "Invalid identifier name: %q does not name a table in the statement's database", clip(name))
	}
	return t, nil
}

// AppendHead appends the head to dst, and begins the statement if dst is empty. values has an element
// for each of Params.
func (s *Prepared) AppendHead(dst []byte, values []col.Value) ([]byte, error) {
	if s.Insert && len(dst) == 0 {
		dst = append(dst, "INSERT INTO "...)
	}
	return s.appendBound(dst, s.head, s.row, values)
}

// AppendRow is like AppendHead for the row.
func (s *Prepared) AppendRow(dst []byte, values []col.Value) ([]byte, error) {
	return s.appendBound(dst, s.row, s.end, values)
}

// appendBound appends src[from:to] with values in place of its placeholders.
func (s *Prepared) appendBound(dst []byte, from, to int, values []col.Value) ([]byte, error) {
	for i := range s.Params {
		param := &s.Params[i]
		if param.from < from || param.to > to {
			continue
		}
		dst, from = append(dst, s.src[from:param.from]...), param.to
		if len(dst)+len(values[i].Text) > MaxStatement {
			return nil, errBoundTooLong
		}
		if param.isTable {
			table, err := s.boundTable(param, values[i].Text)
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

// appendValue appends v as a constant that has its exact value. A FLOAT or TIMESTAMP in an expression
// also states its type, which therefore reaches every host that parses the text. target is the type of
// the column that stores v, if known. NaN and the infinities cannot be stored, and become NULL.
func (s *Prepared) appendValue(dst []byte, v col.Value, target col.Type) []byte {
	toText := target == col.TypeVarchar || target == col.TypeNChar || target == col.TypeJSON
	switch {
	case v.Type.Binary() && !toText:
		return append(hex.AppendEncode(append(dst, `'\x`...), []byte(v.Text)), '\'')
	case math.IsNaN(v.Float) || math.IsInf(v.Float, 0):
		return append(dst, "NULL"...)
	case v.Type == col.TypeTimestamp && !s.Insert:
		return fmt.Appendf(dst, "TIMESTAMP '%s'", BoundPrecision(v.Int).Time(v.Int).Format(time.RFC3339Nano))
	case v.Type.Storage() != col.StoreFloats:
		return append(dst, v.SQL()...)
	case toText:
		return strconv.AppendFloat(dst, v.Float, 'f', -1, 8*v.Type.Width())
	case v.Type == col.TypeFloat && s.evaluates:
		return fmt.Appendf(dst, "CAST(%s AS FLOAT)", v.SQL())
	case math.Abs(v.Float) >= 1<<53: // the shortest form would denote another integer
		return strconv.AppendFloat(dst, v.Float, 'e', 19, 64)
	}
	return strconv.AppendFloat(dst, v.Float, 'e', -1, 64)
}

// BoundPrecision returns the unit of a timestamp that is bound outside INSERT ... VALUES. The protocol
// does not carry it: in a query, Java sends milliseconds, and Python what the application chose. The
// magnitude gives the unit for all milliseconds through the year 9999, which programs use for an open
// end, and for the other units from 1979 on.
func BoundPrecision(ts int64) col.Precision {
	switch {
	case -2.6e14 < ts && ts < 2.6e14:
		return col.Millisecond
	case -2.6e17 < ts && ts < 2.6e17:
		return col.Microsecond
	}
	return col.Nanosecond
}
