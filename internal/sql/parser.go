package sql

import (
	"bytes"
	"strings"
	"unicode/utf8"
)

// Limits of a statement and of the names in it, in bytes.
const (
	MaxStatement    = 1 << 20
	MaxDatabaseName = 64
	maxTableName    = 192
	maxColumnName   = 64
	maxUserName     = 23
	minPassword     = 8
	maxPassword     = 255
)

// Parse reads one statement, with or without a semicolon at its end. Of an
// INSERT it reads only the first word: the rest is read by Insert's methods, as
// it takes the columns of a table to understand the values.
//
// The tree may refer into statement, so whoever keeps a tree keeps the text.
func Parse(statement string) (Statement, error) {
	if len(statement) > MaxStatement {
		return nil, errorf(CodeTooLong, "SQL statement too long: %d bytes, at most %d", len(statement), MaxStatement)
	}
	p := newParser(statement)
	if p.accept("insert") || p.accept("import") {
		p.expect("into")
		if p.err != nil {
			return nil, p.err
		}
		return &Insert{p: p}, nil
	}
	s := p.statement()
	p.finish()
	if p.err != nil {
		return nil, p.err
	}
	return s, nil
}

// IsInsert reports whether a statement begins with the word INSERT, in any case. It allocates
// nothing, and returns false if a comment or white space comes first.
func IsInsert(statement []byte) bool {
	const word = "insert "
	return len(statement) > len(word) && bytes.EqualFold(statement[:len(word)], []byte(word))
}

// parser reads statements by recursive descent. The first error sticks: from
// then on the statement looks as if it had ended, so every loop ends by itself
// and only Parse looks at err.
type parser struct {
	lexer
	tok  token
	last int // end of the token before tok
	err  error
	// secret: a password stands in the statement, so errors quote nothing that is in
	// quotes.
	secret bool

	nesting   int // of parentheses, now
	operators int // so far
}

func newParser(statement string) parser {
	p := parser{lexer: lexer{src: statement}}
	p.advance()
	return p
}

func (p *parser) fail(e error) {
	if p.err == nil {
		p.err = e
	}
	p.tok = token{kind: end, pos: len(p.src)}
	p.pos = len(p.src)
}

// check fails unless err is nil.
func (p *parser) check(err error) {
	if err != nil {
		p.fail(err)
	}
}

// unexpected says that the statement can't go on with the current token.
func (p *parser) unexpected() {
	rest := p.src[p.tok.pos:]
	if trimmed := strings.TrimRight(rest, " \t\r\n;"); trimmed != "" {
		rest = trimmed
	}
	if p.tok.kind == end || rest == ";" && p.last == 0 {
		rest = ""
	}
	if i := strings.IndexAny(p.src, `('"`); i >= 0 && rest != "" && HasSinkPassword(p.src) {
		rest = p.src[min(p.tok.pos, i):i] + "..." // with a quote astray, it may be anywhere behind
	}
	if i := strings.IndexAny(rest, `'"`); p.secret && i >= 0 {
		rest = rest[:i] + "..."
	}
	p.fail(syntaxError(rest))
}

func (p *parser) advance() {
	if p.err != nil {
		return
	}
	p.last = p.pos
	p.tok = p.lexer.next()
}

// place is where a parser may come back to.
type place struct {
	lexer
	tok  token
	last int
}

func (p *parser) mark() place { return place{p.lexer, p.tok, p.last} }

func (p *parser) reset(to place) {
	if p.err == nil {
		p.lexer, p.tok, p.last = to.lexer, to.tok, to.last
	}
}

// is reports whether the current token is this keyword, given in lower case.
func (p *parser) is(keyword string) bool {
	return p.tok.kind == word && len(p.tok.text) == len(keyword) && strings.EqualFold(p.tok.text, keyword)
}

// accept moves over these keywords if all of them stand here, else over none.
func (p *parser) accept(keywords ...string) bool {
	if !p.is(keywords[0]) {
		return false
	}
	before := p.mark()
	for _, k := range keywords {
		if !p.is(k) {
			p.reset(before)
			return false
		}
		p.advance()
	}
	return true
}

func (p *parser) expect(keywords ...string) {
	for _, k := range keywords {
		if !p.is(k) {
			p.unexpected()
			return
		}
		p.advance()
	}
}

func (p *parser) isSymbol(s string) bool { return p.tok.kind == symbol && p.tok.text == s }

func (p *parser) acceptSymbol(s string) bool {
	if !p.isSymbol(s) {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expectSymbol(s string) {
	if !p.acceptSymbol(s) {
		p.unexpected()
	}
}

// finish expects the end of the statement.
func (p *parser) finish() {
	p.acceptSymbol(";")
	if p.tok.kind != end {
		p.unexpected()
	}
}

// statement reads every statement but INSERT.
func (p *parser) statement() Statement {
	switch {
	case p.is("select"):
		return p.query()
	case p.accept("create"):
		return p.create()
	case p.accept("drop"):
		return p.drop()
	case p.accept("undrop"):
		return p.undrop()
	case p.accept("purge"):
		return &Untrash{Dropped: p.dropped(), Purge: true}
	case p.accept("alter"):
		return p.alter()
	case p.accept("delete"):
		return p.delete()
	case p.accept("grant"):
		return p.privilege("to")
	case p.accept("revoke"):
		return (*Revoke)(p.privilege("from"))
	case p.accept("restore", "dnode"):
		return p.restoreDnode()
	case p.accept("balance"):
		return p.balance()
	case p.accept("redistribute"):
		return p.redistribute()
	case p.accept("kill", "transaction"):
		return p.killTransaction()
	case p.accept("start", "pipe"):
		return p.switchPipe(false)
	case p.accept("stop", "pipe"):
		return p.switchPipe(true)
	case p.accept("repair", "pipe"):
		return &RepairPipe{Name: p.ident(MaxPipeName)}
	case p.accept("skip", "pipe"):
		return p.skipPipe()
	case p.accept("show"):
		return p.show()
	case p.accept("describe"), p.accept("desc"):
		return &Describe{Table: p.tableName()}
	case p.accept("use"):
		return &Use{Database: p.ident(MaxDatabaseName)}
	}
	p.unsupported("", later)
	p.unexpected()
	return nil
}

// Statements of TDengine that this version does not run, by their first word:
// whoever types one learns more than that its syntax is wrong.
var (
	later = []string{
		"assign", "compact", "explain", "flush", "kill", "merge", "pause",
		"reset", "restore", "resume", "split", "start", "stop", "sync", "trim",
	}
	laterCreate = []string{
		"function", "index", "mount", "qnode", "snode", "sma", "stream", "topic", "tsma", "view", "or",
	}
	laterAlter = []string{"cluster", "local", "topic", "vnode"}
	laterShow  = []string{
		"accounts", "apps", "bnodes", "connections", "consumers", "functions", "indexes", "licences",
		"local", "qnodes", "queries", "scores", "snodes", "streams", "subscriptions", "system", "table",
		"topics", "views", "compacts", "modules", "configs",
	}
)

// unsupported fails if the current word is one of these, after what was read.
func (p *parser) unsupported(before string, words []string) {
	for _, w := range words {
		if p.is(w) {
			p.fail(errorf(CodeNotSupported, "%s%s is not supported in this version", before, strings.ToUpper(w)))
			return
		}
	}
}

// fold is the form of an identifier or keyword that was written without quotes.
func fold(s string) string { return strings.ToLower(s) }

// reserved words end an expression or begin a clause, so without back quotes
// they name nothing.
var reserved = func() map[string]bool {
	m := map[string]bool{}
	for _, w := range strings.Fields(`select from where partition group having order limit slimit offset soffset
		interval sliding fill and or not in is null like between match nmatch as by asc desc true false
		values using tags union join case when then else end now today create drop into insert table`) {
		m[w] = true
	}
	return m
}()

// isReserved spares the names of numbered tables a look into the map.
func isReserved(s string) bool { return s != "" && !isDigit(s[len(s)-1]) && reserved[s] }

// ident reads a name of at most limit bytes: folded if it stands without quotes,
// as it is in back quotes.
func (p *parser) ident(limit int) string {
	name := p.identHere(limit)
	p.advance()
	return name
}

// identHere is ident without moving on.
func (p *parser) identHere(limit int) string {
	name := p.tok.text
	switch p.tok.kind {
	case word:
		name = fold(name)
		if isReserved(name) {
			p.unexpected()
			return ""
		}
	case quoted:
	default:
		p.unexpected()
		return ""
	}
	if p.tok.kind == word && len(name) <= limit {
		return name
	}
	if err := checkName(name, limit); err != nil {
		p.fail(err)
		return ""
	}
	return name
}

// tableName reads [db.]t.
func (p *parser) tableName() TableName {
	name := p.ident(maxTableName)
	if !p.acceptSymbol(".") {
		return TableName{Name: name}
	}
	if len(name) > MaxDatabaseName {
		p.fail(errorf(CodeIdentifier, "Invalid identifier name: %s: %d bytes, at most %d", clip(name), len(name), MaxDatabaseName))
	}
	return TableName{Database: name, Name: p.ident(maxTableName)}
}

// commaList reads one or more items separated by commas.
func commaList[T any](p *parser, item func() T) []T {
	list := []T{item()}
	for p.acceptSymbol(",") {
		list = append(list, item())
	}
	return list
}

// idents reads (name, ...).
func (p *parser) idents(limit int) []string {
	p.expectSymbol("(")
	list := commaList(p, func() string { return p.ident(limit) })
	p.expectSymbol(")")
	return list
}

// stringLit reads a string.
func (p *parser) stringLit() string {
	if p.tok.kind != text {
		p.unexpected()
		return ""
	}
	s := p.tok.string()
	p.advance()
	return s
}

// utf8Lit reads a string that is stored in the metadata. That is JSON, which holds only UTF-8.
// The error omits the string, which may be a password.
func (p *parser) utf8Lit() string {
	s := p.stringLit()
	if !utf8.ValidString(s) {
		p.fail(errorf(CodeSyntax, "syntax error: a quoted setting is not valid UTF-8: convert the statement to UTF-8"))
	}
	return s
}

// uint reads an integer from 0 to limit.
func (p *parser) uint(limit uint64) uint64 {
	if p.tok.kind != integer {
		p.unexpected()
		return 0
	}
	written := p.tok.text
	v := p.number(false)
	n := uint64(v.Int)
	if v.Type == TypeDouble || n > limit {
		p.fail(errorf(CodeOutOfRange, "Value out of range: %s, at most %d", clip(written), limit))
		return 0
	}
	return n
}

// number reads the current number, with a minus before it or not.
func (p *parser) number(minus bool) Value {
	v, err := parseNumber(p.tok, minus)
	if err != nil {
		p.fail(err)
		return Value{}
	}
	p.advance()
	return v
}
