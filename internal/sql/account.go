package sql

import "strings"

// createUser parses the rest of CREATE USER.
func (p *parser) createUser() Statement {
	p.secret = true
	s := &CreateUser{Name: p.userName(), Password: p.password()}
	p.account(&s.Account)
	return s
}

// alterUser parses the rest of ALTER USER.
func (p *parser) alterUser() Statement {
	p.secret = true
	s := &AlterUser{Name: p.userName()}
	p.account(&s.Account)
	if s.Account == (Account{}) || p.is("pass") {
		s.Password = p.password()
		p.account(&s.Account)
	}
	return s
}

// settings returns the keyword of each account setting and a pointer to its field in a.
func (a *Account) settings() []accountSetting {
	return []accountSetting{{"enable", &a.Enable}, {"sysinfo", &a.Sysinfo}, {"createdb", &a.CreateDB}, {"importusers", &a.ImportUsers}}
}

type accountSetting struct {
	name string
	at   **bool
}

// account parses ENABLE, SYSINFO, CREATEDB and IMPORTUSERS, each followed by 0 or 1, in any order.
func (p *parser) account(a *Account) {
	for found := true; found; {
		found = false
		for _, s := range a.settings() {
			if *s.at == nil && p.accept(s.name) {
				on := p.uint(1) == 1
				*s.at, found = &on, true
			}
		}
	}
}

// privilege parses {READ | WRITE | ALL | REPLICATE}, ... ON db.table {TO | FROM} user.
func (p *parser) privilege(preposition string) *Grant {
	var what Privilege
	for {
		switch {
		case p.accept("read"):
			what |= Read
		case p.accept("write"):
			what |= Write
		case p.accept("replicate"):
			what |= Replication
		case p.accept("all"):
			what |= All
		default:
			p.unexpected()
		}
		if !p.acceptSymbol(",") {
			break
		}
	}
	p.expect("on")
	on := p.scope()
	if what&Replication != 0 && on.Table != "" {
		p.fail(errorf(CodeInvalid, "Invalid parameters: REPLICATE applies to whole databases: use ON %s", Scope{Database: on.Database}))
	}
	p.expect(preposition)
	return &Grant{Privilege: what, On: on, User: p.userName()}
}

// scope parses *.*, db.* or db.table.
func (p *parser) scope() Scope {
	if p.acceptSymbol("*") {
		p.expectSymbol(".")
		p.expectSymbol("*")
		return Scope{}
	}
	s := Scope{Database: p.ident(MaxDatabaseName)}
	if p.err == nil && !p.isSymbol(".") {
		p.fail(errorf(CodeSyntax, "syntax error after ON %s: want %s.* or %s.table", quoteName(s.Database), quoteName(s.Database), quoteName(s.Database)))
	}
	p.expectSymbol(".")
	if !p.acceptSymbol("*") {
		s.Table = p.ident(maxTableName)
	}
	return s
}

// userName parses a user name.
func (p *parser) userName() string {
	if len(p.tok.text) > maxUserName {
		p.fail(errorf(CodeNameTooLong, "Name or password too long: user %s: %d bytes, at most %d", clip(p.tok.text), len(p.tok.text), maxUserName))
	}
	return p.ident(maxUserName)
}

// password parses PASS 'p'. Its errors do not include the password.
func (p *parser) password() string {
	p.expect("pass")
	if p.tok.kind != text && p.err == nil && p.tok.kind != end {
		p.fail(errorf(CodeSyntax, "syntax error after PASS: the password must be in quotes"))
	}
	s := p.stringLit()
	switch {
	case p.err != nil:
	case s == "":
		p.fail(errorf(CodeNoPassword, "Password can not be empty"))
	case len(s) > maxPassword:
		p.fail(errorf(CodeNameTooLong, "Name or password too long: password of %d bytes, at most %d", len(s), maxPassword))
	case len(s) < minPassword:
		p.fail(errorf(CodeInvalid, "Invalid parameters: password of %d bytes, at least %d", len(s), minPassword))
	}
	return s
}

// hidden replaces the password in a printed statement, so that the statement is safe to log.
const hidden = " PASS '********'"

func (s *CreateUser) String() string {
	return "CREATE USER " + quoteName(s.Name) + hidden + s.Account.String()
}

func (s *AlterUser) String() string {
	return "ALTER USER " + quoteName(s.Name) + when(s.Password != "", hidden) + s.Account.String()
}

// String returns the settings as they follow the user name in SQL, each preceded by a space.
func (a Account) String() string {
	var b strings.Builder
	for _, s := range a.settings() {
		if *s.at != nil {
			b.WriteString(" " + strings.ToUpper(s.name) + when(**s.at, " 1") + when(!**s.at, " 0"))
		}
	}
	return b.String()
}

func (s *DropUser) String() string { return "DROP USER " + quoteName(s.Name) }

func (s *Grant) String() string {
	return "GRANT " + s.Privilege.String() + " ON " + s.On.String() + " TO " + quoteName(s.User)
}

func (s *Revoke) String() string {
	return "REVOKE " + s.Privilege.String() + " ON " + s.On.String() + " FROM " + quoteName(s.User)
}

// String returns the privilege in GRANT syntax.
func (p Privilege) String() string {
	switch p {
	case Read:
		return "READ"
	case Write:
		return "WRITE"
	case All:
		return "ALL"
	case Replication:
		return "REPLICATE"
	case Replication | Read, Replication | Write, Replication | All:
		return (p & All).String() + ", REPLICATE"
	}
	return "nothing"
}

// String returns the scope in GRANT syntax.
func (s Scope) String() string {
	switch {
	case s.Database == "":
		return "*.*"
	case s.Table == "":
		return quoteName(s.Database) + ".*"
	}
	return quoteName(s.Database) + "." + quoteName(s.Table)
}

// Right is a kind of permission that a statement can require. The zero value is the strictest, so
// a Need that sets no right is restricted to super users.
type Right uint8

// The rights.
const (
	RightSuper    Right = iota // manage accounts, hosts, the arbitrator and databases
	RightAccount               // change the account Need.User; requires being that user or a super user
	RightCreateDB              // create databases
	RightSysinfo               // view the state of the cluster
	RightRead                  // read rows of Need.On
	RightWrite                 // write rows of Need.On, and create and drop tables in it
	RightSee                   // view the schema of Need.On; any privilege on it or on a part of it suffices
	RightNone                  // granted to every authenticated account

	RightReplicate   // use the pipe and restore endpoints for the database of Need.On
	RightImportUsers // import users and grants through a pipe
	RightReadAll     // read all databases, including future ones
)

// Need is one permission that a statement requires. The executor checks it before doing anything
// else.
type Need struct {
	Right Right
	On    TableName // no Name means the whole database; no Database means the session's database
	// Of is the super table that USING names, if any.
	Of   string
	User string // the account to change, for RightAccount
}

// InformationSchema is the name of the database whose tables expose the catalog.
const InformationSchema = "information_schema"

var super = []Need{{Right: RightSuper}}

// Needs implements Statement.
func (*CreateDnode) Needs() []Need { return super }

// Needs implements Statement.
func (*DropDnode) Needs() []Need { return super }

// Needs implements Statement.
func (*RestoreDnode) Needs() []Need { return super }

// Needs implements Statement.
func (*AlterArbitrator) Needs() []Need { return super }

// Needs implements Statement.
func (*AlterSecret) Needs() []Need { return super }

// Needs implements Statement.
func (*TrustClock) Needs() []Need { return super }

// Needs implements Statement.
func (*CreateMnode) Needs() []Need { return super }

// Needs implements Statement.
func (*DropMnode) Needs() []Need { return super }

// Needs implements Statement.
func (*AlterDatabase) Needs() []Need { return super }

// Needs implements Statement.
func (*DropDatabase) Needs() []Need { return super }

// Needs implements Statement.
func (*CreateUser) Needs() []Need { return super }

// Needs implements Statement.
func (*DropUser) Needs() []Need { return super }

// Needs implements Statement.
func (*Grant) Needs() []Need { return super }

// Needs implements Statement.
func (*Revoke) Needs() []Need { return super }

// Needs implements Statement: every account may change its own password.
func (s *AlterUser) Needs() []Need {
	if s.Account != (Account{}) {
		return super
	}
	return []Need{{Right: RightAccount, User: s.Name}}
}

// Needs implements Statement.
func (*CreateDatabase) Needs() []Need { return []Need{{Right: RightCreateDB}} }

// Needs implements Statement.
func (s *Use) Needs() []Need {
	return []Need{{Right: RightSee, On: TableName{Database: s.Database}}}
}

// Needs implements Statement.
func (s *CreateTable) Needs() []Need { return []Need{s.Table.whole(RightWrite)} }

// Needs implements Statement.
func (s *CreateChildTables) Needs() []Need {
	needs := make([]Need, 0, len(s.Tables))
	for _, t := range s.Tables {
		needs = append(needs, Need{Right: RightWrite, On: t.Table, Of: t.Using.Table.Name})
	}
	return needs
}

// Needs implements Statement. An account that may write rows of one table may not drop it.
func (s *DropTable) Needs() []Need {
	needs := make([]Need, 0, len(s.Tables))
	for _, t := range s.Tables {
		needs = append(needs, t.Table.whole(RightWrite))
	}
	return needs
}

// whole returns a Need for right r on the entire database of t.
func (t TableName) whole(r Right) Need {
	return Need{Right: r, On: TableName{Database: t.Database}}
}

// Needs implements Statement.
func (s *Describe) Needs() []Need { return []Need{{Right: RightSee, On: s.Table}} }

// Needs implements Statement.
func (s *Show) Needs() []Need {
	on := s.Table
	if s.Database != "" {
		on.Database = s.Database
	}
	for _, k := range shows {
		if k.kind == s.Kind {
			return []Need{{Right: k.right, On: on}}
		}
	}
	return super
}

// Needs implements Statement.
func (s *Select) Needs() []Need {
	switch {
	case s.From == nil:
		return nil
	case s.From.Query != nil:
		return s.From.Query.Needs()
	case s.From.Table.Database == InformationSchema: // lists only objects visible to the account
		return []Need{{Right: RightNone, On: s.From.Table}}
	}
	return []Need{{Right: RightRead, On: s.From.Table}}
}

// Needs implements Statement. It covers only the current target, and is nil before the first Next.
func (s *Insert) Needs() []Need {
	if s.tables == 0 {
		return nil
	}
	return []Need{s.target.Need()}
}

// Need returns the permission required to write rows to the target.
func (t *Target) Need() Need {
	n := Need{Right: RightWrite, On: t.Table}
	if t.Using != nil {
		n.Of = t.Using.Table.Name
	}
	return n
}
