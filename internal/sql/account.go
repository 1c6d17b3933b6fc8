package sql

import "strings"

// createUser reads what follows CREATE USER.
func (p *parser) createUser() Statement {
	p.secret = true
	s := &CreateUser{Name: p.userName(), Password: p.password()}
	p.account(&s.Account)
	return s
}

// alterUser reads what follows ALTER USER.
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

// settings are the names of what an Account says, with their places in it.
func (a *Account) settings() []accountSetting {
	return []accountSetting{{"enable", &a.Enable}, {"sysinfo", &a.Sysinfo}, {"createdb", &a.CreateDB}, {"importusers", &a.ImportUsers}}
}

type accountSetting struct {
	name string
	at   **bool
}

// account reads ENABLE, SYSINFO, CREATEDB and IMPORTUSERS, each with 0 or 1, in any order.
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

// privilege reads READ | WRITE | ALL | REPLICATE ON db.table TO | FROM user.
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

// scope reads *.*, db.* or db.table.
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

// userName reads the name of a user.
func (p *parser) userName() string {
	if len(p.tok.text) > maxUserName {
		p.fail(errorf(CodeNameTooLong, "Name or password too long: user %s: %d bytes, at most %d", clip(p.tok.text), len(p.tok.text), maxUserName))
	}
	return p.ident(maxUserName)
}

// password reads PASS 'p'. Its errors do not quote it.
func (p *parser) password() string {
	p.expect("pass")
	if p.tok.kind != text && p.err == nil && p.tok.kind != end {
		p.fail(errorf(CodeSyntax, "syntax error after PASS: a password stands in quotes"))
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

// hidden stands for every password, so that a statement may be logged.
const hidden = " PASS '********'"

func (s *CreateUser) String() string {
	return "CREATE USER " + quoteName(s.Name) + hidden + s.Account.String()
}

func (s *AlterUser) String() string {
	return "ALTER USER " + quoteName(s.Name) + when(s.Password != "", hidden) + s.Account.String()
}

// String is what stands behind the name of the user, with a space before it.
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

// String is the privilege as it stands in GRANT.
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

// String is the scope as it stands in GRANT.
func (s Scope) String() string {
	switch {
	case s.Database == "":
		return "*.*"
	case s.Table == "":
		return quoteName(s.Database) + ".*"
	}
	return quoteName(s.Database) + "." + quoteName(s.Table)
}
