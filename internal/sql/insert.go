package sql

import (
	"math"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/calendar"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses INSERT directly into columns, without a syntax tree. For each table, Next parses
// the header and Read parses the value groups, one for each row:
//
//	INSERT INTO t1 USING st TAGS (1) VALUES (NOW, 1.5) (NOW + 1s, 2.5) t2 ...
//	            └──────── header ─────────┘ └───── value groups ─────┘
//
// Both have a fast path that reads the bytes of the statement, p.src, without making tokens, so p.tok
// is stale meanwhile. Setting p.pos and calling p.advance returns to the ordinary parser. A fast path
// leaves all unusual or invalid text to that parser. An Insert is not safe for concurrent use.

// Insert is an INSERT statement that is parsed incrementally, one table at a time:
//
//	for insert.Next() {
//		target := insert.Target()
//		// find the columns of target.Table, or of target.Using.Table
//		insert.SetTags(tags)
//		rows, first, err := insert.Read(columns, timeCtx, precision, batches)
//	}
//	err := insert.Err()
//
// An error can occur as late as the last byte of the statement, so the caller must not write any
// rows until Next has returned false and Err has returned nil.
type Insert struct {
	p        parser
	target   Target
	tables   int          // number of table clauses found so far
	unread   bool         // the values of target have not been read yet
	header   tableHeader  // the source text of target
	literals []Literal    // reusable buffer for the tag values of target
	super    *superClause // nil unless the current clause has tbname among its columns
	stamps   calendar.StampParser
}

// Target is one table of an Insert.
type Target struct {
	Table   TableName
	Using   *Using   // creates the table if it is missing; if nil, the table must exist
	Columns []string // the column list; empty means all columns, in table order
}

// String returns the original text of the statement.
func (s *Insert) String() string { return s.p.src }

// Err returns the first error in the part of the statement that has been parsed, or nil.
func (s *Insert) Err() error { return s.p.err }

// Target returns the current table. The result is valid until the next call to Next. A copy of it
// stays valid after that, except for its tag values.
func (s *Insert) Target() *Target { return &s.target }

// Next advances to the next table. It returns false at the end of the statement or after an error.
// It panics if Read was not called for the previous table.
func (s *Insert) Next() bool {
	p := &s.p
	if s.unread {
		panic("sql: Insert.Next before the values of " + s.target.Table.String() + " were read")
	}
	if p.err != nil {
		return false
	}
	if s.super != nil && s.super.pending {
		return s.nextChild()
	}
	if s.tables > 0 && (p.tok.kind == end || p.isSymbol(";")) {
		p.finish()
		return false
	}
	s.tables++
	if s.tables == 1 || s.super != nil || !s.reuseHeader() {
		s.parseHeader()
		s.super = p.superClause(&s.target)
		if s.super != nil {
			return s.nextChild()
		}
	}
	s.unread = p.err == nil
	return s.unread
}

// Read parses the value groups of the current table and appends them to one of the batches in
// into. It returns that batch and the index of the first appended row.
//
// table lists all columns of the table, the timestamp first, and must not be modified afterwards.
// rows has only the columns that the statement names, in the statement's order, so its size is
// proportional to the text. Times are evaluated at tc in precision p. After an error, the contents
// of the batches are undefined. The caller must handle Batches.Doubts before it writes the rows.
func (s *Insert) Read(table []col.Column, tc TimeContext, p col.Precision, into *Batches) (rows *col.Rows, first int, err error) {
	s.unread = false
	if s.super != nil && len(s.super.tags) == 0 {
		s.p.fail(errorf(errcode.ColumnName, "Invalid column name: tbname: %s is not a super table", s.super.using.Table))
		return nil, 0, s.Err()
	}
	b, planErr := into.batchFor(table, s.target.Columns)
	if planErr != nil {
		s.p.fail(planErr)
		return nil, 0, s.Err()
	}
	var r reader // filled in place: a literal would be copied for every table
	r.p, r.plan, r.rows, r.first, r.timeCtx, r.precision = &s.p, b.plan, &b.rows, b.rows.Len(), tc, p
	r.batches, r.batch, r.stamps = into, b, &s.stamps
	if s.super != nil {
		s.super.readChild(r)
	} else {
		r.parseGroups()
	}
	return r.rows, r.first, s.Err()
}

// reader parses the value groups of one table. A fast path scans the common case byte by byte: a
// plain number or string directly followed by a comma or parenthesis. All other values go through
// the parser, one at a time.
type reader struct {
	p         *parser
	plan      []slot    // the destination in rows of each value of a group
	rows      *col.Rows // the batch to append to; it may hold rows of earlier tables
	first     int       // index in rows of this table's first row
	timeCtx   TimeContext
	precision col.Precision

	// These serve timestamps that are given as text.
	batches *Batches
	batch   *batch // has rows
	stamps  *calendar.StampParser
}

// parseGroups parses (v, ...) (v, ...) ..., starting after the keyword VALUES.
func (r *reader) parseGroups() {
	p := r.p
	if !p.skipText(" (") && !p.skipText("(") {
		if p.advance(); !p.isSymbol("(") {
			p.unexpected()
			return
		}
	}

	s, i := p.src, p.pos
	for {
		i = r.parseGroup(s, i)
		if i < 0 {
			return
		}
		if i < len(s) && s[i] == '(' {
			i++
			continue
		}

		p.pos = i
		if p.advance(); p.tok.kind != symbol { // usually the next table
			return
		}
		p.acceptSymbol(",") // also after the last row
		if !p.isSymbol("(") {
			return
		}
		i = p.pos
	}
}

// parseGroup parses one value group that starts at s[i], just after the opening parenthesis. It returns
// the offset after the group, or a negative number on error.
func (r *reader) parseGroup(s string, i int) int {
	for k := range r.plan {
		dst := &r.plan[k]
		for i < len(s) && s[i] == ' ' {
			i++
		}
		switch dst.storage {
		case col.StoreInts:
			n, stop := fastInt(s, i)
			if stop > i && stop < len(s) && s[stop] == dst.delim && n >= dst.min && n <= dst.max {
				*dst.ints = append(alloc.Grow(dst.memory, *dst.ints, 1), n)
				i = stop + 1
				continue
			}
		case col.StoreFloats:
			f, stop := fastFloat(s, i)
			if stop > i && stop < len(s) && s[stop] == dst.delim {
				if dst.isFloat32 {
					f = float64(float32(f))
				}
				dst.values.Floats = append(alloc.Grow(dst.memory, dst.values.Floats, 1), f)
				i = stop + 1
				continue
			}
		case col.StoreBytes:
			stop := plainString(s, i)
			if stop < len(s) && s[stop] == dst.delim && stop-i-2 <= dst.limit { // the length without the two quotes
				dst.values.AppendText(s[i+1 : stop-1])
				i = stop + 1
				continue
			}
		}
		i = r.parseValue(dst, i)
		if i < 0 {
			return i
		}
	}
	return i
}

// plainString returns the offset after the string literal at s[i:]. It returns len(s) if there is
// no complete literal or if the literal contains a backslash escape.
func plainString(s string, i int) int {
	if i >= len(s) || s[i] != '\'' && s[i] != '"' {
		return len(s)
	}
	quote := s[i]
	for i++; i < len(s); i++ {
		switch s[i] {
		case '\\':
			return len(s)
		case quote:
			return i + 1 // a doubled quote fails the caller's check for a delimiter
		}
	}
	return len(s)
}

// parseValue is the slow path of parseGroup. It parses one value of any kind at offset i, and its delimiter.
// It returns the offset after the delimiter, or -1 on error.
func (r *reader) parseValue(dst *slot, i int) int {
	p := r.p
	if dst.values != nil && isNull(p.src[i:], dst.delim) {
		dst.values.AppendNull()
		return i + len("null,")
	}

	p.pos = i
	p.advance()
	first := p.tok
	v, doubt := r.parseKeyText(dst)
	if v.IsNull() {
		v = r.parseConstant()
	}
	if p.err != nil {
		if code := errcode.Of(p.err); code != errcode.Syntax && code != errcode.Incomplete {
			p.err = r.annotate(p.err, dst)
		}
		return -1
	}

	v, err := r.timeCtx.coerce(col.Constant{Value: v, Written: p.src[first.pos:max(first.pos, p.last)]}, dst.column, r.precision)
	if err == nil && dst.values == nil && v.IsNull() {
		err = errorf(errcode.ValueType, "Invalid value type: the timestamp cannot be NULL")
	}
	for err == nil && v.Type == col.TypeTimestamp && (p.isSymbol("+") || p.isSymbol("-")) {
		minus := p.isSymbol("-")
		p.advance()
		d := p.duration()
		v.Int, err = r.timeCtx.Add(v.Int, d, minus, r.precision)
		doubt.CutNanos += d.cutNanos(minus, r.precision)
		if p.err != nil {
			return -1
		}
	}
	if err != nil {
		p.fail(r.annotate(err, dst))
		return -1
	}

	if p.tok.kind != symbol || p.tok.text[0] != dst.delim {
		r.badDelimiter(first, dst)
		return -1
	}

	if dst.values == nil {
		r.rows.Timestamps = alloc.Append(dst.memory, r.rows.Timestamps, v.Int)
		if doubt != (calendar.Doubt{}) {
			r.batches.addDoubt(r.batch, doubt)
		}
	} else {
		dst.values.AppendValue(v)
	}
	return p.pos
}

// parseKeyText consumes a row's timestamp if it is a valid time in quotes, with or without the keyword
// TIMESTAMP. Otherwise it consumes nothing, and returns NULL.
func (r *reader) parseKeyText(dst *slot) (col.Value, calendar.Doubt) {
	if dst.values != nil {
		return col.Value{}, calendar.Doubt{}
	}
	p := r.p
	before := p.mark()
	if p.tok.kind == text || p.accept("timestamp") && p.tok.kind == text {
		if stamp, err := r.stamps.Parse(p.tok.string(), r.timeCtx.Zone, r.precision); err == nil {
			p.advance()
			return col.Value{Type: col.TypeTimestamp, Int: stamp.Time}, stamp.Doubt
		}
	}
	p.reset(before)
	return col.Value{}, calendar.Doubt{}
}

// isNull reports whether s begins with NULL, in any case, directly followed by delim.
func isNull(s string, delim byte) bool {
	return len(s) > 4 && s[4] == delim && s[0]|0x20 == 'n' && strings.EqualFold(s[:4], "null")
}

// annotate adds the current row number and the column name to err.
func (r *reader) annotate(err error, c *slot) error {
	return errorf(valueCode(errcode.Of(err)), "%s (row %d, column %s)", err, r.rowNumber(), c.column.Name)
}

// rowNumber returns the 1-based number of the value group being parsed. That group has filled only some
// columns, so the shortest column gives the number of complete rows.
func (r *reader) rowNumber() int {
	n := math.MaxInt
	for i := range r.plan {
		if v := r.plan[i].values; v != nil {
			n = min(n, v.Len())
		} else {
			n = min(n, len(r.rows.Timestamps))
		}
	}
	return n - r.first + 1
}

var errValueExpression = errorf(errcode.NotSupported,
	"an expression in VALUES is not supported in this version: use a constant, or INSERT ... SELECT")

// badDelimiter records the error for a wrong delimiter after the value that began at first.
func (r *reader) badDelimiter(first token, dst *slot) {
	p := r.p
	if p.tok.kind == symbol && strings.Contains("+-*/%&|", p.tok.text) {
		p.fail(r.annotate(errValueExpression, dst))
		return
	}
	if p.isSymbol(",") || p.isSymbol(")") {
		fewOrMany := "few"
		if p.isSymbol(",") {
			fewOrMany = "many"
		}
		p.fail(errorf(errcode.ColumnCount, "Illegal number of columns: too %s values in row %d, for %d columns, at \"%s\"",
			fewOrMany, r.rowNumber(), len(r.plan), clip(p.src[first.pos:])))
		return
	}
	p.unexpected()
}

// parseConstant consumes and returns one value. NOW and TODAY yield TIMESTAMP values.
func (r *reader) parseConstant() col.Value {
	p := r.p
	switch p.tok.kind {
	case text:
		v := col.Value{Type: col.TypeVarchar, Text: p.tok.string()}
		p.advance()
		return v
	case integer, decimal:
		return p.number(false)
	case symbol:
		minus := p.acceptSymbol("-")
		if (minus || p.acceptSymbol("+")) && (p.tok.kind == integer || p.tok.kind == decimal) {
			return p.number(minus)
		}
	case word:
		return r.parseWordConstant()
	}
	if p.rejectPlaceholder(); p.isSymbol("(") {
		p.fail(errValueExpression)
	}
	p.unexpected()
	return col.Value{}
}

func (r *reader) parseWordConstant() col.Value {
	p := r.p
	switch {
	case p.accept("null"):
		return col.Value{}
	case p.accept("true"):
		return col.Bool(true)
	case p.accept("false"):
		return col.Bool(false)
	case p.accept("timestamp"):
		ts, err := r.timeCtx.ParseTime(p.stringLit(), r.precision)
		p.check(err)
		return col.Value{Type: col.TypeTimestamp, Int: ts}
	case p.is("now"), p.is("today"):
		at := r.timeCtx.Now
		if p.is("today") {
			at = r.timeCtx.today()
		}
		p.advance()
		if p.acceptSymbol("(") {
			p.expectSymbol(")")
		}
		ts, err := calendar.ToTimestamp(at, r.precision)
		p.check(err)
		return col.Value{Type: col.TypeTimestamp, Int: ts}
	case p.peek().text == "(":
		p.fail(errValueExpression)
	}

	p.unexpected()
	return col.Value{}
}

// tableHeader is the source text of a table's clause in an INSERT, without the table name and tag values:
//
//	db.t17 USING db.st TAGS (17, 'quay') (ts, v) VALUES
//	└─┘   └────────────────┘            └─────────────┘
//	before     toTags                      toValues
//
// Generated statements use the same form for every table. Text that is identical to the previous
// table's has the same meaning and is not parsed again.
type tableHeader struct{ before, toTags, toValues string }

// parseHeader parses a table's clause up to the keyword VALUES.
func (s *Insert) parseHeader() {
	p := &s.p
	start := p.tok.pos
	s.target = Target{Table: p.tableName()}
	if p.err != nil {
		return
	}

	// Find where the table name starts and ends, to save the text around it in s.header.
	suffixStart := p.last
	nameStart := suffixStart - len(s.target.Table.Name)
	if p.src[suffixStart-1] == '`' {
		nameStart -= len("``")
	}
	s.header = tableHeader{before: p.src[start:nameStart]}

	for p.err == nil && !p.is("values") {
		switch {
		case p.isSymbol("(") && s.target.Columns == nil:
			s.target.Columns = p.columnIdents()
		case p.is("using") && s.target.Using == nil:
			u, tagValuesStart := p.usingAt()
			s.target.Using, s.header.toTags, suffixStart = &u, p.src[suffixStart:tagValuesStart], p.last
			u.TTLDays, _ = p.tableOptions()
		default:
			p.unsupported("INSERT ... ", []string{"file"})
			p.unsupported("INSERT with USING or several tables and ", []string{"select"})
			p.unexpected()
		}
	}
	s.header.toValues = p.src[suffixStart:p.pos]
}

// reuseHeader is an allocation-free fast path of parseHeader for a clause that matches s.header. If
// the clause differs or is invalid, it restores the parser's state and returns false.
func (s *Insert) reuseHeader() bool {
	if s.target.Using == nil && s.reusePlainHeader() {
		return true
	}
	p := &s.p
	before := *p
	p.pos = p.tok.pos
	if p.skipText(s.header.before) {
		p.advance()
		s.target.Table.Name = p.peekIdent(extendedName)
		// The last test rejects a longer word that only begins with VALUES.
		if s.reuseUsing() && p.skipText(s.header.toValues) && p.skipWord(p.pos) == p.pos {
			return true
		}
	}
	*p = before
	return false
}

// reusePlainHeader is reuseHeader for an unquoted table name without USING. It makes no token, and
// changes nothing unless it returns true.
func (s *Insert) reusePlainHeader() bool {
	l := lexer{src: s.p.src, pos: s.p.tok.pos}
	if s.header.before != "" && !l.skipText(s.header.before) {
		return false
	}
	name := fold(l.src[l.pos:l.skipWord(l.pos)])
	if name == "" || isDigit(name[0]) || len(name) > MaxName || isReserved(name) {
		return false
	}
	l.pos += len(name)
	if !l.skipText(s.header.toValues) || l.skipWord(l.pos) != l.pos {
		return false
	}
	s.target.Table.Name, s.p.pos = name, l.pos
	return true
}

// reuseUsing parses the new tag values if the previous table had a USING clause. It reports whether
// the text matched.
func (s *Insert) reuseUsing() bool {
	p, u := &s.p, s.target.Using
	if u == nil {
		return true
	}
	if !p.skipText(s.header.toTags) {
		return false
	}
	s.literals = slices.Grow(s.literals[:0], len(u.Values))[:len(u.Values)]
	for i := range u.Values {
		delim := ","
		if i == len(u.Values)-1 {
			delim = ")"
		}
		if p.plainConstant(&s.literals[i], delim) {
			u.Values[i] = &s.literals[i]
			continue
		}
		p.advance()
		u.Values[i] = p.expr()
		if !p.isSymbol(delim) {
			return false
		}
	}
	return true
}

// plainConstant parses a simple number or string into l if delim follows it directly, and consumes
// both. It reports whether it did so.
func (p *parser) plainConstant(l *Literal, delim string) bool {
	s, i := p.src, p.pos
	for i < len(s) && s[i] == ' ' {
		i++
	}
	endsAt := func(j int) bool { return j > i && j < len(s) && s[j] == delim[0] }
	if n, j := fastInt(s, i); endsAt(j) {
		*l, p.pos = Literal{Value: col.Value{Type: col.TypeBigInt, Int: n}, written: s[i:j]}, j+1
		return true
	}
	if f, j := fastFloat(s, i); endsAt(j) {
		*l, p.pos = Literal{Value: col.Value{Type: col.TypeDouble, Float: f}, written: s[i:j]}, j+1
		return true
	}
	if j := plainString(s, i); endsAt(j) {
		*l, p.pos = Literal{Value: col.Value{Type: col.TypeVarchar, Text: s[i+1 : j-1]}}, j+1
		return true
	}
	return false
}
