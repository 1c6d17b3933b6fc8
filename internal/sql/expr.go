package sql

import (
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file declares the expression tree and parses it by recursive descent. There is one method
// for each precedence level, from the lowest to the highest: expr (OR), conjunction (AND), negation
// (NOT), condition (comparisons), bitwise, sum, product, signed and primary. The parser checks
// neither types nor the names of columns and functions.

// Expr is an expression: a pointer to one of the structs below, or a Duration.
type Expr interface {
	// String returns SQL text that parses to an equal expression.
	String() string
	// print appends that text to b. Appending keeps the cost linear in the length of the text,
	// regardless of the depth of the tree.
	print(b []byte) []byte
}

// Ref names a column, a tag or a pseudo column such as tbname or _wstart.
type Ref struct {
	Database string // the d in d.t.c; usually empty
	Table    string // the t in t.c; empty if the name is unqualified
	Name     string
	Pos      int // 1-based byte offset in the statement; 0 if the node was not parsed
}

// Star is *, t.* or d.t.*.
type Star struct{ Database, Table string }

// Literal is a constant. Its type is NULL, BOOL, BIGINT, DOUBLE or VARCHAR, or BIGINT UNSIGNED for
// an integer too large for BIGINT.
type Literal struct {
	Value col.Value
	// written is the source text of a number. A text column stores this text, so 0450 is stored
	// as "0450".
	written string
	// DoubleQuoted is set for a string in double quotes. It is printed in single quotes.
	DoubleQuoted bool
	stored       bool // a string of a stored view; see TimeContext.For
}

// Call is a function call. NOW and TODAY are calls even when written without parentheses.
type Call struct {
	Name string // lower case
	Args []Expr
	// Type is the target type of CAST(x AS type). It is zero for other functions.
	Type col.Column
	Pos  int // see Ref.Pos
}

// Op is an operator.
type Op uint8

// The operators, in order of increasing precedence.
const (
	OpOr Op = iota + 1
	OpAnd
	OpNot // unary
	OpEq
	OpNe
	OpLt
	OpLe
	OpGt
	OpGe
	OpLike
	OpNotLike
	OpMatch
	OpNotMatch
	OpContains
	OpBitAnd
	OpBitOr
	OpAdd
	OpSub
	OpMul
	OpDiv
	OpMod
	OpNeg // unary
	OpKey // tag->'key'
)

// Binary is X Op Y.
type Binary struct {
	Op   Op
	X, Y Expr
}

// Unary is NOT X or -X.
type Unary struct {
	Op Op
	X  Expr
}

// Between is X [NOT] BETWEEN Low AND High.
type Between struct {
	X, Low, High Expr
	Not          bool
}

// In is X [NOT] IN (List).
type In struct {
	X    Expr
	List []Expr
	Not  bool
}

// IsNull is X IS [NOT] NULL.
type IsNull struct {
	X   Expr
	Not bool
}

// Case is CASE [Operand] WHEN ... THEN ... [ELSE Else] END.
type Case struct {
	Operand Expr // nil if each Cond is a condition; otherwise it is compared with each Cond
	Whens   []When
	Else    Expr // nil without ELSE
}

// When is WHEN Cond THEN Result.
type When struct{ Cond, Result Expr }

// Limits on the complexity of a statement. maxOperators limits the number of operators and calls,
// which bounds the depth of the tree and the cost of evaluating a row. maxNesting limits the depth
// of parentheses. maxKeys limits the number of grouping or sort keys, each of which requires a
// search of the columns.
const (
	maxOperators = 10_000
	maxNesting   = 500
	maxKeys      = 256
)

// comparisons maps the symbols of the comparison operators, which are binary and do not chain.
var comparisons = map[string]Op{
	"=": OpEq, "==": OpEq, "<>": OpNe, "!=": OpNe, "<": OpLt, "<=": OpLe, ">": OpGt, ">=": OpGe,
}

// expr parses a complete expression.
func (p *parser) expr() Expr {
	p.nest("expression")
	defer p.unnest()
	e := p.conjunction()
	for p.accept("or") {
		e = p.binary(OpOr, e, p.conjunction())
	}
	return e
}

func (p *parser) conjunction() Expr {
	e := p.negation()
	for p.accept("and") {
		e = p.binary(OpAnd, e, p.negation())
	}
	return e
}

func (p *parser) negation() Expr {
	nots := 0
	for p.accept("not") {
		nots++
	}
	e := p.condition()
	for ; nots > 0 && p.err == nil; nots-- {
		e = p.unary(OpNot, e)
	}
	return e
}

// condition parses an operand, optionally followed by a comparison or another predicate.
func (p *parser) condition() Expr {
	e := p.bitwise()
	if op, ok := comparisons[p.tok.text]; ok && p.tok.kind == symbol {
		p.advance()
		return p.binary(op, e, p.bitwise())
	}

	if p.accept("is") {
		not := p.accept("not")
		p.expect("null")
		return p.counted(&IsNull{X: e, Not: not})
	}

	before := p.mark()
	not := p.accept("not")
	switch {
	case p.accept("between"):
		low := p.bitwise()
		p.expect("and")
		return p.counted(&Between{X: e, Low: low, High: p.bitwise(), Not: not})
	case p.accept("in"):
		p.expectSymbol("(")
		list := commaList(p, p.expr)
		p.expectSymbol(")")
		for _, item := range list {
			if _, constant := item.(*Literal); !constant && p.err == nil {
				p.counted(item) // costs a comparison per row, unlike constants, which form a set
			}
		}
		return p.counted(&In{X: e, List: list, Not: not})
	case p.accept("like"):
		if not {
			return p.binary(OpNotLike, e, p.bitwise())
		}
		return p.binary(OpLike, e, p.bitwise())
	case not && p.accept("regexp"):
		return p.binary(OpNotMatch, e, p.bitwise())
	case !not && (p.accept("match") || p.accept("regexp")):
		return p.binary(OpMatch, e, p.bitwise())
	case !not && p.accept("contains"):
		return p.binary(OpContains, e, p.bitwise())
	case !not && p.accept("nmatch"):
		return p.binary(OpNotMatch, e, p.bitwise())
	}

	if not {
		p.reset(before)
	}
	return e
}

// The arithmetic operators, by precedence.
var (
	bitOperators   = map[string]Op{"&": OpBitAnd, "|": OpBitOr}
	additive       = map[string]Op{"+": OpAdd, "-": OpSub}
	multiplicative = map[string]Op{"*": OpMul, "/": OpDiv, "%": OpMod}
)

func (p *parser) bitwise() Expr { return p.chain(bitOperators, p.sum) }

func (p *parser) sum() Expr { return p.chain(additive, p.product) }

func (p *parser) product() Expr { return p.chain(multiplicative, p.signed) }

// chain parses operands joined by left-associative operators of one precedence.
func (p *parser) chain(operators map[string]Op, operand func() Expr) Expr {
	e := operand()
	for p.tok.kind == symbol && operators[p.tok.text] != 0 {
		op := operators[p.tok.text]
		p.advance()
		e = p.binary(op, e, operand())
	}
	return e
}

// signed parses an operand with optional leading signs. The sign of a number becomes part of the
// literal.
func (p *parser) signed() Expr {
	minuses, sign := 0, ""
	for p.isSymbol("+") || p.isSymbol("-") {
		if p.isSymbol("-") {
			minuses++
		}
		sign = "+"
		p.advance()
	}
	var e Expr
	if p.tok.kind == integer || p.tok.kind == decimal {
		if minuses > 0 {
			minuses, sign = minuses-1, "-"
		}
		written := sign + p.tok.text
		e = &Literal{Value: p.number(sign == "-"), written: written}
	} else {
		e = p.primary()
	}
	for ; minuses > 0 && p.err == nil; minuses-- {
		e = p.unary(OpNeg, e)
	}
	return e
}

func (p *parser) primary() Expr {
	switch p.tok.kind {
	case text:
		v := col.Value{Type: col.TypeVarchar, Text: p.tok.string()}
		doubleQuoted := p.src[p.tok.pos] == '"'
		p.advance()
		return &Literal{Value: v, DoubleQuoted: doubleQuoted, stored: p.stored}
	case span:
		return p.duration()
	case word:
		return p.wordExpr()
	case quoted:
		return p.ref()
	}
	if p.acceptSymbol("(") {
		e := p.expr()
		p.expectSymbol(")")
		return e
	}
	p.rejectPlaceholder()
	p.unexpected()
	return &Literal{}
}

// rejectPlaceholder records an error if the current token is a parameter of a prepared statement.
func (p *parser) rejectPlaceholder() {
	if p.isSymbol("?") {
		p.fail(Unsupported("the placeholder ? outside a prepared statement"))
	}
}

// wordExpr parses an expression that starts with a word: a constant, a call or a column reference.
func (p *parser) wordExpr() Expr {
	switch {
	case p.accept("null"):
		return &Literal{}
	case p.accept("true"):
		return &Literal{Value: col.Bool(true)}
	case p.accept("false"):
		return &Literal{Value: col.Bool(false)}
	case p.accept("case"):
		return p.caseExpr()
	case p.is("select") && p.src[p.last-1] == '(':
		p.fail(Unsupported("a subquery outside FROM"))
		return &Literal{}
	}

	before := p.mark()
	name := fold(p.tok.text)
	p.advance()
	if name == "timestamp" && p.tok.kind == text {
		// Adding a duration converts a text to a timestamp.
		return p.binary(OpAdd, p.primary(), Duration{Unit: 's'})
	}

	isTime := name == "now" || name == "today"
	if !p.isSymbol("(") {
		if isTime {
			return &Call{Name: name, Pos: before.tok.pos + 1}
		}
		p.reset(before)
		return p.ref()
	}

	if isReserved(name) && !isTime || isModifier(name) {
		p.reset(before)
		p.unexpected()
		return &Literal{}
	}

	p.advance()
	c := &Call{Name: name, Pos: before.tok.pos + 1}
	p.arguments(c)
	p.expectSymbol(")")
	return p.counted(c)
}

// arguments parses the arguments of c. Forms with keywords become ordinary argument lists.
func (p *parser) arguments(c *Call) {
	switch {
	case p.isSymbol(")"):
	case p.acceptModifier("distinct"):
		p.fail(Unsupported("DISTINCT in a function"))
	case c.Name == "cols":
		p.fail(Unsupported("COLS"))
	case c.Name == "position":
		p.nest("expression")
		needle := p.bitwise()
		p.unnest()
		if !p.acceptSymbol(",") {
			p.expect("in")
		}
		c.Args = []Expr{needle, p.expr()}
	case c.Name == "trim":
		p.trimArguments(c)
	default:
		c.Args = commaList(p, p.argument)
	}

	if c.Name == "cast" && p.accept("as") {
		c.Type = p.castType()
	}
	if (c.Name == "substring" || c.Name == "substr") && len(c.Args) == 1 && p.accept("from") {
		c.Args = append(c.Args, p.expr())
		if p.accept("for") {
			c.Args = append(c.Args, p.expr())
		}
	}
}

// trimArguments parses the arguments of TRIM. TRIM(LEADING x FROM s) becomes ltrim(s, x).
func (p *parser) trimArguments(c *Call) {
	switch {
	case p.accept("leading"):
		c.Name = "ltrim"
	case p.accept("trailing"):
		c.Name = "rtrim"
	default:
		p.accept("both")
	}
	if !p.is("from") {
		c.Args = commaList(p, p.expr)
	}
	if len(c.Args) <= 1 && p.accept("from") {
		c.Args = append([]Expr{p.expr()}, c.Args...)
	}
}

// castType parses the type of a CAST. A text type without a length gets the maximum length.
func (p *parser) castType() col.Column {
	t := typeNames[fold(p.tok.text)]
	if p.tok.kind != word || t.Storage() != col.StoreBytes || p.peek().text == "(" {
		return p.columnType("")
	}
	p.advance()
	_, length := t.LengthRange()
	return col.Column{Type: t, Length: length}
}

// caseExpr parses the rest of a CASE expression. Each WHEN counts as an operator.
func (p *parser) caseExpr() Expr {
	c := &Case{}
	if !p.is("when") {
		c.Operand = p.expr()
	}
	p.expect("when")
	for more := true; more; more = p.accept("when") {
		cond := p.counted(p.expr())
		p.expect("then")
		c.Whens = append(c.Whens, When{Cond: cond, Result: p.expr()})
	}
	if p.accept("else") {
		c.Else = p.expr()
	}
	p.expect("end")
	return c
}

// isModifier reports whether name is an unreserved keyword that can precede an expression.
func isModifier(name string) bool {
	return name == "all" || name == "distinct" || name == "both" || name == "leading" || name == "trailing"
}

// acceptModifier is like accept, but only if an expression follows the keyword. Otherwise the word
// is the name of a column.
func (p *parser) acceptModifier(keyword string) bool {
	if !p.is(keyword) {
		return false
	}
	next := p.peek()
	isColumn := next.is("from") || next.is("as") || next.kind == symbol && next.text != "(" && next.text != "*"
	return !isColumn && p.accept(keyword)
}

// argument parses an expression, or the * in COUNT(*) and SELECT *.
func (p *parser) argument() Expr {
	if p.acceptSymbol("*") {
		return &Star{}
	}
	return p.expr()
}

// ref parses c, [d.]t.c or [d.]t.*.
func (p *parser) ref() Expr {
	pos := p.tok.pos + 1
	name := p.tableIdent()
	if !p.acceptSymbol(".") {
		return p.keyOf(&Ref{Name: name, Pos: pos})
	}
	database := ""
	if p.tok.isName() && p.beforeDot() {
		database, name = name, p.tableIdent()
		p.advance()
	}
	if p.acceptSymbol("*") {
		return &Star{Database: database, Table: name}
	}
	return p.keyOf(&Ref{Database: database, Table: name, Name: p.columnIdent(), Pos: pos})
}

// keyOf parses an optional ->'key' after r.
func (p *parser) keyOf(r *Ref) Expr {
	if !p.acceptSymbol("->") {
		return r
	}
	return p.binary(OpKey, r, &Literal{Value: col.Value{Type: col.TypeVarchar, Text: p.stringLit()}})
}

// keys parses the expression list of GROUP BY or PARTITION BY.
func (p *parser) keys(key func() Expr) []Expr {
	list := commaList(p, key)
	p.countKeys(len(list))
	return list
}

func (p *parser) countKeys(n int) {
	if n > p.scaled(maxKeys) && p.err == nil {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: more than %d expressions to group or sort by", p.scaled(maxKeys)))
	}
}

func (p *parser) binary(op Op, x, y Expr) Expr { return p.counted(&Binary{Op: op, X: x, Y: y}) }

func (p *parser) unary(op Op, x Expr) Expr { return p.counted(&Unary{Op: op, X: x}) }

// counted counts e against maxOperators and returns it. It records an error if the limit is exceeded.
func (p *parser) counted(e Expr) Expr {
	p.operators++
	if p.operators > p.scaled(maxOperators) {
		p.fail(errorf(errcode.Syntax, "more than %d operators and calls in one statement", p.scaled(maxOperators)))
	}
	return e
}
