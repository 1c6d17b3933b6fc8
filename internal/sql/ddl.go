package sql

import (
	"slices"
	"strconv"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file dispatches CREATE, DROP and ALTER, and parses the statements for dnodes, databases and
// tables, with their endpoints and column types. It also checks the limits of a table's schema
// (CheckTable). ast.go declares the resulting trees.

// Limits on the schema of a table.
const (
	MaxColumns = 1 << 15
	MaxTags    = 1024
	// MaxDeclarationBytes bounds the sum of Column.DeclarationBytes, so that CREATE fits into a statement.
	// A table with NarrowColumns cannot reach it.
	MaxDeclarationBytes = 960 << 10

	// A schema that exceeds one of these four limits is wide; see IsWide.
	NarrowColumns  = 4096
	NarrowTags     = 128
	NarrowRowBytes = 64 << 10
	NarrowTagBytes = col.MaxJSONBytes
)

// create parses the rest of a CREATE statement.
func (p *parser) create() Statement {
	switch {
	case p.accept("dnode"):
		return &CreateDnode{EndPoint: p.endPoint(), Proof: p.proof()}
	case p.accept("mnode"):
		p.expect("on", "dnode")
		return &CreateMnode{Dnode: p.id()}
	case p.accept("database"):
		s := &CreateDatabase{IfNotExists: p.accept("if", "not", "exists")}
		s.Name = p.ident(MaxDatabaseName)
		s.Given = p.settings(nil)
		s.Changes.Exempt = p.unrecorded()
		s.Given = p.settings(s.Given)
		s.Restored = p.accept("restored")
		s.Given = p.settings(s.Given)
		s.Given = slices.DeleteFunc(s.Given, s.setField)
		s.Options = p.applySettings(DefaultOptions(), s.Given)
		return s
	case p.accept("stable"):
		return p.createTable(true)
	case p.accept("table"):
		return p.createTable(false)
	case p.accept("user"):
		return p.createUser()
	case p.accept("pipe"):
		return p.createPipe()
	case p.accept("stream"):
		return p.createStream()
	case p.accept("index"):
		return p.createIndex()
	case p.accept("alarm"):
		return p.createAlarm(false)
	case p.accept("or", "replace", "alarm"):
		return p.createAlarm(true)
	case p.accept("view"):
		return p.createView(false)
	case p.accept("or", "replace", "view"):
		return p.createView(true)
	case p.accept("or", "replace", "stream"):
		p.fail(UnsupportedUse("CREATE OR REPLACE STREAM", "see tnode help data/rollups#change-a-stream"))
	}

	p.unsupported("CREATE ", unsupportedCreate)
	p.unexpected()
	return nil
}

// drop parses the rest of a DROP statement.
func (p *parser) drop() Statement {
	switch {
	case p.accept("dnode"):
		return p.dropDnode()
	case p.accept("mnode"):
		p.expect("on", "dnode")
		return &DropMnode{Dnode: p.id()}
	case p.accept("database"):
		s := &DropDatabase{IfExists: p.accept("if", "exists")}
		s.Name = p.ident(MaxDatabaseName)
		s.Purge = p.accept("purge")
		p.unsupported("DROP DATABASE with ", []string{"force"})
		return s
	case p.accept("table"):
		return p.dropTable(false)
	case p.accept("stable"):
		return p.dropTable(true)
	case p.accept("user"):
		return &DropUser{Name: p.userName()}
	case p.accept("pipe"):
		return &DropPipe{IfExists: p.accept("if", "exists"), Name: p.ident(MaxPipeName)}
	case p.accept("stream"):
		return &DropStream{IfExists: p.accept("if", "exists"), Name: p.ident(MaxStreamName)}
	case p.accept("index"):
		// An index or a topic is parsed, but the statement has no effect.
		p.accept("if", "exists")
		p.tableName()
		return p.noOp(TableName{})
	case p.accept("topic", "if", "exists"):
		p.accept("force")
		p.tableName()
		return p.noOp(TableName{})
	case p.accept("alarm"):
		return &DropAlarm{IfExists: p.accept("if", "exists"), Name: p.ident(MaxAlarmName)}
	case p.accept("view"):
		return &DropView{IfExists: p.accept("if", "exists"), View: p.tableName()}
	}

	p.unsupported("DROP ", unsupportedCreate)
	p.unexpected()
	return nil
}

// alter parses the rest of an ALTER statement.
func (p *parser) alter() Statement {
	switch {
	case p.accept("database"):
		s := &AlterDatabase{Name: p.ident(MaxDatabaseName)}
		if p.accept("accept", "loss") {
			return &AcceptLoss{Database: s.Name}
		}
		if p.accept("schema", "owner", "local") {
			return &SetSchemaOwner{Database: s.Name}
		}

		options := p.tok.pos
		s.Given = p.settings(nil)
		if p.tok.pos == options {
			p.unexpected()
		}

		for _, g := range s.Given {
			if optionsByName[g.Option].fixed {
				p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s is fixed when a database is created", g.Option))
			}
		}
		p.applySettings(DefaultOptions(), s.Given) // checks the options against each other

		if len(s.Given) == 0 {
			return p.noOp(TableName{Database: s.Name})
		}
		return s
	case p.accept("table"):
		return p.alterTable(false)
	case p.accept("stable"):
		return p.alterTable(true)
	case p.accept("cluster", "name"):
		return &AlterClusterName{Name: p.utf8Lit()}
	case p.accept("cluster", "set"):
		return p.alterSetting()
	case p.accept("cluster", "secret"):
		return &AlterSecret{}
	case p.accept("cluster", "trust", "arbitrator"):
		return &TrustArbitrator{Fingerprint: p.stringLit()}
	case p.accept("cluster", "trust", "clock"):
		return &TrustClock{}
	case p.accept("cluster", "compare", "replicas"):
		return &CompareReplicas{}
	case p.accept("cluster", "drill", "passed"):
		return &DrillPassed{}
	case p.accept("cluster", "primary", "site"):
		return &AlterPrimarySite{Site: fold(p.utf8Lit())}
	case p.accept("cluster", "switchover", "to"):
		return &Switchover{To: fold(p.utf8Lit())}
	case p.accept("cluster", "placement"):
		return &AlterPlacement{JSON: p.utf8Lit()}
	case p.accept("site"):
		return p.alterSite()
	case p.accept("all", "dnodes"):
		return p.alterAllDnodes()
	case p.accept("dnode"):
		return p.alterDnode()
	case p.accept("arbitrator"):
		return p.drain(0)
	case p.accept("user"):
		return p.alterUser()
	case p.accept("pipe"):
		return p.alterPipe()
	}

	p.unsupported("ALTER ", unsupportedAlter)
	p.unexpected()
	return nil
}

// id parses a dnode or vgroup ID.
func (p *parser) id() uint32 { return uint32(p.uint(1<<31 - 1)) }

func (p *parser) restoreDnode() Statement {
	s := &RestoreDnode{ID: p.id()}
	if s.ID == 0 && p.err == nil {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: dnodes are numbered from 1"))
	}
	s.Proof = p.proof()
	return s
}

// proof parses the optional PROOF clause, which identifies the data directory to admit. It returns
// the empty string if there is none.
func (p *parser) proof() string {
	if !p.accept("proof") {
		return ""
	}
	return p.stringLit()
}

func (p *parser) dropDnode() Statement {
	s := &DropDnode{}
	if p.tok.kind == text {
		if n, err := strconv.ParseUint(p.tok.text, 10, 31); err == nil {
			s.ID = uint32(n) // the ID may also be given as a string
			p.advance()
		}
	}
	// An address such as 127.0.0.1:6030 starts like a number, too.
	if s.ID == 0 {
		if rest := p.src[p.tok.pos:]; p.tok.kind == integer && len(address(rest)) == len(p.tok.text) {
			s.ID = p.id()
		} else {
			s.EndPoint = p.endPoint()
		}
	}
	if s.ID == 0 && s.EndPoint.Host == "" && p.err == nil {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: dnodes are numbered from 1"))
	}
	s.Force = p.accept("force")
	s.Unsafe = p.accept("unsafe")
	return s
}

// endPoint parses 'fqdn:port', "fqdn:port", fqdn:port or fqdn PORT n.
func (p *parser) endPoint() EndPoint {
	var written string
	if p.tok.kind == text {
		written = p.utf8Lit()
	} else {
		written = address(p.src[p.tok.pos:])
		if written == "" {
			p.unexpected()
			return EndPoint{}
		}
		p.pos = p.tok.pos + len(written)
		p.advance()
	}
	ep, err := parseEndPoint(written)
	p.check(err)
	if ep.Port == 0 && p.accept("port") {
		n := p.uint(1<<16 - 1)
		if n == 0 {
			p.fail(errorf(errcode.Port, "Port should be an integer from 1 to 65535"))
		}
		ep.Port = uint16(n)
	}
	return ep
}

// address returns the longest prefix of s whose characters are valid in an unquoted endpoint.
func address(s string) string {
	for i := range len(s) {
		if c := s[i]; classes[c]&(classLetter|classDigit) == 0 && !strings.ContainsRune(".-:[]", rune(c)) {
			return s[:i]
		}
	}
	return s
}

// maxHost is the maximum length of a host name, in bytes.
const maxHost = 128

// parseEndPoint parses host:port or a host alone. The host is a name, an IPv4 address or an IPv6
// address in brackets.
func parseEndPoint(s string) (EndPoint, error) {
	host, port := strings.TrimSpace(s), ""
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host, port = host[:i], host[i+1:]
		if port == "" {
			port = "0" // rejected below: a colon requires a port
		}
	}
	name := host
	if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
		name = strings.ReplaceAll(name[1:len(name)-1], ":", "")
	}
	bad := name == "" || len(host) > maxHost || address(name) != name || strings.ContainsAny(name, ":[]")
	if bad {
		return EndPoint{}, errorf(errcode.EndPoint, "Endpoint should be in the format of 'fqdn:port': '%s'", clip(s))
	}
	if port == "" {
		return EndPoint{Host: strings.ToLower(host)}, nil
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return EndPoint{}, errorf(errcode.Port, "Port should be an integer from 1 to 65535: '%s'", clip(s))
	}
	return EndPoint{Host: strings.ToLower(host), Port: uint16(n)}, nil
}

// String returns host:port, or only the host if Port is zero.
func (e EndPoint) String() string {
	if e.Port == 0 {
		return e.Host
	}
	return e.Host + ":" + strconv.Itoa(int(e.Port))
}

// createTable parses the rest of CREATE TABLE or CREATE STABLE.
func (p *parser) createTable(stable bool) Statement {
	ifNotExists := p.accept("if", "not", "exists")
	if p.is("using") && !stable {
		p.fail(Unsupported("CREATE TABLE without a table name (USING ... FILE)"))
	}
	name := p.tableName()
	if !stable && p.is("using") {
		return p.childTables(ChildTable{Table: name, IfNotExists: ifNotExists})
	}
	p.unsupported("CREATE TABLE ... ", []string{"as select"})
	s := &CreateTable{Table: name, IfNotExists: ifNotExists, Columns: p.columns(MaxColumns)}
	if p.accept("tags") {
		s.Tags = p.columns(MaxTags)
	} else if stable && p.err == nil {
		p.unexpected()
	}
	s.TTLDays, _ = p.tableOptions()
	if s.TTLDays != 0 && len(s.Tags) > 0 {
		p.fail(errStableTTL)
	}
	p.unsupported("the table option ", unsupportedTableOptions)
	if p.err == nil {
		p.check(CheckTable(s.Columns, s.Tags))
	}
	return s
}

// childTables parses the USING clause of the first table, and then all further tables.
func (p *parser) childTables(first ChildTable) Statement {
	first.Using = p.using()
	s := &CreateChildTables{Tables: []ChildTable{first}}
	for p.err == nil && p.tok.isName() {
		t := ChildTable{IfNotExists: p.accept("if", "not", "exists")}
		t.Table = p.tableName()
		t.Using = p.using()
		s.Tables = append(s.Tables, t)
	}
	return s
}

// using parses USING st [(tag, ...)] TAGS (v, ...) and the table options after it.
func (p *parser) using() Using {
	u, _ := p.usingAt()
	u.TTLDays, _ = p.tableOptions()
	return u
}

// usingAt parses only the USING clause. It also returns the offset at which the tag values begin.
func (p *parser) usingAt() (u Using, values int) {
	p.expect("using")
	u.Table = p.tableName()
	if p.isSymbol("(") {
		u.Tags = p.columnIdents()
	}
	p.expect("tags")
	p.expectSymbol("(")
	values = p.last
	u.Values = commaList(p, p.expr)
	p.expectSymbol(")")
	if len(u.Tags) > 0 && len(u.Tags) != len(u.Values) && p.err == nil {
		p.fail(errorf(errcode.TagCount, "Tags number not matched: %d values for %d tags", len(u.Values), len(u.Tags)))
	}
	return u, values
}

// columns parses (name type, ...), with at most limit entries.
func (p *parser) columns(limit int) []col.Column {
	p.expectSymbol("(")
	list := []col.Column{p.column()}
	for p.acceptSymbol(",") {
		list = append(list, p.column())
		if len(list) > limit {
			p.fail(errorf(errcode.Invalid, "Invalid parameters: more than %d columns or tags", limit))
		}
	}
	p.expectSymbol(")")
	return list
}

func (p *parser) column() col.Column {
	name := p.columnIdent()
	c := p.columnType(name)
	if p.skipColumnOptions(); p.is("primary") {
		p.fail(errorf(errcode.NotSupported, "PRIMARY KEY is not supported in this version: the timestamp is the key"))
	}
	p.unsupported("", []string{"composite key"})
	p.unsupported("the column option ", []string{"comment"})
	return c
}

// typeNames maps the type keywords of CREATE TABLE to types.
var typeNames = map[string]col.Type{
	"bool": col.TypeBool, "tinyint": col.TypeTinyInt, "smallint": col.TypeSmallInt, "int": col.TypeInt, "integer": col.TypeInt,
	"bigint": col.TypeBigInt, "float": col.TypeFloat, "double": col.TypeDouble, "varchar": col.TypeVarchar, "binary": col.TypeVarchar,
	"timestamp": col.TypeTimestamp, "nchar": col.TypeNChar, "json": col.TypeJSON, "varbinary": col.TypeVarBinary,
	"decimal": col.TypeDecimal, "blob": col.TypeBlob, "geometry": col.TypeGeometry,
}

// columnType parses a type and returns a column with that type and the given name.
func (p *parser) columnType(name string) col.Column {
	c := col.Column{Name: name, Type: typeNames[fold(p.tok.text)]}
	if p.tok.kind != word || c.Type == col.TypeNull {
		p.unsupported("changing only the column option ", []string{"encode", "compress", "level"})
		p.unsupported("the type ", []string{"mediumblob"})
		p.unexpected()
		return c
	}

	p.advance()
	if c.Type >= col.TypeTinyInt && c.Type <= col.TypeBigInt && p.accept("unsigned") {
		c.Type += col.TypeUTinyInt - col.TypeTinyInt
	}

	_, c.Length = c.Type.LengthRange()
	switch c.Type {
	case col.TypeVarchar, col.TypeNChar, col.TypeVarBinary, col.TypeGeometry:
		c.Length = p.length(uint64(c.Length))
	case col.TypeDecimal:
		if !p.acceptSymbol("(") {
			p.fail(col.ErrDecimal)
		}
		c.Length = int(p.uint(38))
		if p.acceptSymbol(",") {
			c.Scale = int(p.uint(uint64(c.Length)))
		}
		p.expectSymbol(")")
	}
	return c
}

// length parses (n), where n is between 1 and limit.
func (p *parser) length(limit uint64) int {
	p.expectSymbol("(")
	n := p.uint(limit)
	if n == 0 && p.err == nil {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: length 0, at least 1"))
	}
	p.expectSymbol(")")
	return int(n)
}

// CheckTable returns an error if CREATE would refuse a table with these columns and tags.
func CheckTable(columns, tags []col.Column) error {
	if columns[0].Type != col.TypeTimestamp {
		return errorf(errcode.FirstColumn, "Illegal first column: it must be a TIMESTAMP, not %s", Declare(columns[0]))
	}

	declarationBytes := 0
	for _, c := range columns {
		declarationBytes += c.DeclarationBytes()
	}

	seen := make(map[string]bool, len(columns)+len(tags))
	for i, c := range slices.Concat(columns, tags) {
		tag := i >= len(columns)
		switch {
		case seen[c.Name]:
			return errorf(errcode.DuplicateColumn, "Duplicated column names: %s appears twice", c.Name)
		case c.Type == col.TypeJSON && (!tag || len(tags) > 1):
			return errorf(errcode.Invalid, "Invalid parameters: %s: JSON is allowed only as the single tag of a super table", c.Name)
		}
		seen[c.Name] = true
	}

	if len(tags) == 0 && len(columns) > NarrowColumns {
		return errorf(errcode.Invalid, "Invalid parameters: %d columns, at most %d: only a super table may have more",
			len(columns), NarrowColumns)
	}
	if declarationBytes > MaxDeclarationBytes {
		return errorf(errcode.Invalid,
			"Invalid parameters: the names and types of the columns take %d bytes, at most %d: use shorter names",
			declarationBytes, MaxDeclarationBytes)
	}
	if rowBytes := DeclaredBytes(columns); len(tags) == 0 && rowBytes > NarrowRowBytes {
		return errorf(errcode.Invalid, "Invalid parameters: a row takes %d bytes, at most %d", rowBytes, NarrowRowBytes)
	}
	return nil
}

// DeclaredBytes returns the sum of the MaxBytes of columns.
func DeclaredBytes(columns []col.Column) (bytes int) {
	for _, c := range columns {
		bytes += c.MaxBytes()
	}
	return bytes
}

// IsWide reports whether a schema exceeds the limits of TDengine. Only a super
// table may, because each of its children may use other columns and tags.
func IsWide(columns, tags []col.Column) bool {
	tooMany := len(columns) > NarrowColumns || len(tags) > NarrowTags
	return tooMany || DeclaredBytes(tags) > NarrowTagBytes || DeclaredBytes(columns) > NarrowRowBytes
}

// dropTable parses the rest of DROP TABLE or DROP STABLE.
func (p *parser) dropTable(stable bool) Statement {
	if p.peek().isName() {
		p.unsupported("DROP TABLE ", []string{"with"})
	}
	tables := commaList(p, func() DroppedTable {
		return DroppedTable{IfExists: p.accept("if", "exists"), Table: p.tableName()}
	})
	return &DropTable{Stable: stable, Tables: tables}
}

// TableNames returns pointers to the table names in a CREATE TABLE or DROP TABLE, in order.
func TableNames(parsed Statement) (names []*TableName) {
	switch q := parsed.(type) {
	case *CreateTable:
		names = append(names, &q.Table)
	case *CreateChildTables:
		for i := range q.Tables {
			names = append(names, &q.Tables[i].Table)
		}
	case *DropTable:
		for i := range q.Tables {
			names = append(names, &q.Tables[i].Table)
		}
	}
	return names
}
